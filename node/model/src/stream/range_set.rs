//! Sets of offsets, such as the bytes that a source keeps for its forks.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::offset::Offset;

/// The end of a range that includes all future appends.
pub const UNBOUNDED: Offset = Offset(u64::MAX);

/// A set of offsets. Its ranges ascend, and none is empty or touches the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeSet(Vec<Range<Offset>>);

impl RangeSet {
    /// Its ranges, in order.
    #[must_use]
    pub fn ranges(&self) -> &[Range<Offset>] {
        &self.0
    }

    /// Whether it has no offset.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has an offset of this range.
    #[must_use]
    pub fn overlaps(&self, range: &Range<Offset>) -> bool {
        let next = self.0.get(self.0.partition_point(|own| own.end <= range.start));
        !range.is_empty() && next.is_some_and(|own| own.start < range.end)
    }

    /// The offsets that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).cloned().collect()
    }

    /// The offsets that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.complement().union(&other.complement()).complement()
    }

    /// All other offsets.
    #[must_use]
    pub fn complement(&self) -> Self {
        let starts = [Offset(0)].into_iter().chain(self.0.iter().map(|range| range.end));
        let ends = self.0.iter().map(|range| range.start).chain([UNBOUNDED]);
        starts.zip(ends).map(|(start, end)| start..end).collect()
    }

    /// The smallest single range that contains the set.
    #[must_use]
    pub fn hull(&self) -> Self {
        let ends = self.0.first().zip(self.0.last());
        ends.map(|(first, last)| first.start..last.end).into_iter().collect()
    }
}

impl From<Range<Offset>> for RangeSet {
    fn from(range: Range<Offset>) -> Self {
        std::iter::once(range).collect()
    }
}

impl FromIterator<Range<Offset>> for RangeSet {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Self(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The set of the bits of a number.
    fn set(bits: u32) -> RangeSet {
        let offsets = (0..5).rev().filter(|bit| bits & (1 << bit) != 0);
        offsets.map(|bit| Offset(bit)..Offset(bit + 1)).collect()
    }

    #[test]
    fn the_operations_agree_with_those_of_bits() {
        for (a, b) in (0..32).flat_map(|a| (0..32).map(move |b| (a, b))) {
            assert_eq!(set(a).union(&set(b)), set(a | b));
            assert_eq!(set(a).intersection(&set(b)), set(a & b));
            assert_eq!(set(a).intersection(&set(b).complement()), set(a & !b));
            assert_eq!(set(b).ranges().iter().any(|range| set(a).overlaps(range)), a & b != 0);
        }
        assert_eq!(set(0b10110).ranges(), [Offset(1)..Offset(3), Offset(4)..Offset(5)]);
        assert_eq!((set(0b10010).hull(), set(0).hull()), (set(0b11110), set(0)));
    }
}
