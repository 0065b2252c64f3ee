//! Free space of the disk, and what may still be written.
//!
//! The last bytes of a disk are reserved for operations that free space: deletes, trims, the index, and segments that are
//! rewritten. With less free space than parts of [the reserve](super::Journal::reserve_space), more operations stop:
//!
//! | free | what stops |
//! |---|---|
//! | less than twice the reserve | optional copies |
//! | less than the reserve | new appends, and preallocation of segments |
//! | less than half of it | replicated appends: a leader with the same free space has stopped accepting them before |
//! | less than an eighth of it | flushes of the index: one that fails would end the node |
//!
//! The commit loop reads the free space as it writes, and [`super::Journal::refresh_space`] does. In between, written bytes are
//! subtracted.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::disk::Space;

/// The free space is read again after so many written bytes.
const CHECK_EVERY: u64 = 16 << 20;
/// The reserve is at most this part of the disk, so that a small disk can be used.
const RESERVE_PART: u64 = 8;

const UNKNOWN: u64 = u64::MAX;

/// The known free space, in bytes.
pub(super) struct FreeSpace {
    reserve: AtomicU64,
    /// As the disk reported it.
    reported: AtomicU64,
    total: AtomicU64,
    /// `reported` less what was queued since.
    free: AtomicU64,
    /// Whether the current segment isn't preallocated, so that its writes take space.
    grows: AtomicBool,
    written: AtomicU64,
    /// How often the free space was read.
    checks: AtomicU64,
    /// The commit loop waits for space.
    exhausted: AtomicBool,
    /// An append met a shortage since [`FreeSpace::take_refusal`].
    has_refused: AtomicBool,
}

impl FreeSpace {
    pub(super) fn new() -> FreeSpace {
        FreeSpace {
            reserve: AtomicU64::new(0),
            reported: AtomicU64::new(UNKNOWN),
            total: AtomicU64::new(UNKNOWN),
            free: AtomicU64::new(UNKNOWN),
            grows: AtomicBool::new(false),
            written: AtomicU64::new(0),
            checks: AtomicU64::new(0),
            exhausted: AtomicBool::new(false),
            has_refused: AtomicBool::new(false),
        }
    }

    fn reserve(&self) -> u64 {
        self.reserve.load(Relaxed).min(self.total.load(Relaxed) / RESERVE_PART)
    }

    pub(super) fn set_reserve(&self, reserve: u64) {
        self.reserve.store(reserve, Relaxed);
    }

    /// Stores what the disk has reported while `queued` bytes waited to be written.
    pub(super) fn update(&self, space: Option<Space>, queued: u64) {
        if let Some(Space { free, total }) = space {
            let queued = if self.grows() { queued } else { 0 };
            self.total.store(total, Relaxed);
            self.reported.store(free, Relaxed);
            self.free.store(free.saturating_sub(queued), Relaxed);
        }
        self.written.store(0, Relaxed);
        self.checks.fetch_add(1, Relaxed);
    }

    /// Subtracts bytes that were queued.
    pub(super) fn count_queued(&self, bytes: u64) {
        if self.grows() {
            let less = |free: u64| (free != UNKNOWN).then(|| free.saturating_sub(bytes));
            // Fails if the free space is unknown, which it remains.
            let _before = self.free.try_update(Relaxed, Relaxed, less);
        }
    }

    /// Counts written bytes. Returns whether the free space should be read again.
    pub(super) fn wrote(&self, bytes: u64) -> bool {
        self.written.fetch_add(bytes, Relaxed) + bytes >= CHECK_EVERY || self.is_short()
    }

    pub(super) fn set_grows(&self, grows: bool) {
        self.grows.store(grows, Relaxed);
    }

    pub(super) fn grows(&self) -> bool {
        self.grows.load(Relaxed)
    }

    /// Whether so many bytes may be preallocated: the reserve must remain, and as many bytes again.
    pub(super) fn can_preallocate(&self, bytes: u64) -> bool {
        let remaining = self.free.load(Relaxed).checked_sub(bytes);
        remaining.is_some_and(|remaining| remaining >= self.reserve().max(bytes))
    }

