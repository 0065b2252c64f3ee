//! What a cluster keeps in its object store: cold data and backups.
//!
//! | module | contents |
//! |---|---|
//! | [`tasks`] | the background tasks of this crate |
//! | [`tiering`] | moves cold data to the object store |
//! | [`backup`] | backup and restore of a cluster |
//! | [`erasure_report`] | the progress and the remainders of an erasure |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod backup;
pub mod erasure_report;
pub mod tasks;
pub mod tiering;
