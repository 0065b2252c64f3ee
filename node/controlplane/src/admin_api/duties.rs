//! Background duties in the admin API.

use std::time::Duration;

use net::rt::Instant;
use node_model::ids::{GroupId, NodeId};
use node_raftstore::replication::{Duty, DutyState};
use serde::{Deserialize, Serialize};

use super::Extensible;

/// The progress of one duty on one node. Members also send it to each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DutyReport {
    /// The kind of work.
    pub duty: Extensible<Duty>,
    /// The node that is responsible for it.
    pub node: NodeId,
    /// The group, if its leader performs the duty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupId>,
    /// Whether it has made no progress within its period, or has found defects.
    pub overdue: bool,
    /// The longest time without progress that is not reported.
    pub period_ms: u64,
    /// The time since it last made progress, or found nothing to do.
    pub stalled_ms: u64,
    /// The time since it last did work. `None`: it has done none since the node became responsible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success_age_ms: Option<u64>,
    /// The work that is due, in the unit of the duty.
    pub backlog: u64,
    /// Why its last attempt made no progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocker: Option<String>,
    /// The damage that it has found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub defects: Vec<String>,
}

impl DutyReport {
    /// The report on a record of this node.
    #[must_use]
    pub fn new(node: NodeId, state: DutyState, now: Instant) -> Self {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            duty: Extensible::Known(state.duty),
            node,
            group: state.group,
            overdue: state.is_overdue,
            period_ms: ms(state.period),
            stalled_ms: ms(state.stalled_for),
            last_success_age_ms: state.last_success.map(|at| ms(now.saturating_duration_since(at))),
            backlog: state.backlog,
            blocker: state.blocker.map(|(cause, _)| cause),
            defects: state.defects,
        }
    }
}
