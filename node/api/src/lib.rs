//! The listener and the HTTP API.
//!
//! | module | contents |
//! |---|---|
//! | [`listener`] | accepts connections, and hands them to HTTP or to `peer` |
//! | [`http`] | requests and responses |
//! | [`traces`] | the steps of requests |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod http;
pub mod listener;
pub mod traces;
