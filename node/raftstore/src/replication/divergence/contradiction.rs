//! Contradictions: a leader has everything that was ever committed (Raft, Leader Completeness). One that contradicts what is committed here
//! proves that a member has lost what it had voted or acknowledged: it was started with an older copy of its disk, or its disk lost synced
//! data.
//!
//! openraft doesn't check this: it takes every entry up to its committed index for the leader's own, and both histories would be served.

use bytes::Bytes;
use node_model::ids::{GroupId, MemberId};

use crate::replication::{
    adapter::{
        shapes::Shaped,
        types::{LogId, Vote},
    },
    log::{codec::next_index, state::GroupLogState},
    state_machine::StateMachine,
    transport::wire::{self, Piece, PieceContent},
};

/// What the operator has to do.
const ADVICE: &str = "The members have two histories: one of them was started from an older copy of its data directory, or its \
    disk lost synced data. This node exits and will not start again, because it may hold the only copy of \
    acknowledged appends. Keep its data directory and find out which member lost data; see \
    docs/operations/recovery.md#divergence";

/// A leader, or the snapshot that it sends, contradicts what is committed here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("group {group}, entry {index}: {conflict}. {ADVICE}")]
pub(crate) struct Contradiction {
    pub(crate) group: GroupId,
    /// The entry, or the last one committed here.
    pub(crate) index: u64,
    pub(crate) conflict: Conflict,
}

/// What differs between this replica and the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    /// The term of a committed entry.
    #[error("committed on this node with term {ours}, but the leader's entry has term {theirs}")]
    Term { ours: u64, theirs: u64 },
    /// The digest of the state after an entry.
    #[error("the state digest is {ours:016x} on this node, but {theirs:016x} on the leader")]
    Digest { ours: u64, theirs: u64 },
    /// The leader of a term.
    #[error("committed on this node in term {term} under leader {ours}, but node {theirs} leads in the same term")]
    Leader {
        term: u64,
        ours: MemberId,
        theirs: MemberId,
    },
    /// How much is committed.
    #[error("already applied on this node, but the leader's commit index is {theirs}")]
    Committed { theirs: u64 },
    /// The command of an entry.
    #[error("committed on this node, but the leader has a different entry with the same term")]
    Command,
}

/// The beginning of an AppendEntries: the vote, the previous entry, and the last one committed.
type AppendStart = (Shaped<Vote>, Shaped<Option<LogId>>, Shaped<Option<LogId>>);

/// The beginning of a piece of a snapshot: the vote, and the numbers of the transfer and of the piece.
type PieceStart = (Shaped<Vote>, u64, u64);

impl StateMachine {
    /// Checks an AppendEntries against what is committed here. Returns the leader that sent it, unless that is an old one.
    ///
    /// # Errors
    /// The contradiction.
    pub(crate) fn check_append(&self, payload: &Bytes) -> Result<Option<MemberId>, Contradiction> {
        // Before the vote is read: what a later leader has committed must not be compared with an earlier one.
        let applied = self.applied_lower_bound();
        // A damaged request is refused when all of it is decoded.
        let Ok(((Shaped(vote), Shaped(prev), Shaped(commit)), _)) =
            wire::decode::<AppendStart>("AppendEntries", payload)
        else {
            return Ok(None);
        };
        let committed = {
            let log = self.log.state();
            let committed = applied.max(next_index(log.committed));
            if !self.may_lead(&log, &vote, committed)? {
                return Ok(None);
            }
            self.check_ids(&log, prev.into_iter().chain(commit), committed)?;
            committed
        };
        let leader = Some(vote.leader_id.voted_for);
        if next_index(prev) >= committed {
            return Ok(leader);
        }
        // Entries that are sent again, or by a leader that doesn't know yet up to where this log matches its own.
        let Ok(request) = wire::decode_append(payload) else {
            return Ok(None);
        };
        let ids = request.entries.iter().map(|entry| entry.log_id);
        self.check_ids(&self.log.state(), ids, committed)?;
        Ok(leader)
    }

    /// Checks the first piece of a snapshot against what is applied here. `Some`: the snapshot is newer, so that only digests can be
    /// compared.
    ///
    /// # Errors
    /// The contradiction.
    pub(crate) fn check_snapshot(&self, payload: &Bytes) -> Result<Option<Vote>, Contradiction> {
        let begins = wire::decode::<PieceStart>("snapshot", payload).is_ok_and(|((_, _, number), _)| number == 0);
        if !begins {
            return Ok(None);
        }
        let Ok((Piece { vote, content, .. }, _)) = wire::decode("snapshot", payload) else {
            return Ok(None);
        };
        let PieceContent::Begin(position) = content else {
            return Ok(None);
        };
        let Some(theirs) = position.applied else {
            return Ok(None);
        };
        let (applied, ours) = {
            let state = self.state();
            (state.position().applied, state.position().digest)
        };
        let log = self.log.state();
        if !self.may_lead(&log, &vote, next_index(applied))? {
            return Ok(None);
        }
        self.check_ids(&log, [theirs], next_index(applied))?;
        if applied == Some(theirs) && ours != position.digest {
            let theirs = position.digest;
            return Err(self.contradiction(next_index(applied), Conflict::Digest { ours, theirs }));
        }
        Ok((applied.is_some() && applied < Some(theirs)).then_some(vote))
    }

    /// Whether this vote is not older than the one stored here.
    fn may_lead(&self, log: &GroupLogState, vote: &Vote, committed: u64) -> Result<bool, Contradiction> {
        let Some(stored) = log.vote else { return Ok(true) };
        let (ours, theirs) = (&stored.leader_id, &vote.leader_id);
        if stored.committed && vote.committed && ours.term == theirs.term && ours.voted_for != theirs.voted_for {
            let leaders = Conflict::Leader {
                term: ours.term,
                ours: ours.voted_for,
                theirs: theirs.voted_for,
            };
            return Err(self.contradiction(committed, leaders));
        }
        Ok(*vote >= stored)
    }

    fn check_ids(
        &self,
        log: &GroupLogState,
        ids: impl IntoIterator<Item = LogId>,
        committed: u64,
    ) -> Result<(), Contradiction> {
        for id in ids.into_iter().filter(|id| id.index < committed) {
            if let Some(ours) = log.conflicting_term(id) {
                let theirs = id.leader_id.term;
                return Err(self.contradiction(id.index + 1, Conflict::Term { ours, theirs }));
            }
        }
        Ok(())
    }

    /// A contradiction in the entry before `next`.
    fn contradiction(&self, next: u64, conflict: Conflict) -> Contradiction {
        Contradiction {
            group: self.group,
            index: next.saturating_sub(1),
            conflict,
        }
    }
}
