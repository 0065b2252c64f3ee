//! Restore of a group: a new cluster takes over the backup of a lost one.
//!
//! The backup is replayed as if a leader sent it that is no node: first the state, as to a follower that fell behind, then the log after
//! it, then corrections between the groups, and as the last entry the membership. Until then the group has no members, so no node can
//! lead it and write other entries. After a crash, all of it is replayed again; or, if all of the backup was replayed, the restore
//! resumes behind it. The first entry of that leader's own marks this.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Quantum};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{BadFormat, Command};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::entry::RaftEntry;

use super::Groups;
use crate::replication::{
    adapter::types::{Entry, Envelope, LogId, Member, Payload, StoredMembership, Vote, checked_membership, log_id},
    error::{GroupError, ReceiveError},
    group::{
        Group,
        status::{EntryId, entry_id},
    },
    log::codec::{damaged, decode_entry, next_index},
    transport::wire::{self, AppendRequest, AppendResponse, Piece, PieceContent, PieceReply},
};

/// The id of the leader that replays a backup. No node has it.
const REPLAY_LEADER: MemberId = MemberId(0);

/// Bytes of entries replayed at once.
const BATCH_BYTES: Quantum = Quantum::new(512..=1 << 20);

/// The usual length of an entry without its content.
const ENTRY_BYTES: usize = 64;

/// The pause between two checks for free space.
const SPACE_POLL: Duration = Duration::from_millis(500);

/// Why a backup cannot be replayed into a group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// A piece of the state or an entry cannot be decoded, or is out of order.
    #[error(transparent)]
    Malformed(#[from] BadFormat),
    /// The pieces do not form a valid state.
    #[error("the state in the backup is invalid: {reason}")]
    InvalidState {
        /// What is wrong with it.
        reason: String,
    },
    /// The group has moved on to a higher term.
    #[error("cannot restore a group that already has a leader")]
    HasLeader,
    /// The group has voted for another node in the term of the restore.
    #[error("the group rejects entries of term {0}")]
    TermRejected(u64),
    /// The log on this node is not a prefix of the one in the backup.
    #[error("the log of the group does not match the backup")]
    LogMismatch,
    /// The new members are not a valid membership.
    #[error("invalid membership for the restored group: {reason}")]
    InvalidMembers {
        /// What is wrong with them.
        reason: String,
    },
    /// The state does not fit on the disk.
    #[error("the disk is nearly full; free space and restart the node")]
    DiskFull,
    /// The group no longer runs.
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl From<ReceiveError> for ReplayError {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::DiskFull => Self::DiskFull,
            ReceiveError::Group(error) => Self::Group(error),
        }
    }
}

/// A group that is being restored.
pub struct Restoration {
    group: Arc<Group>,
    vote: Vote,
    /// The id of the snapshot transfer, and the number of its next piece.
    transfer: (u64, u64),
    /// The state is here already, from an earlier attempt.
    has_state: bool,
    /// The last entry that was replayed.
    last: Option<LogId>,
    /// Entries to be replayed next.
    waiting: Vec<Entry>,
    waiting_bytes: usize,
}

impl Groups {
    /// Whether a group has members, so that it is completely restored.
    #[must_use]
    pub fn has_members(&self, group: GroupId) -> bool {
        let metrics = self.group(group).raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().next().is_some()
    }

    /// Begins to restore a group, in a term that must be higher than all terms of the lost cluster.
    #[must_use]
    pub fn restoration(&self, group: GroupId, term: u64) -> Restoration {
        Restoration::new(
            self.group(group).clone(),
            Vote::new_committed(term, REPLAY_LEADER),
            None,
        )
    }

    /// Begins to continue the log that this node has of a group, all of which is then committed. The term must be higher than
    /// [`Groups::highest_term`].
    #[must_use]
    pub fn restoration_after_log(&self, group: GroupId, term: u64) -> Restoration {
        let group = self.group(group).clone();
        let last = group.machine.log.state().last();
        Restoration::new(group, Vote::new_committed(term, REPLAY_LEADER), last)
    }

    /// The last entry of a group's log on this node.
    #[must_use]
    pub fn last_entry(&self, group: GroupId) -> Option<EntryId> {
        self.group(group).machine.log.state().last().map(entry_id)
    }

    /// The highest term of a group that this node has seen.
    #[must_use]
    pub fn highest_term(&self, group: GroupId) -> u64 {
        let voted = self
            .group(group)
            .machine
            .log
            .state()
            .vote
            .map(|vote| vote.leader_id.term);
        voted.max(self.last_entry(group).map(|last| last.term)).unwrap_or(0)
    }

    /// Whether this node is the only member of a group.
    #[must_use]
    pub fn is_only_member(&self, group: GroupId) -> bool {
        let group = self.group(group);
        let metrics = group.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership().nodes();
        members.map(|(member, _)| *member).eq([group.member_id])
    }

    /// Resumes the restore of a group for which all of the backup was replayed before this node stopped. `None`: not all was.
    #[must_use]
    pub fn resume_restoration(&self, group: GroupId) -> Option<Restoration> {
        let group = self.group(group).clone();
        let (vote, last) = {
            let log = group.machine.log.state();
            (log.vote?, log.last()?)
        };
        // All entries of the backup are of earlier terms.
        (last.leader_id.term == vote.leader_id.term).then(|| Restoration::new(group, vote, Some(last)))
    }
}

impl Restoration {
    fn new(group: Arc<Group>, vote: Vote, last: Option<LogId>) -> Self {
        Self {
            group,
            vote,
            transfer: (rt::random_u64(), 0),
            has_state: last.is_some(),
            last,
            waiting: Vec::new(),
            waiting_bytes: 0,
        }
    }

