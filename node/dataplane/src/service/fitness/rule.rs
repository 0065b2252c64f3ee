//! The rule by which a leader hands its groups over to a fitter voter. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rt::Instant;
use serde::{Deserialize, Serialize};

use crate::ids::MemberId;

/// Shorter syncs are never worth a change of leader.
const SLOW_SYNC_MS: u64 = 40;

/// How many times faster the syncs of a fitter node are.
const SYNC_RATIO: u64 = 4;

/// How long a peer must be fitter, in every comparison, before it takes over.
pub(super) const CONFIRM_AFTER: Duration = Duration::from_secs(8);

/// How long a node receives no groups after a peer was last fitter.
const HOLD: Duration = Duration::from_secs(30);

/// What a node measures of itself, and the response to [`Message::Fitness`](crate::peer::Message::Fitness).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fitness {
    pub(super) store_fails: bool,
    /// The median duration of its recent syncs. `None`: there were too few.
    pub(super) sync_ms: Option<u64>,
}

impl Fitness {
    /// Whether another node can be fitter.
    pub(super) fn is_suspect(self) -> bool {
        self.store_fails || self.sync_ms >= Some(SLOW_SYNC_MS)
    }

    /// A strict partial order, so no group is passed in a circle. The store comes first: without it, appends fail.
    fn exceeds(self, other: Self) -> bool {
        if self.store_fails != other.store_fails {
            return other.store_fails;
        }
        let syncs = self.sync_ms.zip(other.sync_ms);
        syncs.is_some_and(|(fast, slow)| slow >= SLOW_SYNC_MS.max(fast.saturating_mul(SYNC_RATIO)))
    }
}

/// The consequence of the comparisons so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The peers that should lead this node's groups.
    pub successors: BTreeSet<MemberId>,
    /// Whether this node should receive no groups.
    pub is_impaired: bool,
}

/// Turns successive comparisons into a [`Verdict`] that ignores short faults and short recoveries.
#[derive(Default)]
pub(super) struct Hysteresis {
    fitter_since: BTreeMap<MemberId, Instant>,
    impaired_until: Option<Instant>,
}

impl Hysteresis {
    pub(super) fn observe(&mut self, now: Instant, own: Fitness, peers: &BTreeMap<MemberId, Fitness>) -> Verdict {
        let fitter = peers.iter().filter(|(_, peer)| peer.exceeds(own));
        let since = |peer| self.fitter_since.get(peer).copied().unwrap_or(now);
        self.fitter_since = fitter.map(|(peer, _)| (*peer, since(peer))).collect();
        let confirmed = self
            .fitter_since
            .iter()
            .filter(|(_, since)| **since + CONFIRM_AFTER <= now);
        let successors: BTreeSet<_> = confirmed.map(|(peer, _)| *peer).collect();
        if !successors.is_empty() {
            self.impaired_until = Some(now + HOLD);
        }
        Verdict {
            successors,
            is_impaired: self.impaired_until.is_some_and(|until| now < until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitness(store_fails: bool, sync_ms: impl Into<Option<u64>>) -> Fitness {
        let sync_ms = sync_ms.into();
        Fitness { store_fails, sync_ms }
    }

    #[test]
    fn only_a_large_measured_difference_makes_a_node_fitter() {
        for (peer, own, is_fitter) in [
            (fitness(false, 5), fitness(false, 200), true),
            (fitness(true, 5), fitness(true, 200), true),
            (fitness(false, 200), fitness(true, 1), true),
            (fitness(false, None), fitness(true, None), true),
            (fitness(true, 1), fitness(true, 1), false),
            (fitness(false, 60), fitness(false, 200), false),
            (fitness(false, 0), fitness(false, 39), false),
            (fitness(false, None), fitness(false, 200), false),
        ] {
            assert_eq!(peer.exceeds(own), is_fitter, "{peer:?} and {own:?}");
            assert!(!own.exceeds(peer) && (own.is_suspect() || !is_fitter));
        }
    }

    #[test]
    fn a_short_fault_moves_nothing_and_a_short_recovery_returns_nothing() {
        let (mut hysteresis, start) = (Hysteresis::default(), Instant::now());
        let peers = [(MemberId(2), fitness(false, 1)), (MemberId(3), fitness(true, 1))].into();
        for (second, store_fails, hands_over, is_impaired) in [
            (0, true, false, false),
            (6, true, false, false),
            (8, false, false, false),
            (10, true, false, false),
            (18, true, true, true),
            (20, false, false, true),
            (47, false, false, true),
            (48, false, false, false),
        ] {
            let verdict = hysteresis.observe(start + Duration::from_secs(second), fitness(store_fails, 1), &peers);
            let successors = BTreeSet::from_iter(hands_over.then_some(MemberId(2)));
            assert_eq!(
                (verdict.successors, verdict.is_impaired),
                (successors, is_impaired),
                "{second}"
            );
        }
    }
}
