//! The procedures and mistakes of an operator. Each is a function of the [`Operator`](super::Operator).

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
