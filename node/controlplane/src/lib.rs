//! Administration of a cluster.
//!
//! | module | contents |
//! |---|---|
//! | [`control_tasks`] | the background tasks of this crate |
//! | [`recovery`] | forced recovery after the loss of a quorum |
//! | [`operations`] | adding, replacing and removing nodes |
//! | [`admin`] | health, metrics and log events |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod admin;
pub mod control_tasks;
pub mod operations;
pub mod recovery;
