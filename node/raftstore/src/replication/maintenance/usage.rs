//! Journal usage, and the decisions that follow from it: how far logs are purged, and which segments are compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use storage::disk::Space;
use storage::journal::Journal;

use crate::replication::group::Group;

/// A segment is compacted if less than this part of it is live, in percent,
const LIVE_PERCENT: u64 = 50;

/// or less than this part while less than [`LOW_FREE_PERCENT`] of the disk is free, or if it dates from before the release of a replica:
/// that leaves the same small part of every segment dead, and nothing else would ever free it.
const LIVE_PERCENT_EAGER: u64 = 90;
const LOW_FREE_PERCENT: u64 = 30;

/// Copies share their segments with new log entries, which joining makes dead soon. Such segments are compacted below
/// this percentage once there are so many that their live bytes fill segments of their own, and then stay there.
const LIVE_PERCENT_JOINED: u64 = 80;
const JOINED_SEGMENTS_MIN: usize = 4;

/// The most bytes that one pass of compaction copies, unless a single segment has more. It frees nothing before it ends.
const PASS_BYTES_MAX: u64 = 1 << 30;

/// An upper bound of the bytes that each segment repeats for a group. Compaction cannot reclaim them.
const CHECKPOINT_BYTES: u64 = 256;

/// About what a log entry takes in the journal besides its body. That counts as live with the body: copying all short messages would cost
/// more than their headers do.
const ENTRY_BYTES: u64 = 100;

/// More than most entries take, so that headers alone do not bring a segment below [`LIVE_PERCENT_EAGER`].
const ENTRY_BYTES_MAX: u64 = 256;

/// While free space is low, headers count as dead once they take this part of it.
const HEADERS_PART: u64 = 4;

/// On a disk that is short of space, the last segment is sealed early once its dead bytes take such a part of the disk.
const ROLL_PART: u64 = 64;

/// A segment, and how much of it chunks refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentUsage {
    pub(super) id: u64,
    pub(super) bytes: u64,
    pub(super) live: u64,
    /// A lower bound of the log entries that hold the live bytes.
    entries: u64,
    pub(super) is_sealed: bool,
}

impl SegmentUsage {
    fn dead(&self) -> u64 {
        self.bytes.saturating_sub(self.live)
    }
}

/// The journal and its disk at one moment.
#[derive(Debug, Clone)]
pub(super) struct JournalUsage {
    /// Oldest first.
    pub(super) segments: Vec<SegmentUsage>,
    space: Option<Space>,
    /// Whether appends are rejected for lack of space.
    is_short: bool,
    groups: u64,
    /// The last segment that may hold bytes of a released replica.
    released: Option<u64>,
    /// Whether replicas are moving. More may be released, and the same segments would be compacted after each.
    has_moves: bool,
    /// The segments from which chunks were joined.
    pub(super) joined: BTreeSet<u64>,
}

impl JournalUsage {
    pub(super) fn measure(journal: &Journal, groups: &[Arc<Group>]) -> Self {
        let (mut live, mut entries) = (BTreeMap::<u64, u64>::new(), BTreeMap::<u64, u64>::new());
        for group in groups {
            for (segment, row) in group.machine.state().segments().live() {
                *live.entry(segment).or_default() += row.live;
                *entries.entry(segment).or_default() += row.entries;
            }
        }
        let segments = journal.segments().into_iter().map(|segment| SegmentUsage {
            id: segment.id,
            bytes: segment.bytes,
            live: live.get(&segment.id).copied().unwrap_or(0),
            entries: entries.get(&segment.id).copied().unwrap_or(0),
            is_sealed: segment.sealed,
        });
        Self {
            segments: segments.collect(),
            space: journal.space(),
            joined: BTreeSet::new(),
            is_short: journal.is_short_of_space(),
            groups: groups.len() as u64,
            released: groups
                .iter()
                .filter_map(|group| group.machine.release_mark.last_segment())
                .max(),
            has_moves: groups
                .iter()
                .any(|group| group.locality.is_moving.load(Ordering::Relaxed)),
        }
    }

    /// The oldest segment that logs may keep for `raft.keep_entries`, if there is a limit. Live bytes don't count: they take their space
    /// with or without the log.
    pub(super) fn first_kept(&self, keep_bytes: u64) -> Option<u64> {
        self.first_within(keep_bytes, SegmentUsage::dead)
    }

