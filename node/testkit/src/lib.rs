//! Nodes and clusters for tests: in the process of the test, by default in virtual time, with storage in memory.
//!
//! | module | contents |
//! |---|---|
//! | [`server`] | one node, and an HTTP client for it |
//! | [`three_nodes`] | the configuration of a member; a cluster of three |
//! | [`cluster`] | a cluster with more nodes than replicas, and its operator |
//! | [`time`] | a clock that the test sets; polling |
//! | [`ports`] | addresses for nodes that must know them before they start |
//! | `panics` | panics of tasks fail the test |

#![allow(missing_docs, reason = "the names of most helpers say what they do")]

pub mod cluster;
mod panics;
pub mod ports;
pub mod server;
pub mod three_nodes;
pub mod time;