    /// Replays the next piece of the state.
    ///
    /// # Errors
    /// If the backup is corrupt or does not match the group, or the node has failed.
    pub async fn add_piece(&mut self, bytes: Bytes) -> Result<(), ReplayError> {
        let (mut content, tail) = wire::decode::<PieceContent>("state in the backup", &bytes)?;
        if let PieceContent::Begin(position) = &mut content {
            self.last = position.applied;
            // The members of the lost cluster are not those of this one.
            position.membership = StoredMembership::default();
        }
        self.replay_piece(content, tail).await
    }

    /// Installs the state, after its last piece.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn install_state(&mut self) -> Result<(), ReplayError> {
        self.replay_piece(PieceContent::End, Bytes::new()).await
    }

    async fn replay_piece(&mut self, content: PieceContent, tail: Bytes) -> Result<(), ReplayError> {
        if self.has_state {
            return Ok(());
        }
        // No leader would send a rejected piece again.
        while self.group.machine.journal.is_out_of_space() {
            rt::sleep(SPACE_POLL).await;
        }
        let (id, number) = self.transfer;
        self.transfer.1 += 1;
        let piece = Piece {
            vote: self.vote,
            id,
            number,
            content,
        };
        match self.group.receive_piece(piece, tail).await? {
            PieceReply::Next => Ok(()),
            PieceReply::Done(_) => {
                self.has_state = true;
                Ok(())
            }
            PieceReply::Higher(_) => Err(ReplayError::HasLeader),
            PieceReply::Restart(reason) => Err(ReplayError::InvalidState { reason }),
        }
    }

    /// Replays the next entry of the log, unless it is in the state or was replayed before.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn add_entry(&mut self, bytes: &Bytes) -> Result<(), ReplayError> {
        let mut entry = decode_entry(bytes)?;
        let (id, next) = (entry.log_id, next_index(self.end()));
        if id.index < next {
            return Ok(());
        }
        if id.index > next || Some(id) <= self.end() {
            let because = format!("entry {id} follows {:?}", self.restored());
            return Err(damaged("log in the backup", because).into());
        }
        if let Payload::Membership(_) = entry.payload {
            entry.payload = Payload::Blank;
        }
        self.waiting.push(entry);
        self.waiting_bytes += bytes.len();
        self.append_if_full().await
    }

    /// Marks the end of the backup. Nothing of it is replayed again.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn finish_log(&mut self) -> Result<(), ReplayError> {
        self.add_new(Payload::Blank);
        self.wait_applied_all().await
    }

    /// Adds blank entries until the log has reached this index.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn reach(&mut self, index: u64) -> Result<(), ReplayError> {
        while next_index(self.end()) <= index {
            self.add_new(Payload::Blank);
            self.append_if_full().await?;
        }
        Ok(())
    }

    /// Adds a command. Its outcome is ignored.
    pub fn add_command(&mut self, command: &Command) {
        let (meta, body) = command.encode();
        self.add_new(Payload::Normal(Envelope { meta, body }));
    }

    /// Waits until everything is applied here.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn wait_applied_all(&mut self) -> Result<(), ReplayError> {
        self.append().await?;
        match self.last {
            Some(last) => Ok(self.group.wait_applied(last.index).await?),
            None => Ok(()),
        }
    }

    /// Adds the last entry: the members, by node id and address. Then any of them may lead.
    ///
    /// # Errors
    /// As [`Restoration::add_piece`].
    pub async fn members(mut self, members: BTreeMap<MemberId, String>) -> Result<(), ReplayError> {
        let members = Member::all(members);
        let voters = members.keys().copied().collect();
        let membership = checked_membership(vec![voters], members).map_err(|error| ReplayError::InvalidMembers {
            reason: error.to_string(),
        })?;
        self.add_new(Payload::Membership(membership));
        self.wait_applied_all().await
    }

    /// Adds an entry that is not in the backup.
    fn add_new(&mut self, payload: Payload) {
        let id = log_id(self.vote.leader_id.term, next_index(self.end()));
        self.waiting.push(Entry::new(id, payload));
        self.waiting_bytes += ENTRY_BYTES;
    }

    /// The last entry that was added.
    #[must_use]
    pub fn restored(&self) -> Option<EntryId> {
        self.end().map(entry_id)
    }

    fn end(&self) -> Option<LogId> {
        self.waiting.last().map(|entry| entry.log_id).or(self.last)
    }

    async fn append_if_full(&mut self) -> Result<(), ReplayError> {
        if self.waiting_bytes < BATCH_BYTES.get() {
            return Ok(());
        }
        self.append().await
    }

    async fn append(&mut self) -> Result<(), ReplayError> {
        let entries = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            return Ok(());
        };
        let request = AppendRequest {
            vote: self.vote,
            prev_log_id: self.last,
            entries,
            // Everything in a backup was committed.
            leader_commit: Some(last),
        };
        let appended = self.group.raft.append_entries(request).await.map(AppendResponse::from);
        match appended.map_err(|error| self.group.raft_failed(error))? {
            AppendResponse::Success => {
                self.last = Some(last);
                Ok(())
            }
            AppendResponse::HigherVote(vote) => match vote.partial_cmp(&self.vote) {
                Some(Ordering::Greater) => Err(ReplayError::HasLeader),
                _ => Err(ReplayError::TermRejected(self.vote.leader_id.term)),
            },
            AppendResponse::Conflict | AppendResponse::PartialSuccess(_) => Err(ReplayError::LogMismatch),
        }
    }
}