    /// The oldest segment that logs may keep for any reason, if there is a limit. The few entries of a quiet group may be as old as
    /// millions of a busy one, and keep all the segments in between.
    pub(super) fn first_held(&self, hold_bytes: u64) -> Option<u64> {
        let spare = match self.space {
            _ if self.is_short => 0,
            Some(space) => space.free / 4,
            None => u64::MAX,
        };
        let by_setting = self.first_within(hold_bytes, |segment| segment.bytes);
        by_setting.max(self.first_within(spare, SegmentUsage::dead))
    }

    /// The segment in which the sum of sizes, from the newest segment on, exceeds a limit.
    fn first_within(&self, limit: u64, size: fn(&SegmentUsage) -> u64) -> Option<u64> {
        let mut sum = 0;
        let exceeding = self.segments.iter().rev().find(|segment| {
            sum += size(segment);
            sum > limit
        });
        exceeding.map(|segment| segment.id)
    }

    /// The segments for the next pass of compaction: the emptiest ones whose live bytes fit on the disk. `is_available`: whether a segment
    /// would be freed once no chunk refers to it.
    pub(super) fn segments_to_compact(&self, is_available: impl Fn(u64) -> bool) -> BTreeSet<u64> {
        let is_low =
            |space: Space| u128::from(space.free) * 100 < u128::from(space.total) * u128::from(LOW_FREE_PERCENT);
        let is_low = self.is_short || self.space.is_some_and(is_low);
        let free = self.space.map_or(u64::MAX, |space| space.free);
        let headers = self.segments.iter().map(|segment| segment.entries).sum::<u64>() * ENTRY_BYTES;
        let entry_bytes_when_low = match self.is_short || headers >= free / HEADERS_PART {
            true => 0,
            false => ENTRY_BYTES_MAX,
        };
        let is_thinned = |segment: &&SegmentUsage| {
            let percent = (segment.live + segment.entries * ENTRY_BYTES_MAX) * 100 / segment.bytes.max(1);
            self.joined.contains(&segment.id) && percent < LIVE_PERCENT_JOINED && is_available(segment.id)
        };
        let are_many_thinned = self.segments.iter().filter(is_thinned).count() >= JOINED_SEGMENTS_MIN;
        let qualifies = |segment: &&SegmentUsage| {
            let payload = segment.bytes.saturating_sub(self.groups * CHECKPOINT_BYTES);
            let is_below =
                |percent, entry_bytes| (segment.live + segment.entries * entry_bytes) * 100 < payload * percent;
            let follows_release = Some(segment.id) <= self.released && !self.has_moves;
            let is_sparse = is_below(LIVE_PERCENT, ENTRY_BYTES)
                || are_many_thinned && is_thinned(segment)
                || follows_release && is_below(LIVE_PERCENT_EAGER, ENTRY_BYTES)
                || is_low && is_below(LIVE_PERCENT_EAGER, entry_bytes_when_low);
            segment.is_sealed && segment.live > 0 && is_sparse && is_available(segment.id)
        };
        let mut candidates: Vec<&SegmentUsage> = self.segments.iter().filter(qualifies).collect();
        candidates.sort_by_key(|segment| segment.live * 1000 / segment.bytes);
        let mut selected = BTreeSet::new();
        let mut copied = 0;
        for segment in candidates {
            let budget = if selected.is_empty() {
                free / 2
            } else {
                PASS_BYTES_MAX.min(free / 4)
            };
            if copied + segment.live <= budget {
                copied += segment.live;
                selected.insert(segment.id);
            }
        }
        selected
    }

