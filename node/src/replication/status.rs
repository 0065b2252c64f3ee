//! Status of the groups, for operators and for the invariants of the simulator.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::select_all;
use net::rt::{self, Either};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use serde::Serialize;

use crate::identity::numbers;
use crate::replication::{
    Groups,
    adapter::{
        shapes::Shaped,
        types::{LogId, Types, Vote},
        watch::Receiver,
    },
    group::Group,
    log::codec::next_index,
    transport::wire::{self, PRE_VOTE, VoteRequest, VoteResponse},
};

/// Status of a group on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// Its number.
    pub group: u32,
    /// Leader, Follower, Candidate, Learner or Shutdown.
    pub role: &'static str,
    /// The leader, if this node knows of one.
    #[serde(serialize_with = "numbers::optional")]
    pub leader: Option<u64>,
    /// The term this node is in.
    pub term: u64,
    /// Whether a quorum granted its vote in that term.
    pub vote_committed: bool,
    /// The vote on the synced disk. The term above may be ahead of it while it is synced; nothing has been answered in that term yet.
    pub saved_vote: Option<SavedVote>,
    /// The voters.
    #[serde(serialize_with = "numbers::all")]
    pub voters: Vec<u64>,
    /// The last entry of the log.
    pub last_log: Option<EntryId>,
    /// The last entry known to be committed.
    pub committed: Option<EntryId>,
    /// The last entry applied.
    pub applied: Option<EntryId>,
    /// The last entry that survives a crash in the index.
    pub flushed: Option<EntryId>,
    /// The last entry that was purged from the log.
    pub purged: Option<EntryId>,
    /// Transfers of snapshots from other nodes that began since the start.
    pub snapshots_begun: u64,
    /// Snapshots of other nodes installed since the start.
    pub snapshots: u64,
    /// Bytes of streams that other nodes sent with snapshots since the start.
    pub snapshot_bytes: u64,
    /// A hash chain over everything applied: the same on all nodes that have applied the same entries.
    pub digest: u64,
}

/// A vote on a synced disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SavedVote {
    /// Its term.
    pub term: u64,
    /// The candidate.
    #[serde(serialize_with = "numbers::one")]
    pub voted_for: u64,
    /// Whether a quorum granted it.
    pub committed: bool,
}

/// A log id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct EntryId {
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its index in the log.
    pub index: u64,
}

/// Changes of role, term, vote or leader of the groups. From [`Groups::leader_changes`].
pub struct LeaderChanges(StatusChanges);

/// Changes of role, term, vote, leader or applied entry of the groups. From [`Groups::changes`].
pub struct StatusChanges(Vec<WatchedGroup>);

struct WatchedGroup {
    group: Arc<Group>,
    /// Role, term, vote and leader.
    server: Receiver<RaftServerMetrics<Types>>,
    /// The next entry to be applied, as of the last change.
    next: u64,
}

impl LeaderChanges {
    /// Waits for a change, and returns its group. Several changes before the next call count as one.
    pub async fn changed(&mut self) -> u32 {
        let groups = &mut self.0.0;
        let ((), place, _) = select_all(groups.iter_mut().map(|watched| Box::pin(watched.server_changed()))).await;
        groups[place].group.number
    }
}

impl StatusChanges {
    /// Waits for a change, and returns its group. Several changes before the next call count as one. The first call counts all since the
    /// start.
    pub async fn changed(&mut self) -> u32 {
        let ((), place, _) = select_all(self.0.iter_mut().map(|watched| Box::pin(watched.changed()))).await;
        self.0[place].group.number
    }
}

impl WatchedGroup {
    async fn server_changed(&mut self) {
        if self.server.changed().await.is_err() {
            // The group has ended.
            pending::<()>().await;
        }
    }

    async fn changed(&mut self) {
        let changed = rt::race(self.server.changed(), self.group.machine.wait_applied(self.next)).await;
        if let Either::Left(Err(_)) = changed {
            // The group has ended.
            pending::<()>().await;
        }
        self.next = next_index(self.group.machine.state().position.applied);
    }
}

pub(super) fn entry_id(id: LogId) -> EntryId {
    EntryId {
        term: id.leader_id.term,
        index: id.index,
    }
}

impl Groups {
    /// Changes from now on.
    #[must_use]
    pub fn changes(&self) -> StatusChanges {
        let watched = |group: &Arc<Group>| WatchedGroup {
            group: group.clone(),
            server: group.raft.server_metrics(),
            next: 0,
        };
        StatusChanges(self.all().iter().map(watched).collect())
    }

