//! The voters of a group, and their progress as the leader sees it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use node_model::ids::MemberId;
use openraft::async_runtime::watch::WatchReceiver;

use super::Group;

/// How many entries a follower may lack to become the leader: it must catch up before it is elected.
const LAG_MAX: u64 = 64;

impl Group {
    /// The voters, by id.
    pub(crate) fn voters(&self) -> Vec<MemberId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().collect()
    }

    /// The same as one set, or as two in a joint configuration.
    pub(crate) fn voter_sets(&self) -> Vec<BTreeSet<MemberId>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().clone()
    }

    /// The voters in the order in which they should lead this group: another order for each group, so that leadership is spread.
    pub(crate) fn voters_in_turn(&self) -> Vec<MemberId> {
        let mut voters = self.voters();
        let first = self.number.index() % voters.len().max(1);
        voters.rotate_left(first);
        // An operator's choice comes first.
        let preferred = self.preferred_leader.load(Ordering::Relaxed);
        voters.sort_by_key(|voter| voter.0 != preferred);
        voters
    }

    /// The last entry that a follower certainly has, if this node leads.
    pub(crate) fn matched(&self, node: MemberId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| *all.get(&node)?);
        matched.map(|id| id.index)
    }

    /// Whether a follower has almost all of the log, and has answered within this time.
    pub(crate) fn is_up_to_date(&self, node: MemberId, at_most: Duration) -> bool {
        let matched = self.matched(node);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let answered = metrics.heartbeat.as_ref().and_then(|all| *all.get(&node)?);
        matched.is_some_and(|index| metrics.last_log_index.is_none_or(|last| index + LAG_MAX >= last))
            && answered.is_some_and(|answered| answered.0.elapsed() <= at_most)
    }

    /// Asks a member to take over the leadership. Nothing happens if it cannot.
    pub(crate) async fn transfer(&self, to: MemberId) {
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            self.failed(error);
        }
    }
}
