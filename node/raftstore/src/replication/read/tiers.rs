//! Tiers of a group, for the tiering worker: which data is due for the object store, and where data is now.

use std::collections::BTreeMap;
use std::io;

use node_model::stream::{ObjectId, Offset, StreamName};

use super::view::GroupView;
use crate::keys::{Chunk, Key, Location, ObjectRow};
use crate::replication::state_machine::{rows::PAGE, tier_accounting::ChunkCounts};

/// How much may stay in the journal.
#[derive(Debug, Clone, Copy)]
pub struct TieringLimits {
    /// Age of a stream's first byte there, in milliseconds.
    pub age_ms: u64,
    /// Bytes of a stream there.
    pub stream_bytes: u64,
    /// Bytes of a group there.
    pub group_bytes: u64,
    /// Bytes of the journal, which all groups share, that a group keeps by its oldest bytes.
    pub journal_bytes: u64,
    /// Bytes that fill an object. Fewer wait for more,
    pub object_bytes: u64,
    /// up to this time, in milliseconds.
    pub max_wait_ms: u64,
}

/// The sizes of the tiers of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct TierSizes {
    /// Bytes of streams in the journal.
    pub hot_bytes: u64,
    /// Streams, and blobs, that have bytes in the journal.
    pub hot_streams: u64,
    /// Bytes of streams in the cold store.
    pub cold_bytes: u64,
    /// Objects that hold them.
    pub objects: u64,
    /// Bytes in these objects that nothing refers to any more.
    pub dead_bytes: u64,
}

impl GroupView {
    /// Up to `count` streams that exceed a limit at the time `now_ms`. Old ones come first. Registers are never
    /// among them: they must be readable while the object store is not.
    ///
    /// # Errors
    /// If the index fails.
    pub fn streams_to_tier(&self, now_ms: u64, limits: TieringLimits, count: usize) -> io::Result<Vec<u64>> {
        self.streams_to_tier_except(now_ms, limits, count, |_| false)
    }

    /// The same among the streams that are not set aside.
    ///
    /// # Errors
    /// If the index fails.
    pub fn streams_to_tier_except(
        &self,
        now_ms: u64,
        limits: TieringLimits,
        count: usize,
        is_set_aside: impl Fn(u64) -> bool,
    ) -> io::Result<Vec<u64>> {
        let first = self.machine.state().live_segments().next();
        let kept = first.map_or(0, |segment| self.machine.journal_bytes_from(segment));
        let mut state = self.machine.state();
        let mut reserved = Vec::new();
        for name in StreamName::registers() {
            reserved.extend(self.machine.row(&mut state, &name)?.map(|row| row.incarnation));
        }
        let may_move = |incarnation: &u64| !reserved.contains(incarnation) && !is_set_aside(*incarnation);
        let older = |before_ms| state.tiers().older(before_ms).filter(may_move).take(count);
        if state.hot_bytes() > limits.group_bytes || kept > limits.journal_bytes {
            return Ok(older(u64::MAX).collect());
        }
        let due: Vec<u64> = older(now_ms.saturating_sub(limits.age_ms)).collect();
        let waited_ms = limits.age_ms.saturating_add(limits.max_wait_ms);
        let fills_an_object = due.len() == count || state.tiers().bytes_of(&due) >= limits.object_bytes;
        if !due.is_empty() && (fills_an_object || older(now_ms.saturating_sub(waited_ms)).next().is_some()) {
            return Ok(due);
        }
        let larger = state.tiers().larger(limits.stream_bytes);
        Ok(larger.filter(may_move).take(count).collect())
    }

