//! Administration of a cluster and of its data.
//!
//! | module | contents |
//! |---|---|
//! | [`control_tasks`] | the background tasks of this crate |
//! | [`recovery`] | forced recovery after the loss of a quorum |
//! | [`operations`] | adding, replacing and removing nodes |
//! | [`admin`] | health, metrics and log events |
//! | [`backup`] | backup and restore of a cluster |
//! | [`tiering`] | moves cold data to the object store |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod admin;
pub mod backup;
pub mod control_tasks;
pub mod operations;
pub mod recovery;
pub mod tiering;
