//! The stream server, as a library.
//!
//! | module | holds |
//! |---|---|
//! | [`server`] | start, shutdown, the listener, requests of other nodes |
//! | `http`, `admin` | requests and responses; health, metrics, log events |
//! | [`recovery`] | forced recovery after the loss of a quorum |
//! | [`operations`] | adding, replacing and removing nodes |
//! | [`backup`], `tiering` | backup and restore of a cluster; moving old bytes to the object store |
//! | [`service`] | what one request does, here or through the leader |
//! | [`admin_api`] | the requests and responses of `/cluster/…`, shared with clients |
//! | [`replication`] | Raft groups: consensus, log, state machine, snapshots |
//! | [`objects`] | the object store client and its caches |
//! | [`cluster`], [`peer`], [`identity`] | membership and bootstrap; connections between nodes; what a node says of itself |
//! | [`access`] | who may do what: tokens, rights and limits |
//! | [`config`], [`keys`], `eviction`, `ticks`, `timestamp`, [`traces`] | settings; layout of the index; the map behind the caches; when background tasks wake; times as text; steps of requests |
//! | [`webhook`] | outgoing webhooks: address policy, signatures, delivery |
//! | [`stream`] | the stream state machine: pure |
//! | [`ids`] | identifiers of nodes, members and groups |
//!
//! A module imports only those below it in this order; `ci/tests/integration/tidy.rs` finds cycles. A [`Node`] is a value: several live in
//! one process, as in the simulator. It is handed its disk, index, object store, clock and random numbers ([`Environment`]), takes
//! sockets and tasks from [`net::rt`], and doesn't know whether they are real.

mod http;
mod listener;
pub mod server;
pub mod traces;

pub use admin::{ProcessFigures, credential_warnings};
use node_controlplane::{admin, control_tasks};
pub use node_controlplane::{backup, operations, recovery};
pub use node_dataplane::{admin_api, service};
pub use node_membership::{cluster, identity, peer};
use node_model::timestamp;
pub use node_model::{ids, lock_labels, stream};
pub use node_policy::{access, config, webhook};
pub use node_raftstore::{keys, objects, replication};
pub use server::{Ending, Environment, FatalError, Node, RestartReason, StartError};
pub use service::NodeStatus;
