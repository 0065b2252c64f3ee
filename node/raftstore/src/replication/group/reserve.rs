//! Which log entries a follower stores when less than half of its disk reserve is free.
//!
//! It rejects appends, which the other voters then commit without it. Two kinds may use the reserve, because the remedies for a full disk
//! are log entries too: the roster, and appends that block the log because the other voters have run out of space as well. The leader
//! accepts no further appends in that state, so those are only the ones that were in flight.

use net::rt::Instant;
use node_model::stream::Command;

use super::Group;
use crate::replication::{
    adapter::types::{Entry, Payload},
    log::codec::{body_len, next_index},
    transport::wire::AppendRequest,
};

impl Group {
    /// Whether the disk has space for the entries of a request. Heartbeats and entries without a body always pass.
    pub(super) fn has_space_for(&self, request: &AppendRequest) -> bool {
        let journal = &self.machine.journal;
        if !journal.is_out_of_space() {
            return true;
        }
        let needs_space = |entry: &&Entry| body_len(entry) > 0 && !self.has_entry(entry);
        let mut with_body = request.entries.iter().filter(needs_space);
        if journal.is_full() {
            return with_body.next().is_none();
        }
        let uncommitted = next_index(request.leader_commit);
        with_body.rfind(|entry| !is_roster(entry)).is_none_or(|append| {
            append.log_id.index >= uncommitted && self.blocked_commit.has_lasted(uncommitted, Instant::now())
        })
    }

    /// Whether this replica has stored an entry already. A new leader sends such entries while it searches for the end of the log.
    fn has_entry(&self, entry: &Entry) -> bool {
        let (index, term) = (entry.log_id.index, entry.log_id.leader_id.term);
        index < self.machine.applied_lower_bound()
            || self
                .machine
                .log
                .state()
                .slot(index)
                .is_some_and(|slot| slot.term == term)
    }
}

fn is_roster(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Normal(it) => Command::decode(&it.meta, it.body.clone()).is_ok_and(|it| it.stream.is_reserved()),
        Payload::Blank | Payload::Membership(_) => false,
    }
}
