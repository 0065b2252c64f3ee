//! Search for leftovers: rows and segments that nothing refers to, and counters that are wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use node::keys::{Chunk, Key, KeyRange, Location, SegmentRow, number};
use node::replication::Groups;
use node::stream::{Offset, RangeSet, Reference, StreamRow};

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

/// The first thing on a node that nothing refers to, or that is counted wrongly. What was deleted just now may still be
/// there, so ask again.
pub(super) fn first_on(groups: &Groups) -> io::Result<Option<String>> {
    for group in groups.ids() {
        let (view, mut found) = (groups.view(group), Found::default());
        view.each_row(|key, value, generation| found.add(key, value, generation))?;
        let problem = match found.problem() {
            None => view.subscription_leftover()?,
            problem => problem,
        };
        if let Some(problem) = problem {
            return Ok(Some(format!("group {group}: {problem}")));
        }
    }
    let segments = groups.journal().segments().into_iter().filter(|segment| segment.sealed);
    let is_needed = |segment| groups.ids().any(|group| groups.view(group).needs_segment(segment));
    let unused = segments.map(|segment| segment.id).find(|segment| !is_needed(*segment));
    Ok(unused.map(|segment| format!("unreferenced journal segment {segment}")))
}

#[cfg(test)]
mod tests {
    use node::ids::GroupId;
    use node::keys::CommitTimes;
    use node::stream::StreamName;
    use storage::journal::Position;

    use super::*;

    #[test]
    fn a_missing_or_obsolete_row_is_found() {
        let (group, generation, incarnation, end) = (GroupId(0), 0, 7, Offset(4));
        let (stream, segment) = (StreamName::from_parts("demo", "a"), 1);
        let chunk = Chunk {
            location: Location::Journal(Position { segment, offset: 64 }),
            len: 4,
            crc32c: 0,
            ends: true,
            cuts: Vec::new(),
            times: CommitTimes::default(),
            checksums: Vec::new(),
        };
        // The position of the row that is missing, the stream's earliest offset, and the problem.
        for (missing, earliest, expected) in [
            (None, Offset(0), "none"),
            (None, end, "trimmed data of stream"),
            (Some(0), Offset(0), "of nonexistent stream"),
            (Some(1), Offset(0), "live bytes per segment"),
            (Some(3), Offset(0), "without its deadline row"),
            (Some(4), Offset(0), "streams per bucket"),
        ] {
            let mut row = StreamRow::new(incarnation, "text/plain".into(), 0);
            (row.tail, row.earliest, row.deadline_key_ms) = (end, earliest, Some(1000));
            #[rustfmt::skip]
            let rows = [
                (Key::stream(group, generation, &stream), row.encode().to_vec()),
                (Key::Chunk { group, generation, incarnation, end }, chunk.encode()),
                (Key::SegmentLive { group, generation, segment }, SegmentRow { live: 4, entries: 1 }.encode().into()),
                (Key::deadline(group, generation, 1000, &stream), Vec::new()),
                (Key::BucketCount { group, generation, name: "demo" }, number::encode(1).into()),
            ];
            let mut found = Found::default();
            for (_, (key, value)) in rows.iter().enumerate().filter(|(at, _)| Some(*at) != missing) {
                found.add(*key, value, generation).unwrap();
            }
            let problem = found.problem().unwrap_or("none".into());
            assert!(problem.contains(expected), "{expected}: {problem}");
        }
    }
}
