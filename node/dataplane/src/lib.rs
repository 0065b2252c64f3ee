//! What a request does, on this node or through the leader of its group.
//!
//! | module | contents |
//! |---|---|
//! | [`service`] | the execution of requests |
//! | [`copy_api`] | the same for `/v1/copy` |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod copy_api;
pub mod service;
