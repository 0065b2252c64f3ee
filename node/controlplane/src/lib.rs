//! Administration of a cluster.
//!
//! | module | contents |
//! |---|---|
//! | [`control_tasks`] | the background tasks of this crate |
//! | [`recovery`] | forced recovery after the loss of a quorum |
//! | [`operations`] | adding, replacing and removing nodes |
//! | [`admin`] | health, metrics and log events |
//! | [`admin_api`] | the requests and responses of `/cluster/…`, shared with clients |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod admin;
pub mod admin_api;
pub mod control_tasks;
pub mod operations;
pub mod recovery;
