//! The procedures and mistakes of an operator. Each is a function of the [`Operator`](super::Operator).
//!
//! | file | procedures |
//! |---|---|
//! | `membership.rs` | grow, shrink, replace a disk, rebuild a node from its peers |
//! | `configuration.rs` | restart with other settings, add an S3 bucket |
//! | `recovery.rs` | restore from a backup, forced recovery |
//! | `empty_nodes.rs` | a supervisor that restarts the nodes after the loss of all disks |
//! | `neighbour.rs` | a second single node with the same S3 bucket |
//! | `vanished_objects.rs` | objects that another program deletes, truncates or archives |
//! | `mistakes.rs` | a wrong configuration, a clone, a former member |
//! | `timeouts.rs` | Raft timeouts that differ between nodes |
//! | `other_store.rs` | nodes with another object store |
//! | `second_history.rs` | a bootstrap and a forced recovery beside members that they do not know |
//! | `strangers.rs` | nodes with another history that are given the name and the routes of the cluster |
//! | `impeded_join.rs` | nodes that join while disks are full, and fail meanwhile |
//! | `older_copy.rs` | a copy of a directory that predates a restart of its node |
//! | `admin_drill.rs` | admin requests that must be accepted or rejected; pause, resume, cancel, leadership transfer |
//! | `availability.rs` | failures that must not cause an outage |
//! | `impairment.rs` | a leader with a slow disk, or without access to the object store |
//! | `self_repair.rs` | a node that stays down until its replicas are rebuilt |
//! | `slow_network.rs` | catch-up behind a bottleneck, and a restart with slow name lookups |
//! | `outage.rs` | a temporary loss of the quorum |
//! | `redeployment.rs` | renamed nodes, and dropped access rules |
//! | `readiness.rs` | a load balancer and an evictor that act on `/readyz/serving` |
//! | `corrupt_index.rs` | an unreadable row in the index of a running node |
//! | `quarantine.rs` | a quarantine that must be denied |
//! | `inspection.rs` | inspection of a stopped node's journal |
//! | `tiering.rs` | data that exceeds each limit of the journal |

pub(crate) mod admin_drill;
pub(crate) mod availability;
pub(crate) mod configuration;
pub(crate) mod corrupt_index;
pub(crate) mod empty_nodes;
pub(crate) mod impairment;
pub(crate) mod impeded_join;
pub(crate) mod inspection;
pub(crate) mod membership;
pub(crate) mod mistakes;
pub(crate) mod neighbour;
pub(crate) mod older_copy;
pub(crate) mod other_store;
pub(crate) mod outage;
mod probe;
pub(crate) mod quarantine;
pub(crate) mod readiness;
pub(crate) mod recovery;
pub(crate) mod redeployment;
pub(crate) mod second_history;
pub(crate) mod self_repair;
pub(crate) mod slow_network;
pub(crate) mod stalled_duties;
pub(crate) mod strangers;
pub(crate) mod tiering;
pub(crate) mod timeouts;
pub(crate) mod vanished_objects;
