//! Journal compaction frees segments that are mostly dead, and does not copy those that are almost entirely live. The
//! thresholds are those of `docs/internals/disk-space.md`.

use super::{Violation, ensure};

/// The name of the property.
pub const NAME: &str = "compaction-thresholds";

/// The lowest and the highest threshold, in percent of live bytes.
const SPARSE_PERCENT: u64 = 50;
const DENSE_PERCENT: u64 = 90;

/// The header of a live entry counts as live.
const ENTRY_BYTES: u64 = 100;

/// Every segment begins with a checkpoint of each group, which is not reclaimable.
const CHECKPOINT_BYTES: u64 = 256;

/// Whether a sealed segment of this size must be freed, given the lengths of its live chunks.
pub(crate) fn is_sparse(bytes: u64, groups: u32, chunks: &[u64]) -> bool {
    let live: u64 = chunks.iter().map(|len| len + ENTRY_BYTES).sum();
    live * 100 < bytes.saturating_sub(u64::from(groups) * CHECKPOINT_BYTES) * SPARSE_PERCENT
}

/// Checks how many bytes were copied out of a segment of this size.
pub(crate) fn check_copied(node: u32, segment: u64, bytes: u64, copied: u64) -> Result<(), Violation> {
    let because = format_args!("n{node} compacted segment {segment}, although {copied} of its {bytes} bytes were live");
    ensure(copied * 100 <= bytes * DENSE_PERCENT, NAME, because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_and_checkpoints_do_not_make_a_segment_sparse() {
        assert!(is_sparse(10_000, 1, &[4000]));
        assert!(!is_sparse(10_000, 1, &[400; 10]));
        assert!(!is_sparse(10_000, 8, &[4000]));
    }

    #[test]
    fn a_dense_segment_must_not_be_copied() {
        assert!(check_copied(1, 7, 1000, 900).is_ok());
        assert!(check_copied(1, 7, 1000, 901).is_err());
    }
}
