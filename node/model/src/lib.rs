//! Identifiers, and the pure state machine of a stream.
//!
//! | module | contents |
//! |---|---|
//! | [`stream`] | the stream state machine |
//! | [`ids`] | identifiers of nodes, members and groups |
//! | [`timestamp`] | times as text |
//! | [`lock_labels`] | labels of lock acquisitions |
//! | `io_errors` | conversions to I/O errors |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod ids;
mod io_errors;
pub mod lock_labels;
pub mod stream;
pub mod timestamp;