    /// Changes from now on.
    #[must_use]
    pub fn leader_changes(&self) -> LeaderChanges {
        LeaderChanges(self.changes())
    }

    /// The status of all groups.
    #[must_use]
    pub fn status(&self) -> Vec<GroupStatus> {
        self.all().iter().map(|group| group.status()).collect()
    }

    /// The status of one group.
    #[must_use]
    pub fn status_of(&self, group: u32) -> GroupStatus {
        self.group(group).status()
    }

    /// The last entry that another member has acknowledged to this node, if it leads the group.
    #[must_use]
    pub fn acknowledged(&self, group: u32, member: u64) -> Option<EntryId> {
        let metrics = self.group(group).raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = *metrics.replication.as_ref()?.get(&member)?;
        last.map(entry_id)
    }

    /// How many entries of a group its leader has reported as committed, whether or not this node has them.
    pub(crate) fn committed_entries(&self, group: u32) -> u64 {
        next_index(self.group(group).raft.metrics().borrow_watched().cluster_committed)
    }

    /// One past the last entry in the log of another member. `None`: it did not respond.
    ///
    /// Asks by a pre-vote that cannot succeed: every version responds to that with the end of its log, and changes nothing.
    pub(crate) async fn log_entries_of(&self, group: u32, member: u64, timeout: Duration) -> Option<u64> {
        let request = VoteRequest {
            vote: Vote::new(0, self.member_id()),
            last_log_id: None,
            // Otherwise a member that has just started rejects the request.
            leadership_transfer: true,
        };
        let parts = wire::encode(&Shaped(request), Vec::new());
        let transport = &self.group(group).transport;
        let response = transport.call_urgent(member, PRE_VOTE, group, parts, timeout).await;
        let Shaped(response) = wire::decode_answer::<Shaped<VoteResponse>>("pre-vote", &response.ok()?).ok()?;
        Some(next_index(response.last_log_id))
    }

    /// The entry at this index, if the log of the group has it.
    #[must_use]
    pub fn log_entry(&self, group: u32, index: u64) -> Option<EntryId> {
        let log = self.group(group).machine.log.state();
        log.slot(index).map(|slot| EntryId { term: slot.term, index })
    }

    /// Among the last `count` entries of a log, the first two whose terms fall. A valid log has none.
    #[must_use]
    pub fn term_regression(&self, group: u32, count: u64) -> Option<(EntryId, EntryId)> {
        let log = self.group(group).machine.log.state();
        let mut entries = log
            .last_slots(count)
            .map(|(index, slot)| EntryId { term: slot.term, index });
        let mut before = entries.next()?;
        entries.find_map(|entry| {
            let before = std::mem::replace(&mut before, entry);
            (entry.term < before.term).then_some((before, entry))
        })
    }
}

impl Group {
    pub(super) fn status(&self) -> GroupStatus {
        let (last_log, purged, committed, saved_vote) = {
            let log = self.machine.log.state();
            (log.last(), log.purged, log.committed, log.vote)
        };
        let (applied, digest, flushed) = {
            let state = self.machine.state();
            (state.position.applied, state.position.digest, state.flushed.applied)
        };
        // Last: nothing else may be locked while these are borrowed.
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // `voter_ids` would allocate a set each time.
        let configs = metrics.membership_config.membership().get_joint_config();
        let mut voters: Vec<u64> = configs.iter().flatten().copied().collect();
        voters.sort_unstable();
        voters.dedup();
        GroupStatus {
            group: self.number,
            role: match metrics.state {
                ServerState::Learner => "Learner",
                ServerState::Follower => "Follower",
                ServerState::Candidate => "Candidate",
                ServerState::Leader => "Leader",
                ServerState::Shutdown => "Shutdown",
            },
            leader: metrics.current_leader,
            term: metrics.current_term,
            vote_committed: metrics.vote.committed,
            saved_vote: saved_vote.map(|vote| SavedVote {
                term: vote.leader_id.term,
                voted_for: vote.leader_id.voted_for,
                committed: vote.committed,
            }),
            voters,
            last_log: last_log.map(entry_id),
            committed: committed.map(entry_id),
            applied: applied.map(entry_id),
            flushed: flushed.map(entry_id),
            purged: purged.map(entry_id),
            snapshots_begun: self.snapshots.begun.load(Ordering::Relaxed),
            snapshots: self.snapshots.installed.load(Ordering::Relaxed),
            snapshot_bytes: self.snapshots.bytes.load(Ordering::Relaxed),
            digest,
        }
    }
}
