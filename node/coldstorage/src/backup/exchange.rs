//! What the tasks of the backup tell each other. Only the worker uploads files, and it never waits for the others.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::{Mutex, MutexGuard};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use tokio::sync::Notify;

use super::format::StateName;
use super::listing::ChainSummary;
use super::period;

/// The longest pause between two checks whether work is due.
const POLL: Duration = Duration::from_secs(2);

pub(super) fn poll_interval(service: &Service) -> Duration {
    POLL.min(service.config.cold.sweep_every)
}

#[derive(Default)]
pub(super) struct Exchange {
    state: Mutex<Shared>,
    /// Wakes the worker.
    pub(super) has_findings: Notify,
    pub(super) audit_wanted: Notify,
    /// The worker passes on each request for a backup to these two tasks.
    pub(super) positions_wanted: Notify,
    pub(super) objects_wanted: Notify,
}

#[derive(Default)]
pub(super) struct Shared {
    /// The groups that the worker backs up.
    pub(super) led: BTreeMap<GroupId, Led>,
    /// See [`Store::generation`](node_raftstore::objects::Store::generation); none before it was read.
    pub(super) generation: Option<u64>,
    /// The longest restorable period of any group at the last audit; `None` if the periods must be read again.
    pub(super) stored_retention: Option<Duration>,
    /// Each with the revision at which its audit began.
    pub(super) findings: Vec<(GroupId, u64, Finding)>,
    /// Why the last audit failed.
    pub(super) audit_failure: Option<String>,
}

/// How far the worker has backed up a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Led {
    /// The first entry that the chain lacks.
    pub(super) next: Option<u64>,
    /// It changes whenever the chain is replaced or shortened. A listing that began before then is out of date, and may
    /// have missed both the new files and the old ones.
    pub(super) revision: u64,
}

/// What the auditor asks of the worker.
#[derive(Debug)]
pub(super) enum Finding {
    /// The chain ends too early, or has a file that cannot be read.
    Broken(ChainSummary),
    /// A state is due that sorts after this one.
    Renew(StateName),
    /// The restorable period has not begun.
    NoPeriod,
}

impl Exchange {
    #[track_caller]
    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.state.acquire()
    }

    pub(super) fn report(&self, group: GroupId, led: Led, finding: Finding) {
        self.shared().findings.push((group, led.revision, finding));
        self.has_findings.notify_one();
    }

    /// The length of the restorable period; zero if there is none.
    pub(super) fn retention(&self, service: &Service) -> Duration {
        let stored = self.shared().stored_retention.unwrap_or_default();
        period::length(service, Some(stored)).unwrap_or(stored)
    }
}
