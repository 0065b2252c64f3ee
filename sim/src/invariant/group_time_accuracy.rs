//! One wrong clock does not advance the time of a group, and so expires nothing. See "Clocks" in
//! `docs/operations/clusters.md`.

use super::{Violation, ensure};

/// Checks by how much the time of a group is ahead of the true time, against the largest error that each clock has had.
///
/// # Errors
/// If that exceeds the second largest error by more than `margin_ms`.
pub fn group_time_accuracy(
    group: u32,
    ahead_ms: u64,
    mut errors_ms: Vec<u64>,
    margin_ms: u64,
) -> Result<(), Violation> {
    errors_ms.sort_unstable();
    let second_ms = errors_ms.iter().rev().nth(1).copied().unwrap_or_default();
    let because =
        format_args!("group {group}: its time is {ahead_ms} ms ahead; the clocks were off by {errors_ms:?} ms");
    ensure(ahead_ms <= second_ms + margin_ms, "group-time-accuracy", because)
}