    /// The first chunks of a stream that are in the journal, about `bytes` of them, with their ends. Appends that were uploaded
    /// directly leave gaps between them.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub fn hot_chunks(&self, incarnation: u64, bytes: u64) -> io::Result<Vec<(Offset, Chunk)>> {
        let (rows, from) = {
            let state = self.machine.state();
            let Some(hot) = state.tiers().first_hot(incarnation) else {
                return Ok(Vec::new());
            };
            (self.machine.rows(&state), hot.from)
        };
        let (mut found, mut total) = (Vec::<(Offset, Chunk)>::new(), 0);
        for chunk in rows.chunks(rows.chunks_from(incarnation, from), PAGE.get()) {
            let (end, chunk) = chunk?;
            // The chunks of the previous page may have been joined with this one since.
            let start = end.0.saturating_sub(chunk.len.into());
            if total >= bytes || found.last().is_some_and(|(previous, _)| start < previous.0) {
                break;
            }
            if matches!(chunk.location, Location::Journal(_)) {
                total += u64::from(chunk.len);
                found.push((end, chunk));
            }
        }
        Ok(found)
    }

    /// Whether the byte at this offset of an incarnation is in the cold store.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub fn is_cold(&self, incarnation: u64, offset: Offset) -> io::Result<bool> {
        let chunk = self.machine.current_rows().next_chunk(incarnation, offset)?;
        Ok(chunk.is_some_and(|(_, chunk)| matches!(chunk.location, Location::Cold(_))))
    }

    /// The next chunks of an incarnation, or of a blob, that are in this object and hold bytes of `from..to`, with their ends. Empty when
    /// there are no more. The next call begins at the end of the last one.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub fn chunks_in_object(
        &self,
        object: ObjectId,
        incarnation: u64,
        from: u64,
        to: u64,
    ) -> io::Result<Vec<(Offset, Chunk)>> {
        let rows = self.machine.current_rows();
        let mut found = Vec::new();
        for chunk in rows.chunks(rows.chunks_from(incarnation, Offset(from)), PAGE.get()) {
            let (end, chunk) = chunk?;
            if found.len() >= PAGE.get() || end.0 - u64::from(chunk.len) >= to {
                break;
            }
            if matches!(chunk.location, Location::Cold(location) if location.object == object) {
                found.push((end, chunk));
            }
        }
        Ok(found)
    }

    /// The first incarnation from this one on that has chunks, and the end of its first chunk.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub fn first_chunk_from(&self, incarnation: u64) -> io::Result<Option<(u64, Offset)>> {
        let rows = self.machine.current_rows();
        let key = |incarnation| rows.chunk_key(incarnation, Offset(0));
        let page = rows.index.scan(&key(incarnation), &key(u64::MAX), 1)?;
        Ok(match page.first().map(|(key, _)| Key::decode(key)).transpose()? {
            Some(Key::Chunk { incarnation, end, .. }) => Some((incarnation, end)),
            _ => None,
        })
    }

    /// Corrects the accounting of a stream that has no bytes in the journal where it says so.
    pub fn refresh_hot_stream(&self, incarnation: u64) -> io::Result<()> {
        self.machine.refresh_hot_stream(incarnation)
    }

    /// Objects of the cold store that chunks of the group refer to, as of the last entry applied here.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<ObjectId, ObjectRow> {
        self.machine.state().tiers().objects().clone()
    }

    /// Whether a row refers to an object; `false` while the state is locked. For assertions, which must not wait.
    #[must_use]
    pub fn visibly_refers_to(&self, object: ObjectId) -> bool {
        self.machine
            .visibly(|state| state.tiers().objects().contains_key(&object))
    }

    /// Bytes of streams in the journal.
    #[must_use]
    pub fn hot_bytes(&self) -> u64 {
        self.machine.state().hot_bytes()
    }

    /// The sizes of the tiers.
    #[must_use]
    pub fn tier_sizes(&self) -> TierSizes {
        let state = self.machine.state();
        let objects = state.tiers().objects();
        let cold_bytes = objects.values().map(|row| row.live).sum();
        TierSizes {
            hot_bytes: state.hot_bytes(),
            hot_streams: state.tiers().hot_streams(),
            cold_bytes,
            objects: objects.len() as u64,
            dead_bytes: objects.values().map(|row| row.len).sum::<u64>() - cold_bytes,
        }
    }

    /// Compares the accounting with the chunks, and describes the first difference. Scans all chunks under the group's lock: for
    /// invariants of the simulator.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub fn check_tier_accounting(&self) -> io::Result<Option<String>> {
        let state = self.machine.state();
        let ChunkCounts { segments, objects, hot } = ChunkCounts::scan(self.machine.rows(&state))?;
        let live = |objects: &BTreeMap<_, ObjectRow>| objects.iter().map(|(id, row)| (*id, row.live)).collect();
        let [objects, counted]: [BTreeMap<ObjectId, u64>; 2] = [&objects, state.tiers().objects()].map(live);
        if counted != objects {
            return Ok(Some(format!(
                "live bytes per object are {objects:?}, but the counters are {counted:?}"
            )));
        }
        let counted: BTreeMap<_, _> = state.segments().live().map(|(id, row)| (id, row.live)).collect();
        let sum = state.hot_bytes();
        if counted != segments || sum != segments.values().sum::<u64>() {
            return Ok(Some(format!(
                "live bytes per segment are {segments:?}, but the counters are {counted:?} with a total of {sum}"
            )));
        }
        // Garbage need not move.
        if !state.tiers().counts_hot() || state.has_garbage() {
            return Ok(None);
        }
        let missing = hot
            .into_keys()
            .find(|stream| state.tiers().first_hot(*stream).is_none());
        Ok(missing.map(|incarnation| {
            format!("incarnation {incarnation} has data in the journal, but is not tracked for tiering")
        }))
    }
}
