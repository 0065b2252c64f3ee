//! The rule that derives the cluster's time from the clocks of its voters. Pure.
//!
//! | the clocks | the cluster's time |
//! |---|---|
//! | a majority agrees | the latest time that a majority has reached |
//! | otherwise, if one continues the cluster's previous time | that clock |
//! | otherwise | the slowest clock, because a time that is too late deletes data at once |

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::MemberId;

/// Clocks that differ by more disagree. The alert `HoldfastClockWrong` has the same threshold.
const TOLERANCE_MS: u64 = 5000;

/// What the clocks of some nodes show at one moment, in Unix milliseconds.
pub(super) type Readings = BTreeMap<MemberId, u64>;

/// The time of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterTime {
    /// In Unix milliseconds.
    pub ms: u64,
    /// Whether a majority of the voters agrees on it.
    pub is_agreed: bool,
}

/// The result of a comparison of clocks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClockComparison {
    pub time: ClusterTime,
    /// The clocks of this node and of the peers that responded.
    pub readings: Readings,
}

impl ClockComparison {
    /// By how many milliseconds the clock of a node is ahead of the cluster's time; negative if it is behind.
    #[must_use]
    pub fn ahead_ms(&self, node: MemberId) -> Option<i64> {
        let ahead_ms = i128::from(*self.readings.get(&node)?) - i128::from(self.time.ms);
        Some(ahead_ms.clamp(-i128::from(i64::MAX), i64::MAX.into()) as i64)
    }

    /// The same, if that is beyond the tolerance.
    #[must_use]
    pub fn error_ms(&self, node: MemberId) -> Option<i64> {
        self.ahead_ms(node).filter(|ms| ms.unsigned_abs() > TOLERANCE_MS)
    }

    /// Whether a majority contradicts the clock of a node.
    pub(super) fn contradicts(&self, node: MemberId) -> bool {
        self.time.is_agreed && self.error_ms(node).is_some()
    }

    /// The time that a node uses: that of its own clock, unless that is wrong.
    pub(super) fn time_of(&self, node: MemberId) -> u64 {
        let own = self.readings.get(&node).filter(|_| self.error_ms(node).is_none());
        own.copied().unwrap_or(self.time.ms)
    }
}

/// What the clock of a peer shows now, if it showed `theirs_ms` at some moment of the last `elapsed_ms`. Of the
/// possible values it is the nearest to this node's, so that a slow response is no difference.
pub(super) fn reading(theirs_ms: u64, elapsed_ms: u64, own_ms: u64) -> u64 {
    own_ms.clamp(theirs_ms, theirs_ms.saturating_add(elapsed_ms))
}

/// Whether the readings include a majority of the voters.
pub(super) fn has_majority(readings: &Readings, voters: &BTreeSet<MemberId>) -> bool {
    voters.iter().filter(|voter| readings.contains_key(voter)).count() > voters.len() / 2
}

/// The cluster's time. `previous` is the last result, advanced by the monotonic clock. `None`: no voter has a reading.
pub(super) fn cluster_time(
    readings: &Readings,
    voters: &BTreeSet<MemberId>,
    previous: Option<ClusterTime>,
) -> Option<ClusterTime> {
    let agree = |one: u64, other: u64| one.abs_diff(other) <= TOLERANCE_MS;
    let shown: Vec<u64> = voters.iter().filter_map(|it| readings.get(it).copied()).collect();
    if has_majority(readings, voters) {
        // Voters that are down keep their vote for the agreed time, or one failure would leave a wrong clock
        // uncontradicted. They are a minority, so the result lies between clocks that were read.
        let mut all = shown.clone();
        if let Some(agreed) = previous.filter(|time| time.is_agreed) {
            all.resize(voters.len(), agreed.ms);
        }
        all.sort_unstable_by(|one, other| other.cmp(one));
        let ms = all[voters.len() / 2];
        if all.iter().filter(|it| agree(**it, ms)).count() > voters.len() / 2 {
            return Some(ClusterTime { ms, is_agreed: true });
        }
    }
    let continuing = shown
        .iter()
        .filter(|it| previous.is_some_and(|time| agree(**it, time.ms)));
    let ms = *continuing.min().or(shown.iter().min())?;
    Some(ClusterTime { ms, is_agreed: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: u64, is_agreed: bool) -> ClusterTime {
        let ms = seconds * 1000;
        ClusterTime { ms, is_agreed }
    }

    /// Compares the clocks of the first nodes, in seconds.
    fn compare(voters: u64, seconds: &[u64], previous: Option<ClusterTime>) -> Option<ClockComparison> {
        let readings = (1..).map(MemberId).zip(seconds.iter().map(|it| it * 1000)).collect();
        let time = cluster_time(&readings, &(1..=voters).map(MemberId).collect(), previous)?;
        Some(ClockComparison { time, readings })
    }

    #[test]
    fn a_majority_decides_and_otherwise_the_previous_time_or_the_slowest_clock() {
        let (agreed, disputed) = (Some(time(100, true)), Some(time(100, false)));
        // The number of voters, the clocks, the previous time, the result, and the nodes that are contradicted.
        for (voters, seconds, previous, expected, contradicted) in [
            (1, &[900][..], agreed, time(900, true), &[][..]),
            (3, &[100, 900, 101], None, time(101, true), &[2]),
            (3, &[0, 100, 101], None, time(100, true), &[1]),
            (3, &[95, 100, 105], None, time(100, true), &[]),
            (5, &[900, 900, 100, 100, 100], None, time(100, true), &[1, 2]),
            // All clocks, or most, have been set.
            (3, &[900, 900], agreed, time(900, true), &[]),
            (3, &[900, 900, 100], agreed, time(900, true), &[3]),
            // A voter is down.
            (3, &[900, 100], agreed, time(100, true), &[1]),
            (3, &[0, 100], agreed, time(100, true), &[1]),
            (3, &[900, 100], disputed, time(100, false), &[]),
            (3, &[900, 100], None, time(100, false), &[]),
            (5, &[900, 900, 100], None, time(100, false), &[]),
            (5, &[900, 900], agreed, time(900, false), &[]),
            // No majority agrees.
            (2, &[900, 100], None, time(100, false), &[]),
            (2, &[0, 100], agreed, time(100, false), &[]),
            (3, &[900, 500, 100], None, time(100, false), &[]),
            (3, &[900, 0, 100], disputed, time(100, false), &[]),
            (4, &[900, 900, 100, 100], None, time(100, false), &[]),
            // Other nodes are judged, but have no say.
            (1, &[100, 900, 900], None, time(100, true), &[2, 3]),
        ] {
            let result = compare(voters, seconds, previous).unwrap();
            let wrong: Vec<u64> = (1..=5).filter(|it| result.contradicts(MemberId(*it))).collect();
            assert_eq!((result.time, &wrong[..]), (expected, contradicted), "{seconds:?}");
        }
        assert_eq!(compare(0, &[100], agreed), None);
    }

    #[test]
    fn a_node_uses_its_own_clock_within_the_tolerance() {
        let result = compare(3, &[100, 105, 111], None).unwrap();
        let times = [1, 2, 3].map(|node| result.time_of(MemberId(node)));
        assert_eq!(times, [100_000, 105_000, 105_000]);
    }

    #[test]
    fn a_slow_response_is_no_difference_of_clocks() {
        let readings = [100, 5000, 9500, 40].map(|theirs_ms| reading(theirs_ms, 8900, 9000));
        assert_eq!(readings, [9000, 9000, 9500, 8940]);
        assert_eq!(reading(u64::MAX, 1, 0), u64::MAX);
    }
}
