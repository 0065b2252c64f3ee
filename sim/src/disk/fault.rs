//! Latency and faults of a disk.

use std::{ops::Range, time::Duration};

/// How long operations of a healthy disk take: a random time in these ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Reads.
    pub read: Range<Duration>,
    /// Writes, into the page cache.
    pub write: Range<Duration>,
    /// Creating, opening, listing, renaming, removing.
    pub name: Range<Duration>,
    /// Syncs of files and folders.
    pub sync: Range<Duration>,
    /// Added for every KiB read or written.
    pub per_kib: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        let micros = |range: Range<u64>| Duration::from_micros(range.start)..Duration::from_micros(range.end);
        Timing {
            read: micros(2..20),
            write: micros(5..20),
            name: micros(5..20),
            sync: micros(50..200),
            per_kib: Duration::from_nanos(500),
        }
    }
}

impl Timing {
    /// No latency: for tests outside of a simulation, where nothing can sleep.
    pub fn none() -> Timing {
        let none = Duration::ZERO..Duration::ZERO;
        Timing {
            read: none.clone(),
            write: none.clone(),
            name: none.clone(),
            sync: none,
            per_kib: Duration::ZERO,
        }
    }
}

/// A slow disk.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Slow {
    /// Added to every operation.
    pub by: Duration,
    /// How likely an operation stalls, 0 to 1.
    pub stall_chance: f64,
    /// How much longer it then takes.
    pub stall: Duration,
}

/// Which syncs fail, of files and of folders.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum FailSync {
    /// None.
    #[default]
    Never,
    /// The next one.
    Once,
    /// Each with this chance, 0 to 1.
    Chance(f64),
    /// All.
    ForGood,
}

/// A write that lands where other data was. Reads show it only after a power loss, as the page cache has the right
/// data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MisdirectedWrite {
    /// The folder whose files it may hit.
    pub folder: String,
    /// Whether it also lands where it should.
    pub twice: bool,
}

/// The faults of a disk. The default is a healthy one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// How slow it is.
    pub slow: Slow,
    /// Which syncs fail. A failed sync writes back a part of its data or nothing, and a later successful one doesn't
    /// cover the rest, whether or not reads still show it. Changes of names are covered by a later sync of their
    /// folder.
    pub fail_sync: FailSync,
    /// How likely a write fails, 0 to 1, after a part of it took effect.
    pub fail_write_chance: f64,
    /// How likely a read fails, 0 to 1.
    pub fail_read_chance: f64,
    /// These of the next reads, counted from 0, fail as on a bad sector.
    pub failing_reads: Range<u32>,
    /// How likely a read of written data returns it with one bit flipped, 0 to 1. The stored data stays intact.
    pub flip_chance: f64,
    /// The next read of written data returns it with one bit flipped.
    pub flip_next: bool,
    /// Syncs report success without making anything durable. The first honest one makes up for them.
    pub lying_sync: bool,
    /// One write of the next sync of a file in some folder is misdirected.
    pub astray: Option<MisdirectedWrite>,
    /// The disk hangs in the middle of an operation, after so many others: so that a machine can lose power at each of
    /// them.
    pub hang_after: Option<u32>,
    /// The most operations a second; others queue.
    pub per_second: Option<u32>,
    /// Every operation fails.
    pub gone: bool,
}
