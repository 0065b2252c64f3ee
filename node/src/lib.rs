//! The stream server, as a library: [`server`] starts and stops a node, and the other modules are those of the layers below it
//! (docs/internals/architecture.md).
//!
//! A [`Node`] is a value: several live in one process, as in the simulator. It is handed its disk, index, object store, clock and
//! random numbers ([`Environment`]), takes sockets and tasks from [`net::rt`], and doesn't know whether they are real.

pub mod server;

/// What a request does, on this node or through the leader of its group.
pub mod service {
    pub use node_dataplane::service::*;
    pub use node_subscriptions as subscriptions;
}

pub use node_api::traces;
pub use node_coldstorage::backup;
pub use node_controlplane::admin::{ProcessFigures, credential_warnings, duties::reports as duty_reports};
pub use node_controlplane::{admin_api, operations, recovery};
pub use node_dataplane::copy_api;
pub use node_dataplane::service::NodeStatus;
pub use node_membership::{cluster, identity, peer};
pub use node_model::{ids, lock_labels, stream, timestamp};
pub use node_policy::{access, config, decision_row, webhook};
pub use node_raftstore::{keys, objects, replication};
pub use server::{Ending, Environment, FatalError, Node, RestartReason, StartError};
