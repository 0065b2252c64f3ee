//! Status of one group, for operators and for the invariants of the simulator.

use std::sync::atomic::Ordering;

use node_membership::identity::numbers;
use node_model::ids::{GroupId, MemberId};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use serde::Serialize;

use super::Group;
use crate::replication::{adapter::types::LogId, state_machine::position::AppliedPosition};

/// Status of a group on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// Its number.
    pub group: GroupId,
    /// Leader, Follower, Candidate, Learner or Shutdown.
    pub role: &'static str,
    /// The leader, if this node knows of one.
    #[serde(serialize_with = "numbers::optional")]
    pub leader: Option<MemberId>,
    /// The term this node is in.
    pub term: u64,
    /// Whether a quorum granted its vote in that term.
    pub vote_committed: bool,
    /// The vote on the synced disk. The term above may be ahead of it while it is synced; nothing has been answered in that term yet.
    pub saved_vote: Option<SavedVote>,
    /// The voters.
    #[serde(serialize_with = "numbers::all")]
    pub voters: Vec<MemberId>,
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
    /// Bytes of streams that the snapshot being received has so far; 0 if there is none.
    pub incoming_bytes: u64,
    /// A hash chain over everything applied: the same on all nodes that have applied the same entries.
    pub digest: u64,
    /// Whether this node answers the group's reads from its own replica. If not, the other fields may be out of date.
    pub is_local: bool,
    /// Whether the replica was released: it has no rows, and its last entry is the one that confirmed the release.
    #[serde(rename = "is_vacant")]
    pub is_released: bool,
}

/// A vote on a synced disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SavedVote {
    /// Its term.
    pub term: u64,
    /// The candidate.
    #[serde(serialize_with = "numbers::one")]
    pub voted_for: MemberId,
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

pub(crate) fn entry_id(id: LogId) -> EntryId {
    EntryId {
        term: id.leader_id.term,
        index: id.index,
    }
}

impl Group {
    pub(crate) fn status(&self) -> GroupStatus {
        let (last_log, purged, committed, saved_vote) = {
            let log = self.machine.log.state();
            (log.last(), log.purged, log.committed, log.vote)
        };
        let (applied, digest, flushed, is_released) = {
            let state = self.machine.state();
            let AppliedPosition { applied, digest, .. } = *state.position();
            (applied, digest, state.flushed().applied, self.machine.is_released())
        };
        // Last: nothing else may be locked while these are borrowed.
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // `voter_ids` would allocate a set each time.
        let configs = metrics.membership_config.membership().get_joint_config();
        let mut voters: Vec<MemberId> = configs.iter().flatten().copied().collect();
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
            incoming_bytes: self.snapshots.progress.load(Ordering::Relaxed),
            digest,
            is_local: self.locality.local_epoch().is_some(),
            is_released,
        }
    }
}
