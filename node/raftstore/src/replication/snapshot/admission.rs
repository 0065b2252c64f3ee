//! Admission of snapshot pieces: whether the disk has space for the next one.
//!
//! A follower that is out of space rejects entries with bodies, and so never applies the deletions behind them. Only a snapshot can free
//! its disk. So it may use a part of the reserve for a snapshot that is smaller than the state which it replaces.

/// The state of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskSpace {
    /// At least half of the reserve is free.
    Sufficient,
    /// Less is free.
    Low { free: u64 },
    /// The journal or the index takes nothing more.
    Full,
}

/// The sizes of a transfer, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TransferSize {
    /// Rows and runs that were received.
    pub(crate) received: u64,
    /// Runs that were offered, and are neither in the journal from before nor received.
    pub(crate) missing: u64,
    /// Bytes of the group's present state that the snapshot is not known to reuse.
    pub(crate) replaced: u64,
}

/// Whether a piece of `len` bytes is accepted.
pub(crate) fn admits(space: DiskSpace, size: TransferSize, len: u64) -> bool {
    match space {
        DiskSpace::Sufficient => true,
        DiskSpace::Low { free } => {
            let needed = size.missing.max(len);
            needed <= free / 2 && size.received + needed < size.replaced
        }
        DiskSpace::Full => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_low_admits_only_a_snapshot_that_fits_and_frees_space() {
        let low = DiskSpace::Low { free: 100 };
        let table = [
            (DiskSpace::Sufficient, (0, 900, 0), 10, true),
            (DiskSpace::Full, (0, 0, 900), 0, false),
            // The first piece, on a new replica and on one with bytes.
            (low, (0, 0, 0), 0, false),
            (low, (0, 0, 900), 0, true),
            (low, (0, 50, 900), 10, true),
            (low, (0, 51, 900), 10, false),
            (low, (0, 0, 900), 51, false),
            (low, (860, 40, 900), 10, false),
        ];
        for (space, (received, missing, replaced), len, expected) in table {
            let size = TransferSize {
                received,
                missing,
                replaced,
            };
            assert_eq!(admits(space, size, len), expected, "{space:?} {size:?} {len}");
        }
    }
}