    /// Whether the segment that is written to should be sealed now, so that it can be freed. No appends would fill it.
    pub(super) fn should_roll(&self) -> bool {
        let Some((space, last)) = self.space.zip(self.segments.last()) else {
            return false;
        };
        self.is_short && last.dead() > space.total / ROLL_PART + self.groups * CHECKPOINT_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Segments of 100 MiB, numbered from 1, with so many live MiB, on a disk of 10,000 MiB. The last one is not sealed.
    fn usage(live: &[u64], free: u64, is_short: bool) -> JournalUsage {
        let segment = |(id, mib): (u64, &u64)| SegmentUsage {
            id,
            bytes: 100 * MIB,
            live: mib * MIB,
            entries: 0,
            is_sealed: id < live.len() as u64,
        };
        JournalUsage {
            segments: (1..).zip(live).map(segment).collect(),
            space: Some(Space {
                free: free * MIB,
                total: 10_000 * MIB,
            }),
            is_short,
            groups: 4,
            released: None,
            has_moves: false,
            joined: BTreeSet::new(),
        }
    }

    #[test]
    fn only_dead_bytes_count_against_keep_bytes() {
        let first_kept = |live: &[u64]| usage(live, 5000, false).first_kept(150 * MIB);
        assert_eq!(first_kept(&[99, 99, 99, 99]), None);
        assert_eq!(first_kept(&[0, 0, 0, 0]), Some(3));
        assert_eq!(first_kept(&[0, 0, 99, 0]), Some(2));
    }

    #[test]
    fn less_free_space_holds_less_of_the_log() {
        let table = [
            // Live MiB, free MiB, short of space, `raft.hold_bytes` in MiB.
            (0, 5000, false, 1000, None),
            (99, 5000, false, 250, Some(2)),
            (0, 600, false, 1000, Some(3)),
            (99, 600, false, 1000, None),
            (99, 200, true, 1000, Some(4)),
        ];
        for (live, free, is_short, hold, expected) in table {
            let first_held = usage(&[live; 4], free, is_short).first_held(hold * MIB);
            assert_eq!(first_held, expected, "{live} {free} {is_short} {hold}");
        }
    }

    #[test]
    fn the_emptiest_segments_that_fit_are_compacted() {
        let table: [(&[u64], u64, &[u64]); 6] = [
            (&[0, 49, 50, 1, 1], 5000, &[2, 4]),
            (&[50, 89, 90, 1], 2999, &[1, 2]),
            (&[50, 89, 90, 1], 3000, &[]),
            // A quarter of the free space, or half of it for a single segment.
            (&[30, 10, 20, 1], 120, &[2, 3]),
            (&[60, 70, 1], 120, &[1]),
            (&[61, 1], 120, &[]),
        ];
        for (live, free, expected) in table {
            let selected = usage(live, free, false).segments_to_compact(|_| true);
            assert_eq!(Vec::from_iter(selected), expected, "{live:?} {free}");
        }
        let selected = usage(&[1, 1, 1], 5000, false).segments_to_compact(|segment| segment != 1);
        assert_eq!(selected, [2].into());
    }

    #[test]
    fn the_headers_of_live_entries_are_compacted_away_only_if_their_space_is_needed() {
        // MiB of messages of 50 bytes, and free MiB.
        for (live, free, is_compacted) in [
            (33, 5000, false),
            (17, 5000, false),
            (16, 5000, true),
            (22, 2000, false),
            (16, 2000, true),
            (33, 300, false),
            (33, 250, true),
        ] {
            let mut usage = usage(&[live, 0], free, false);
            usage.segments[0].entries = live * MIB / 50;
            let selected = usage.segments_to_compact(|_| true);
            assert_eq!(selected.contains(&1), is_compacted, "{live} {free}");
        }
    }

    #[test]
    fn segments_that_joining_has_thinned_are_compacted_together() {
        let table: [(&[u64], &[u64]); 2] = [(&[1, 2, 3, 6], &[]), (&[1, 2, 3, 4, 6], &[1, 2, 3, 4])];
        for (joined, expected) in table {
            let mut usage = usage(&[55, 60, 70, 79, 60, 80, 1], 5000, false);
            usage.joined.extend(joined);
            assert_eq!(Vec::from_iter(usage.segments_to_compact(|_| true)), expected);
        }
    }

    #[test]
    fn a_release_is_compacted_after_the_last_move_unless_space_is_low() {
        let table: [(bool, u64, &[u64]); 3] = [(false, 5000, &[1, 2]), (true, 5000, &[1]), (true, 2000, &[1, 2, 3])];
        for (has_moves, free, expected) in table {
            let usage = JournalUsage {
                released: Some(2),
                has_moves,
                ..usage(&[40, 80, 80, 1], free, false)
            };
            assert_eq!(Vec::from_iter(usage.segments_to_compact(|_| true)), expected);
        }
    }

    #[test]
    fn the_last_segment_is_sealed_early_only_if_that_frees_a_short_disk() {
        let should_roll = |live, is_short, total| {
            let mut usage = usage(&[live], 10, is_short);
            usage.space = Some(Space {
                free: 0,
                total: total * MIB,
            });
            usage.should_roll()
        };
        assert!(should_roll(0, true, 128));
        assert!(!should_roll(99, true, 128) && !should_roll(0, false, 128) && !should_roll(0, true, 10_000));
    }

    #[test]
    fn a_segment_of_little_more_than_its_checkpoint_is_not_compacted_again_and_again() {
        let mut usage = usage(&[0, 0], 5000, false);
        usage.groups = 256;
        usage.segments[0].bytes = 64 << 10;
        usage.segments[0].live = 20 << 10;
        assert!(usage.segments_to_compact(|_| true).is_empty());
    }
}
