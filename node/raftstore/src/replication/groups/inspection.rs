//! What a node holds, for checks that find leaks once it is at rest.

use std::io;

use node_model::ids::GroupId;

use super::Groups;
use crate::keys::{Key, KeyRange};
use crate::replication::group::{Group, PROPOSALS};
use crate::replication::read::view::GroupView;

impl GroupView {
    /// Visits the rows of every generation, and passes the current one.
    pub fn each_row(&self, mut visit: impl FnMut(Key<'_>, &[u8], u64) -> io::Result<()>) -> io::Result<()> {
        let rows = self.machine.current_rows();
        rows.each(&KeyRange::group(rows.group), |key, value| {
            visit(key, value, rows.generation)
        })
    }

    /// Whether this group refers to a segment of the journal.
    #[must_use]
    pub fn needs_segment(&self, segment: u64) -> bool {
        self.machine.needs_segment(segment)
    }
}

impl Groups {
    /// What proposals, reads and transfers hold now, by kind. While none is in flight, all of it must be free.
    pub fn reservations(&self) -> [(&'static str, u64); 10] {
        let sum = |taken: fn(&Group) -> usize| self.all().iter().map(|group| taken(group) as u64).sum();
        let of_states = Vec::from_iter(self.all().iter().map(|group| group.machine.state().reservations()));
        let [pins, retained, rows] = [0, 1, 2].map(|kind| of_states.iter().map(|held| held[kind] as u64).sum());
        [
            (
                "proposals",
                sum(|group| PROPOSALS.get() - group.proposals.available_permits()),
            ),
            ("pinned journal segments", pins),
            ("deleted streams that are being read", retained),
            (
                "bytes of the tail cache beyond its limit",
                self.shared.tail.excess() as u64,
            ),
            (
                "bytes of proposals",
                (self.shared.settings.body_permits() - self.group(GroupId(0)).body_bytes.available_permits()) as u64,
            ),
            ("reads waiting for a read index", sum(Group::waiting_reads)),
            ("read index rounds", sum(|group| group.is_confirming().into())),
            (
                "outgoing Raft snapshots",
                sum(|group| group.machine.retention.transfers_in_progress()),
            ),
            (
                "incoming Raft snapshots",
                sum(|group| group.snapshots.incoming().is_some().into()),
            ),
            ("rows of the row cache beyond its limit", rows),
        ]
    }

    /// Whether a group has garbage that no reader retains, and that no sweep is scheduled for. Only a later deletion
    /// would collect it.
    #[must_use]
    pub fn has_unscheduled_garbage(&self, group: GroupId) -> bool {
        let machine = &self.group(group).machine;
        let state = machine.state();
        !state.has_garbage() && machine.next_streams(&state).is_ok_and(|streams| !streams.is_empty())
    }
}
