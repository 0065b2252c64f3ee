//! Digests of a group's state after some entries.
//!
//! Replicas apply at different speeds. So each remembers the digest after every 256th entry, by which busy groups are compared, and those
//! after its last batches, for quiet groups.

use std::collections::VecDeque;

use net::rt::Quantum;
use serde::{Deserialize, Serialize};

/// Every replica remembers the digest after each entry whose index is a multiple of this.
const CHECKPOINT_INTERVAL: Quantum = Quantum::new(4..=256);

/// How many of these digests are remembered.
const CHECKPOINTS: Quantum = Quantum::new(4..=64);

/// How many digests are remembered of the last batches applied.
const LATEST: Quantum = Quantum::new(4..=512);

/// How many of those are sent to another node.
const LATEST_SENT: usize = 32;

/// The digest of a group's state after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestPoint {
    pub(super) index: u64,
    pub(super) digest: u64,
}

/// An entry after which two nodes have different states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Difference {
    pub(crate) index: u64,
    /// The digest of the node that requested the comparison.
    pub(crate) requester: u64,
    /// The digest of the node that answered.
    pub(crate) responder: u64,
}

/// The result of comparing the digests of two replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct DigestMatch {
    /// The last entry after which both have the same digest.
    pub(crate) same: Option<u64>,
    /// The first entry after which they differ.
    pub(crate) differs: Option<Difference>,
}

/// Digests after some entries, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    checkpoints: VecDeque<DigestPoint>,
    latest: VecDeque<DigestPoint>,
}

impl Digests {
    /// Whether every replica remembers the digest after this entry. A batch must end there.
    pub(crate) fn is_checkpoint(index: u64) -> bool {
        index.is_multiple_of(CHECKPOINT_INTERVAL.get_u64())
    }

    pub(super) fn add(&mut self, point: DigestPoint) {
        let (points, max) = if Self::is_checkpoint(point.index) {
            (&mut self.checkpoints, CHECKPOINTS.get())
        } else {
            (&mut self.latest, LATEST.get())
        };
        // `compare` searches them by index.
        debug_assert!(
            points.back().is_none_or(|last| last.index <= point.index),
            "the digest of entry {} is out of order",
            point.index
        );
        if points.len() == max {
            points.pop_front();
        }
        points.push_back(point);
    }

    /// The digests that another node is sent.
    pub(crate) fn to_send(&self) -> Vec<DigestPoint> {
        let latest = self.latest.iter().rev().take(LATEST_SENT);
        self.checkpoints.iter().chain(latest).copied().collect()
    }

    /// Compares these digests with those of another node.
    pub(crate) fn compare(&self, theirs: &[DigestPoint]) -> DigestMatch {
        let mut comparison = DigestMatch::default();
        for point in theirs {
            let find = |points: &VecDeque<DigestPoint>| {
                let at = points.binary_search_by_key(&point.index, |point| point.index);
                at.ok().and_then(|at| points.get(at)).copied()
            };
            let Some(ours) = find(&self.checkpoints).or_else(|| find(&self.latest)) else {
                continue;
            };
            if point.digest == ours.digest {
                comparison.same = comparison.same.max(Some(ours.index));
            } else if comparison.differs.is_none_or(|first| ours.index < first.index) {
                comparison.differs = Some(Difference {
                    index: ours.index,
                    requester: point.digest,
                    responder: ours.digest,
                });
            }
        }
        comparison
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(points: impl IntoIterator<Item = (u64, u64)>) -> Digests {
        let mut digests = Digests::default();
        for (index, digest) in points {
            digests.add(DigestPoint { index, digest });
        }
        digests
    }

    #[test]
    fn replicas_are_compared_at_entries_that_both_remember() {
        let fast = digests([(255, 1), (256, 2), (300, 3), (512, 4), (520, 5)]);
        let slow = digests([(250, 0), (256, 2), (300, 9)]);
        let compared = fast.compare(&slow.to_send());
        let differs = Some(Difference {
            index: 300,
            requester: 9,
            responder: 3,
        });
        assert_eq!((compared.same, compared.differs), (Some(256), differs));
        assert_eq!(fast.compare(&digests([(257, 7)]).to_send()), DigestMatch::default());
    }

    #[test]
    fn a_busy_replica_remembers_old_checkpoints_and_a_bounded_number_of_digests() {
        let busy = digests((1..=CHECKPOINT_INTERVAL.get_u64() * 100).map(|index| (index, index)));
        assert_eq!(
            busy.checkpoints.len() + busy.latest.len(),
            CHECKPOINTS.get() + LATEST.get()
        );
        assert_eq!(busy.to_send().len(), CHECKPOINTS.get() + LATEST_SENT);
        let behind = digests([(CHECKPOINT_INTERVAL.get_u64() * 40, 7)]);
        let differs = busy.compare(&behind.to_send()).differs;
        assert_eq!(
            differs.map(|difference| difference.index),
            Some(CHECKPOINT_INTERVAL.get_u64() * 40)
        );
    }
}
