//! What the rebuild of an index needs of a log, while openraft does not run.

use std::io;

use node_model::ids::MemberId;
use openraft::storage::RaftLogStorage;
use storage::journal::{Extent, RecordLocation};

use super::GroupLog;
use super::codec::body_len;
use super::state::{GroupLogState, Slot};
use crate::replication::adapter::types::{Entry, LogId, Vote, log_id};

impl GroupLog {
    /// The first entry from which the log can be applied again, given the corrupt bytes of the journal.
    pub(crate) fn first_replayable(&self, corrupt: &[Extent]) -> u64 {
        let first = self.state().first;
        let unreadable = corrupt.iter().flat_map(|extent| self.entries_in(*extent));
        unreadable.map(|(id, _)| id.index + 1).fold(first, u64::max)
    }

    /// Makes this log consist of these consecutive entries, only in memory. Applying an entry needs the position of its body.
    pub(crate) fn locate<'a>(&self, entries: impl Iterator<Item = (&'a Entry, RecordLocation)>) {
        let mut state = self.state();
        *state = GroupLogState::default();
        for (entry, location) in entries {
            let slot = Slot {
                term: entry.log_id.leader_id.term,
                location,
                body_len: body_len(entry),
                ticket: 0,
            };
            state.recover_entry(entry.log_id.index, slot);
        }
    }

    /// Whether the log has this entry, or was purged up to it.
    pub(crate) fn includes(&self, id: LogId) -> bool {
        let state = self.state();
        id.index < state.end() && state.conflicting_term(id).is_none()
    }

    /// Prepares the log for a state of `peer` that ends with a committed entry which the log lacks. When openraft starts, it purges a log
    /// that ends before its state.
    ///
    /// Both steps are safe even if that state is never used: the removed entries cannot be committed, and a term may always rise.
    ///
    /// # Errors
    /// If the entry contradicts what is committed here, or the journal fails.
    pub(crate) async fn yield_to(&self, committed: LogId, peer: MemberId) -> io::Result<()> {
        let term = committed.leader_id.term;
        let (kept, last, vote) = {
            let state = self.state();
            // Terms never fall along a log.
            let may_precede = |index: &u64| state.slot(*index).is_some_and(|slot| slot.term <= term);
            let index = (state.first..state.end().min(committed.index)).rfind(may_precede);
            let kept = index.and_then(|index| Some(log_id(state.slot(index)?.term, index)));
            (kept.or(state.purged), state.last(), state.vote)
        };
        if kept.is_some_and(|kept| kept.index >= committed.index || kept.leader_id.term > term) {
            return Err(io::Error::other(format!(
                "entry {committed} contradicts the log of this node"
            )));
        }
        let mut log = self.clone();
        if kept != last {
            log.truncate_after(kept).await?;
        }
        // A node's term is never below that of its last entry. That term has had its leader, so this vote elects nobody.
        if vote.is_none_or(|vote| vote.leader_id.term < term) {
            log.save_vote(&Vote::new(term, peer)).await?;
        }
        Ok(())
    }
}
