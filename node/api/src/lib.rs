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

use node_controlplane::{admin, backup, operations};
use node_dataplane::{admin_api, copy_api, service};
use node_membership::{identity, peer};
use node_model::{stream, timestamp};
use node_policy::{access, budget, config};
use node_raftstore::replication;
