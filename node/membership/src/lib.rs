//! Which nodes form a cluster, and the connections between them.
//!
//! | module | contents |
//! |---|---|
//! | [`cluster`] | membership, bootstrap and the roster |
//! | [`peer`] | connections between nodes |
//! | [`identity`] | what a node says of itself |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod cluster;
pub mod identity;
pub mod peer;
