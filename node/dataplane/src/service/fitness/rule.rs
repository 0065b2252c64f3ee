//! The rule by which a leader hands its groups over to a fitter voter. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rt::Instant;
use node_model::ids::MemberId;
use serde::{Deserialize, Serialize};

/// Shorter syncs are never worth a change of leader.
const SLOW_SYNC_MS: u64 = 40;

/// How many times faster the syncs of a fitter node are.
const SYNC_RATIO: u64 = 4;

/// How long a peer must be fitter, in every comparison, before it takes over.
pub(super) const CONFIRM_AFTER: Duration = Duration::from_secs(8);

/// How long a node receives no groups after a peer was last fitter.
const HOLD: Duration = Duration::from_secs(30);

/// The longest time for which a node whose duties stall again and again receives no groups.
const SUSPENSION_MAX: Duration = Duration::from_secs(3600);

/// What a node measures of itself, and the response to [`Message::Fitness`](node_membership::peer::Message::Fitness).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fitness {
    pub(super) store_fails: bool,
    /// The median duration of its recent syncs. `None`: there were too few.
    pub(super) sync_ms: Option<u64>,
    /// Whether a duty that another leader could take over has missed a round, or the node is suspended for that.
    pub(super) is_late: bool,
    /// The period of such a duty that has exceeded it. Peers do not need it.
    #[serde(skip)]
    pub(super) stalled: Option<Duration>,
}

impl Fitness {
    /// Whether another node can be fitter.
    pub(super) fn is_suspect(self) -> bool {
        self.store_fails || self.stalled.is_some() || self.sync_ms >= Some(SLOW_SYNC_MS)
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
    /// Whether a peer can use the object store, while this node cannot.
    pub only_peer_has_store: bool,
}

/// Turns successive comparisons into a [`Verdict`] that ignores short faults and short recoveries.
#[derive(Default)]
pub(super) struct Hysteresis {
    fitter_since: BTreeMap<MemberId, Instant>,
    impaired_until: Option<Instant>,
    /// The end and the length of the last suspension: the time without groups after a duty had stalled for an unknown reason.
    suspension: Option<(Instant, Duration)>,
    /// Whether the last verdict had successors.
    is_handing_over: bool,
}

impl Hysteresis {
    pub(super) fn observe(&mut self, now: Instant, own: Fitness, peers: &BTreeMap<MemberId, Fitness>) -> Verdict {
        // Only a trial shows whether a peer can do what stalls here. If one is late too, the fault is probably shared.
        let is_shared = peers.values().any(|peer| peer.is_late && !peer.store_fails);
        let stalled = own.stalled.filter(|_| !is_shared && !own.store_fails);
        let is_fitter = |peer: &Fitness| peer.exceeds(own) || stalled.is_some() && !peer.store_fails;
        let fitter = peers.iter().filter(|(_, peer)| is_fitter(peer));
        let since = |peer| self.fitter_since.get(peer).copied().unwrap_or(now);
        self.fitter_since = fitter.map(|(peer, _)| (*peer, since(peer))).collect();
        let confirmed = self
            .fitter_since
            .iter()
            .filter(|(_, since)| **since + CONFIRM_AFTER <= now);
        let mut successors: BTreeSet<_> = confirmed.map(|(peer, _)| *peer).collect();
        if !successors.is_empty() {
            self.impaired_until = Some(now + HOLD);
            if let Some(period) = stalled {
                self.suspend(now, period);
            }
        }
        let only_peer_has_store = own.store_fails && successors.iter().any(|peer| !peers[peer].store_fails);
        // A failed probe keeps groups away, but moves none until work is late. Then all move, although that ends the lateness.
        if only_peer_has_store && !own.is_late && !self.is_handing_over {
            successors.clear();
        }
        self.is_handing_over = !successors.is_empty();
        Verdict {
            successors,
            is_impaired: self.impaired_until.is_some_and(|until| now < until) || self.is_suspended(now),
            only_peer_has_store,
        }
    }

    pub(super) fn is_suspended(&self, now: Instant) -> bool {
        self.suspension.is_some_and(|(until, _)| now < until)
    }

    /// Nothing but leading again shows that the fault is over, so each failed return doubles the time. It outlasts the period of
    /// the successor, which thus learns that the fault is shared if it stalls too.
    fn suspend(&mut self, now: Instant, period: Duration) {
        if self.is_suspended(now) {
            return;
        }
        let recent = self.suspension.filter(|(until, _)| now < *until + SUSPENSION_MAX);
        let doubled = recent.map(|(_, length)| (length * 2).min(SUSPENSION_MAX));
        let length = doubled.unwrap_or_default().max(period * 2);
        self.suspension = Some((now + length, length));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitness(store_fails: bool, sync_ms: impl Into<Option<u64>>) -> Fitness {
        let sync_ms = sync_ms.into();
        Fitness {
            store_fails,
            sync_ms,
            is_late: store_fails,
            stalled: None,
        }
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

    const PERIOD: Duration = Duration::from_secs(60);

    /// The verdict after the same comparison at these seconds.
    fn after(hysteresis: &mut Hysteresis, seconds: [u64; 2], own: Fitness, peers: &[Fitness]) -> Verdict {
        let peers = (2..).map(MemberId).zip(peers.iter().copied()).collect();
        let at = |second| Instant::from_nanos(0) + Duration::from_secs(second);
        hysteresis.observe(at(seconds[0]), own, &peers);
        hysteresis.observe(at(seconds[1]), own, &peers)
    }

    #[test]
    fn the_record_of_duties_decides_on_a_handover() {
        let (fit, lacks_store) = (fitness(false, 1), fitness(true, 1));
        let late = Fitness { is_late: true, ..fit };
        let stalled = Fitness {
            stalled: Some(PERIOD),
            ..late
        };
        let only_probe_fails = Fitness {
            is_late: false,
            ..lacks_store
        };
        // This node, its peers, the number of successors, and whether it is impaired.
        for (own, peers, expected) in [
            (late, [fit, fit], (0, false)),
            (stalled, [fit, fit], (2, true)),
            (stalled, [fit, lacks_store], (1, true)),
            (stalled, [fit, late], (0, false)),
            (stalled, [lacks_store, lacks_store], (0, false)),
            (lacks_store, [fit, late], (2, true)),
            (only_probe_fails, [fit, fit], (0, true)),
        ] {
            let verdict = after(&mut Hysteresis::default(), [0, 8], own, &peers);
            assert_eq!(
                (verdict.successors.len(), verdict.is_impaired),
                expected,
                "{own:?} {peers:?}"
            );
        }
    }

    #[test]
    fn each_stall_after_a_return_doubles_the_suspension() {
        let (mut hysteresis, fit) = (Hysteresis::default(), fitness(false, 1));
        let stalled = Fitness {
            stalled: Some(PERIOD),
            ..fit
        };
        for (begins, lasts) in [(0, 120), (200, 240), (600, 480), (10_000, 120)] {
            assert!(after(&mut hysteresis, [begins, begins + 8], stalled, &[fit]).is_impaired);
            let ends = begins + 8 + lasts;
            assert!(
                after(&mut hysteresis, [ends - 1; 2], fit, &[fit]).is_impaired,
                "{begins}"
            );
            assert!(!after(&mut hysteresis, [ends; 2], fit, &[fit]).is_impaired, "{begins}");
        }
    }
}