    /// Whether less than `1 / part` of the reserve is free.
    fn is_below(&self, part: u64) -> bool {
        self.free.load(Relaxed) < self.reserve() / part
    }

    pub(super) fn is_short(&self) -> bool {
        // A quota does not show in the free space.
        self.is_exhausted() || self.is_below(1)
    }

    pub(super) fn has_spare(&self) -> bool {
        !self.is_exhausted() && self.free.load(Relaxed) / 2 >= self.reserve()
    }

    pub(super) fn refuses_append(&self) -> bool {
        let is_short = self.is_short();
        if is_short {
            self.has_refused.store(true, Relaxed);
        }
        is_short
    }

    pub(super) fn take_refusal(&self) -> bool {
        self.has_refused.swap(false, Relaxed)
    }

    pub(super) fn is_out(&self) -> bool {
        self.is_exhausted() || self.is_below(2)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_exhausted() || self.is_below(8)
    }

    pub(super) fn checks(&self) -> u64 {
        self.checks.load(Relaxed)
    }

    pub(super) fn set_exhausted(&self, exhausted: bool) {
        self.exhausted.store(exhausted, Relaxed);
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.exhausted.load(Relaxed)
    }

    /// What the disk reported last.
    pub(super) fn reported(&self) -> Option<Space> {
        let (free, total) = (self.reported.load(Relaxed), self.total.load(Relaxed));
        (free != UNKNOWN).then_some(Space { free, total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with_space(reserve: u64, free: u64, total: u64) -> FreeSpace {
        let free_space = FreeSpace::new();
        free_space.set_reserve(reserve);
        free_space.update(Some(Space { free, total }), 0);
        free_space
    }

    #[test]
    fn less_free_space_stops_more_operations() {
        let steps = |free| {
            let free_space = with_space(256 * MIB, free * MIB, 100 << 30);
            (free_space.is_short(), free_space.is_out(), free_space.is_full())
        };
        assert_eq!(steps(256), (false, false, false));
        assert_eq!(steps(255), (true, false, false));
        assert_eq!(steps(127), (true, true, false));
        assert_eq!(steps(31), (true, true, true));
    }

    #[test]
    fn a_refusal_is_reported_once_although_the_shortage_has_ended() {
        let (free, total) = (300 * MIB, 100 << 30);
        let free_space = with_space(256 * MIB, 255 * MIB, total);
        assert!(!free_space.take_refusal() && free_space.refuses_append());
        free_space.update(Some(Space { free, total }), 0);
        assert!(!free_space.refuses_append());
        assert!(free_space.take_refusal() && !free_space.take_refusal());
    }

    #[test]
    fn a_small_disk_reserves_an_eighth_and_an_unknown_one_nothing() {
        assert!(!with_space(256 * MIB, 26 * MIB, 200 * MIB).is_short());
        assert!(with_space(256 * MIB, 24 * MIB, 200 * MIB).is_short());
        assert!(
            !with_space(0, 0, 200 * MIB).is_short(),
            "a reserve of 0 refuses nothing"
        );
        let unknown = FreeSpace::new();
        unknown.set_reserve(256 * MIB);
        unknown.update(None, 0);
        unknown.set_grows(true);
        unknown.count_queued(1 << 60);
        assert!(!unknown.is_short() && unknown.can_preallocate(1 << 60) && unknown.reported().is_none());
    }

    #[test]
    fn queued_bytes_count_until_the_free_space_is_read_again() {
        let free_space = with_space(100 * MIB, 110 * MIB, 100 << 30);
        free_space.count_queued(50 * MIB);
        assert!(!free_space.is_short(), "the segment is preallocated");
        free_space.set_grows(true);
        free_space.count_queued(11 * MIB);
        assert!(free_space.is_short());
        assert!(free_space.wrote(1), "with little space it is read after each write");
        free_space.update(
            Some(Space {
                free: 105 * MIB,
                total: 100 << 30,
            }),
            4 * MIB,
        );
        assert!(!free_space.is_short() && !free_space.wrote(1));
        assert!(free_space.wrote(16 * MIB));
    }
}
