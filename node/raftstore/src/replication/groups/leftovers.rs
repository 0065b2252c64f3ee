//! Search for leftovers: rows and segments that nothing refers to, and counters that are wrong. For the simulator, once a node is at rest.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use node_model::ids::GroupId;
use node_model::stream::{Offset, RangeSet, Reference, StreamRow};

use super::Groups;
use crate::keys::{Chunk, Key, KeyRange, Location, SegmentRow, number};
use crate::replication::group::{Group, PROPOSALS};
use crate::replication::read::view::GroupView;

/// What the rows of a group are found to hold.
#[derive(Default)]
struct Found {
    /// Streams, and the blobs of their snapshots and uploads.
    owners: BTreeSet<u64>,
    /// Where those begin that no fork needs.
    earliest: BTreeMap<u64, u64>,
    /// What the others or their forks can read, and their chunks.
    sources: BTreeMap<u64, (RangeSet, Vec<Range<Offset>>)>,
    /// The sources with a narrowed reference. The others may keep everything.
    narrowed: BTreeSet<u64>,
    /// Those of chunks, producers and positions.
    owned: BTreeMap<u64, &'static str>,
    /// Bytes that chunks refer to, by segment.
    live: BTreeMap<u64, u64>,
    counted_live: BTreeMap<u64, u64>,
    streams: BTreeMap<String, u64>,
    counted_streams: BTreeMap<String, u64>,
    names: BTreeSet<(String, String)>,
    /// Streams by the deadlines that are waited for.
    due: BTreeSet<(String, String)>,
    /// Streams whose rows say that they have such a deadline.
    with_deadline: BTreeSet<(String, String)>,
    other: Option<String>,
}

impl GroupView {
    fn leftover(&self) -> io::Result<Option<String>> {
        let (rows, mut found) = (self.machine.current_rows(), Found::default());
        let (group, generation) = (rows.group, rows.generation);
        rows.each(&KeyRange::group(group), |key, value| found.add(key, value, generation))?;
        let problem = match found.problem() {
            None => self.subscription_leftover()?,
            problem => problem,
        };
        Ok(problem.map(|problem| format!("group {group}: {problem}")))
    }
}

impl Found {
    fn add(&mut self, key: Key<'_>, value: &[u8], current: u64) -> io::Result<()> {
        let mut leave = |what: String| {
            self.other.get_or_insert(what);
        };
        match key {
            Key::Stream { generation, .. }
            | Key::Producer { generation, .. }
            | Key::Chunk { generation, .. }
            | Key::SegmentLive { generation, .. }
            | Key::Subscription { generation, .. }
                if generation != current =>
            {
                leave(format!(
                    "rows of generation {generation}, but the current generation is {current}"
                ));
            }
            _ if KeyRange::generation_of(&key.encode()) != Some(current) => {}
            Key::Stream { bucket, name, .. } => {
                let row = StreamRow::decode(value)?;
                self.owners.insert(row.incarnation);
                if row.refs == 0 {
                    self.earliest.insert(row.incarnation, row.earliest.0);
                } else {
                    self.sources.insert(row.incarnation, (row.readable(), Vec::new()));
                }
                if row.deadline_key_ms.is_some() {
                    self.with_deadline.insert((bucket.to_owned(), name.to_owned()));
                }
                self.owners.extend(row.snapshot.map(|snapshot| snapshot.blob));
                *self.streams.entry(bucket.to_owned()).or_default() += 1;
                self.names.insert((bucket.to_owned(), name.to_owned()));
            }
            Key::Producer { incarnation, .. } => drop(self.owned.insert(incarnation, "a producer")),
            Key::Hot { incarnation, .. } if incarnation != u64::MAX => {
                self.owned.insert(incarnation, "a journal position");
            }
            Key::Chunk { incarnation, end, .. } => {
                if self
                    .earliest
                    .get(&incarnation)
                    .is_some_and(|earliest| end.0 <= *earliest)
                {
                    leave(format!("trimmed data of stream {incarnation} before {end:?}"));
                }
                self.owned.insert(incarnation, "bytes");
                let chunk = Chunk::decode(value)?;
                if let Location::Journal(at) = chunk.location {
                    *self.live.entry(at.segment).or_default() += u64::from(chunk.len);
                }
                if let Some((_, chunks)) = self.sources.get_mut(&incarnation) {
                    chunks.extend(chunk.parts(end).iter().map(|(end, part)| part.range(*end)));
                }
            }
            Key::Reference { incarnation, .. } => {
                let reference = Reference::decode(value)?;
                if let Some((kept, _)) = self.sources.get_mut(&incarnation) {
                    *kept = kept.union(&reference.kept());
                }
                self.narrowed.extend(reference.ranges.map(|_| incarnation));
            }
            Key::SegmentLive { segment, .. } => {
                self.counted_live.insert(segment, SegmentRow::decode(value)?.live);
            }
            Key::BucketCount { name, .. } => {
                self.counted_streams.insert(name.to_owned(), number::decode(value)?);
            }
            Key::Deadline { bucket, name, .. } => {
                self.due.insert((bucket.to_owned(), name.to_owned()));
            }
            Key::Garbage { incarnation, .. } => leave(format!("uncollected garbage of stream {incarnation}")),
            Key::Blob { blob, .. } => {
                self.owners.insert(blob);
            }
            _ => {}
        }
        Ok(())
    }

