//! The streams that have received short appends: the candidates for joining. Kept only in memory.

use std::ops::Range;

use net::rt::Quantum;
use node_model::stream::{Offset, StoredBody};
use rustc_hash::FxHashMap;

/// The longest append that is joined. Longer ones gain too little from being written twice.
pub(crate) const PART_BYTES_MAX: u32 = 1000;

/// A joined chunk ends at so many parts, or bytes. A read of any part decodes the whole row.
pub(crate) const RUN_PARTS: Quantum = Quantum::new(4..=1024);
pub(crate) const RUN_BYTES: Quantum = Quantum::new(2048..=64 << 10);

/// The most streams of a group that are tracked at once. Others are found by the scan after the next start.
pub(crate) const STREAMS_MAX: Quantum = Quantum::new(2..=1 << 17);

/// The short appends to a stream since it was last idle.
#[derive(Debug, Clone, Copy)]
struct Burst {
    from: u64,
    to: u64,
    appends: u64,
}

impl Burst {
    /// The offsets to search for chunks to join, if that is worth a scan of the index.
    ///
    /// A stream whose bursts are all too short is searched whenever it crosses a multiple of a stride, which needs no
    /// memory between them.
    fn range_to_join(self, parts_min: u64) -> Option<Range<Offset>> {
        let average = self.to.saturating_sub(self.from) / self.appends;
        let stride = (2 * parts_min * average.min(PART_BYTES_MAX.into())).next_power_of_two();
        let is_due = self.appends >= parts_min || self.from / stride != self.to / stride;
        is_due.then(|| Offset(self.from.saturating_sub(4 * stride))..Offset(self.to))
    }
}

/// The short appends of one period, by incarnation.
#[derive(Debug, Default)]
pub(crate) struct ShortAppends(FxHashMap<u64, Burst>);

impl ShortAppends {
    /// Records a body that is new in the journal.
    pub(crate) fn record(&mut self, body: &StoredBody) {
        if body.len > PART_BYTES_MAX.into() {
            return;
        }
        let (from, to) = (body.offset.0, body.offset.0 + body.len);
        if let Some(burst) = self.0.get_mut(&body.incarnation) {
            burst.to = to;
            burst.appends += 1;
        } else if self.0.len() < STREAMS_MAX.get() {
            self.0.insert(body.incarnation, Burst { from, to, appends: 1 });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Continues with the next period. Returns what to join of the streams that were idle during it, by incarnation.
    pub(crate) fn advance(&mut self, next: Self, parts_min: u64) -> Vec<(u64, Range<Offset>)> {
        let mut idle = Vec::new();
        for (incarnation, earlier) in std::mem::replace(self, next).0 {
            match self.0.get_mut(&incarnation) {
                Some(burst) => {
                    burst.from = earlier.from;
                    burst.appends += earlier.appends;
                }
                None => idle.extend(earlier.range_to_join(parts_min).map(|range| (incarnation, range))),
            }
        }
        idle.sort_unstable_by_key(|(incarnation, _)| *incarnation);
        idle
    }
}
