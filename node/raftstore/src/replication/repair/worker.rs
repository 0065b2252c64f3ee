//! Worker: makes the attempts of a running node, and does what openraft must do when one fails.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use net::rt::{self, Instant};
use node_model::ids::{GroupId, MemberId};
use node_policy::decision_row::DecisionRow;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::Notify;

use super::Repairer;
use crate::replication::{
    group::Group,
    log::codec::next_index,
    suspects::{Outcome, Suspect},
};

/// How long an attempt waits for a purge, and how often it checks.
const PURGE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The least time between two transfers of a group: the next leader may be unable to read the same bytes.
const TRANSFER_EVERY: Duration = Duration::from_secs(5);

/// The repairs of a running node.
pub(in crate::replication) struct Worker {
    pub(in crate::replication) repairer: Arc<Repairer>,
    pub(in crate::replication) groups: Vec<Arc<Group>>,
    /// Set to ask for a flush of the index, with `maintenance_due`.
    pub(in crate::replication) flush_asked: Arc<AtomicBool>,
    pub(in crate::replication) maintenance_due: Arc<Notify>,
    /// The age up to which a follower's last response shows that it is up.
    pub(in crate::replication) response_age_max: Duration,
}

impl Worker {
    /// Runs until it is aborted.
    pub(in crate::replication) async fn run(self) {
        let suspects = &self.repairer.suspects;
        let mut transferred = BTreeMap::new();
        loop {
            for (group, entry) in suspects.take_unreadable() {
                let is_due = |at: &Instant| at.elapsed() >= TRANSFER_EVERY;
                if transferred.get(&group).is_none_or(is_due) && self.transfer(group, entry).await {
                    transferred.insert(group, Instant::now());
                }
            }
            if let Some(suspect) = suspects.due_or_wait().await {
                self.repairer.settle(suspect, self.repair(suspect).await);
            }
        }
    }

    async fn repair(&self, suspect: Suspect) -> io::Result<Outcome> {
        let mut findings = self.repairer.attempt(suspect, None).await?;
        // An applied entry is only needed for followers, which can get a snapshot instead, provided that its bytes can be read.
        if !findings.has_chunks {
            for (group, id) in std::mem::take(&mut findings.applied) {
                if self.purge(&self.groups[group.index()], id.index).await {
                    DecisionRow::RepairByPurge.record();
                    findings.repaired = true;
                } else {
                    findings.applied.push((group, id));
                }
            }
        }
        Ok(findings.outcome())
    }

    /// Purges a log up to an applied entry. Returns whether that was done in time.
    async fn purge(&self, group: &Group, index: u64) -> bool {
        let machine = &group.machine;
        let deadline = Instant::now() + PURGE_TIMEOUT;
        while machine.log.state().first <= index {
            if Instant::now() >= deadline {
                return false;
            }
            let flushed = next_index(machine.state().flushed().applied);
            let reported = next_index(group.raft.metrics().borrow_watched().snapshot);
            let triggered = if flushed <= index {
                self.flush_asked.store(true, Ordering::Relaxed);
                self.maintenance_due.notify_one();
                Ok(())
            } else if reported > index {
                machine.retention.stop_sending_below(index + 1);
                group.purge_requested.fetch_max(index + 1, Ordering::Relaxed);
                let triggered = group.raft.trigger().purge_log(index).await;
                self.repairer.suspects.abandon_entries(group.number, index);
                triggered
            } else {
                group.raft.trigger().snapshot().await
            };
            if let Err(error) = triggered {
                group.failed(error);
                return false;
            }
            rt::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Transfers the leadership of a group that cannot send a follower what it needs. Returns whether there was a successor.
    async fn transfer(&self, group: GroupId, entry: Option<u64>) -> bool {
        let group = &self.groups[group.index()];
        let is_purged = entry.is_some_and(|entry| entry < group.machine.log.state().first);
        if is_purged || group.leading_term().is_none() {
            return false;
        }
        // If no quorum has the entry, no follower can catch up, and nothing commits until another node leads.
        let is_stuck = entry.is_some_and(|entry| entry >= group.machine.applied_lower_bound());
        let can_lead = |node: &MemberId| is_stuck || group.is_up_to_date(*node, self.response_age_max);
        let others = group.voters().into_iter().filter(|node| *node != group.member_id);
        let Some(to) = others.filter(can_lead).max_by_key(|node| group.matched(*node)) else {
            return false;
        };
        tracing::warn!(
            event = "leader_cannot_read",
            group = group.number.0,
            to = to.0,
            "cannot read data that a follower needs; transferring leadership"
        );
        group.transfer(to).await;
        true
    }
}
