//! A duty that makes no progress is reported within its period.
//!
//! Neither progress nor work that is due is taken from the node's record. Progress is a request that the object store
//! has accepted from the machine. A duty that a node does not list can never be overdue, so that is a stall too.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use node::replication::Duty;

use super::{Violation, ensure};

/// How long a node may take to notice that it leads, and to record what a request has returned.
const SLACK: Duration = Duration::from_secs(4);

/// A duty of a node, as the simulator finds it.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The node.
    pub node: u32,
    /// The group that it leads; 0 for a duty of the whole node.
    pub group: u32,
    /// The duty.
    pub duty: Duty,
    /// The incarnation of the node, its term, and how many requests for this duty the store has accepted. A change ends a stall.
    pub progress: (u64, u64, u64),
    /// The monotonic clock of the node.
    pub now: Duration,
    /// The period of the duty.
    pub period: Duration,
    /// Whether the node reports the duty as overdue.
    pub is_reported: bool,
}

/// The beginning of each stall so far, and the work that was due then.
#[derive(Debug)]
pub struct StallReporting<Work> {
    stalls: BTreeMap<(u32, u32, Duty), (Sample, Work)>,
}

impl<Work> Default for StallReporting<Work> {
    fn default() -> Self {
        let stalls = BTreeMap::new();
        Self { stalls }
    }
}

impl<Work: PartialEq + Debug> StallReporting<Work> {
    /// Takes all duties that can be judged now, each with its present work. Returns how many stalls are rightly reported.
    ///
    /// # Errors
    /// If work of a period ago `is_undone`, nothing has progressed since, and the duty is not reported.
    pub fn observe(
        &mut self,
        samples: Vec<(Sample, Work)>,
        is_undone: impl Fn(&Sample, &Work) -> bool,
    ) -> Result<u64, Violation> {
        let (mut before, mut reported) = (std::mem::take(&mut self.stalls), 0);
        for (seen, work) in samples {
            let Sample { node, group, duty, .. } = seen;
            let earlier = before.remove(&(node, group, duty));
            let is_over = |first: &Sample| seen.now > first.now + seen.period + SLACK;
            let stall = match earlier
                .filter(|(first, _)| (first.progress, first.period) == (seen.progress, seen.period))
            {
                // Spares the look at the store while nothing changes.
                Some((first, due)) if due == work && !is_over(&first) => (first, due),
                Some((first, due)) if is_undone(&seen, &due) => {
                    let stalled = seen.now.saturating_sub(first.now);
                    let because = format_args!(
                        "the {duty} of group {group} on n{node} has stalled at {due:?} for {stalled:?}, but is not overdue"
                    );
                    ensure(!is_over(&first) || seen.is_reported, "stall-reporting", because)?;
                    reported += u64::from(is_over(&first));
                    (first, due)
                }
                _ => (seen, work),
            };
            self.stalls.insert((node, group, duty), stall);
        }
        Ok(reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unreported_stall_with_due_work_is_a_violation() {
        // At the second sample: the second, the accepted requests, whether the work is undone and reported; whether that holds.
        for (second, requests, is_undone, is_reported, holds) in [
            (20, 0, true, false, false),
            (20, 0, true, true, true),
            (20, 0, false, false, true),
            (20, 1, true, false, true),
            (12, 0, true, false, true),
        ] {
            let sample = |second, requests| Sample {
                node: 1,
                group: 0,
                duty: Duty::Backup,
                progress: (1, 1, requests),
                now: Duration::from_secs(second),
                period: Duration::from_secs(10),
                is_reported,
            };
            let mut invariant = StallReporting::default();
            assert_eq!(invariant.observe(vec![(sample(0, 0), ())], |_, ()| true), Ok(0));
            let result = invariant.observe(vec![(sample(second, requests), ())], |_, ()| is_undone);
            assert_eq!(result.is_ok(), holds, "{second} {requests} {is_undone} {is_reported}");
        }
    }
}