    fn problem(mut self) -> Option<String> {
        if let Some(other) = self.other {
            return Some(other);
        }
        for (source, (kept, chunks)) in self.sources.iter().filter(|(source, _)| self.narrowed.contains(source)) {
            if let Some(dead) = chunks.iter().find(|chunk| !kept.overlaps(chunk)) {
                return Some(format!("data of stream {source} at {dead:?} that no fork inherits"));
            }
        }
        let lost = self.owned.iter().find(|(owner, _)| !self.owners.contains(owner));
        if let Some((owner, what)) = lost {
            return Some(format!("{what} of nonexistent stream {owner}"));
        }
        self.counted_live.retain(|_, bytes| *bytes > 0);
        if self.live != self.counted_live {
            let (live, counted) = (self.live, self.counted_live);
            return Some(format!(
                "live bytes per segment are {live:?}, but the counters are {counted:?}"
            ));
        }
        self.counted_streams.retain(|_, count| *count > 0);
        if self.streams != self.counted_streams {
            let (streams, counted) = (self.streams, self.counted_streams);
            return Some(format!(
                "streams per bucket are {streams:?}, but the counters are {counted:?}"
            ));
        }
        if let Some((_, name)) = self.with_deadline.difference(&self.due).next() {
            return Some(format!("stream `{name}` without its deadline row"));
        }
        let due = self.due.difference(&self.names).next();
        due.map(|(_, name)| format!("a deadline row of nonexistent stream `{name}`"))
    }
}

impl Groups {
    /// What proposals, reads and transfers hold now, by kind. While none is under way, all of it must be free.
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

    /// Whether a group has garbage that no reader retains, and that no sweep is scheduled for. Only a later deletion would collect it.
    #[must_use]
    pub fn has_unscheduled_garbage(&self, group: GroupId) -> bool {
        let machine = &self.group(group).machine;
        let state = machine.state();
        !state.has_garbage() && machine.next_streams(&state).is_ok_and(|streams| !streams.is_empty())
    }

    /// The first thing on this node that nothing refers to, or that is counted wrongly. What was deleted just now may still be there, so ask
    /// again.
    ///
    /// # Errors
    /// If the index can't be read.
    pub fn leftover(&self) -> io::Result<Option<String>> {
        for group in self.ids() {
            if let Some(leftover) = self.view(group).leftover()? {
                return Ok(Some(leftover));
            }
        }
        let segments = self.journal().segments().into_iter().filter(|segment| segment.sealed);
        let is_needed = |segment| self.ids().any(|group| self.view(group).machine.needs_segment(segment));
        let unused = segments.map(|segment| segment.id).find(|segment| !is_needed(*segment));
        Ok(unused.map(|segment| format!("unreferenced journal segment {segment}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::state_machine::apply::tests::with_log;
    use crate::replication::tests::{LossyIndex, create_for};
    use node_model::stream::Lifetime;

    #[test]
    fn a_missing_or_obsolete_row_is_found() {
        type IsMissing = fn(&Key<'_>) -> bool;
        // The row that is missing, whether the stream is trimmed, and the problem.
        let table: [(IsMissing, bool, &str); 6] = [
            (|_| false, false, "none"),
            (|_| false, true, "trimmed data of stream"),
            (|key| matches!(key, Key::Stream { .. }), false, "of nonexistent stream"),
            (|key| matches!(key, Key::Chunk { .. }), false, "live bytes per segment"),
            (
                |key| matches!(key, Key::BucketCount { .. }),
                false,
                "streams per bucket",
            ),
            (
                |key| matches!(key, Key::Deadline { .. }),
                false,
                "without its deadline row",
            ),
        ];
        let commands = [create_for("a", Lifetime::Ttl { ms: 1000 }, b"data")];
        with_log(LossyIndex::new(), &commands, |machine, entries| {
            machine.apply(entries).unwrap();
            for (is_missing, is_trimmed, expected) in table {
                let mut found = Found::default();
                let added = machine
                    .rows_of(0)
                    .each(&KeyRange::group(GroupId(0)), |key, value| match key {
                        _ if is_missing(&key) => Ok(()),
                        Key::Stream { .. } if is_trimmed => {
                            let mut row = StreamRow::decode(value)?;
                            row.earliest = row.tail;
                            found.add(key, &row.encode(), 0)
                        }
                        _ => found.add(key, value, 0),
                    });
                added.unwrap();
                let problem = found.problem().unwrap_or("none".into());
                assert!(problem.contains(expected), "{expected}: {problem}");
            }
        });
    }
}
