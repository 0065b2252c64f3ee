//! Pacing of the events of one response: changes are batched by load, not by the clock.
//!
//! Each event has a cost, expressed as the time that it must last. A response pauses only when its events have cost
//! more than the time that has passed, and whatever changes meanwhile shares its next event. This is a token bucket in
//! the form of GCRA.

use std::time::Duration;

use net::rt::Instant;

/// The least cost of an event. It protects a client from streams with thousands of appends per second.
const EVENT_COST_MIN: Duration = Duration::from_millis(1);

/// An id holds the positions in all streams, however little has changed. This limits ids to about 64 KiB per second.
const ID_BYTE_COST: Duration = Duration::from_micros(15);

/// The cost of an event on a busy node, as a multiple of the time that its task had to queue.
const QUEUEING_FACTOR: u32 = 4;

/// The cost that a response may incur at once.
const BURST: Duration = Duration::from_millis(10);

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// What an event has taken.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventCost {
    /// The length of its id; 0 without one.
    pub(super) id_bytes: usize,
    /// The time that its task then waited for a thread. Unlike a rate of events, it reflects the size of the machine
    /// and all other load.
    pub(super) queued: Duration,
}

impl EventCost {
    fn duration(self) -> Duration {
        let id = ID_BYTE_COST.saturating_mul(u32::try_from(self.id_bytes).unwrap_or(u32::MAX));
        let queueing = self.queued.saturating_mul(QUEUEING_FACTOR);
        EVENT_COST_MIN.max(id).max(queueing)
    }
}

/// Decides when the next event may be built.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The time at which all earlier events have lasted as long as they cost.
    paid_at: Instant,
}

impl Pacer {
    /// Charges an event that was built at `built`.
    pub(super) fn charge(&mut self, built: Instant, cost: EventCost) {
        let paid_at = self.paid_at.max(built) + cost.duration();
        self.paid_at = paid_at.min(built + BURST + PAUSE_MAX);
    }

    /// The earliest time of the next event.
    pub(super) fn not_before(&self) -> Instant {
        self.paid_at - BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The number of events in ten seconds of changes at this interval, and the longest delay of a change.
    fn pace(interval: Duration, id_bytes: usize, queued: Duration) -> (u32, Duration) {
        let start = Instant::default() + Duration::from_secs(1);
        let (mut pacer, mut changed) = (Pacer::default(), start);
        let (mut events, mut delay_max) = (0, Duration::ZERO);
        while changed < start + Duration::from_secs(10) {
            let built = changed.max(pacer.not_before());
            pacer.charge(built, EventCost { id_bytes, queued });
            events += 1;
            delay_max = delay_max.max(built - changed);
            while changed <= built {
                changed += interval;
            }
        }
        (events, delay_max)
    }

    #[test]
    fn changes_below_the_budget_are_never_delayed() {
        assert_eq!(pace(25 * MS, 0, Duration::ZERO), (400, Duration::ZERO));
        assert_eq!(pace(2 * MS, 0, MS / 4), (5000, Duration::ZERO));
        assert_eq!(pace(5 * MS, 140, MS), (2000, Duration::ZERO), "the id of ten streams");
    }

    #[test]
    fn a_hot_stream_gets_about_an_event_per_millisecond() {
        let (events, delay_max) = pace(MS / 10, 0, Duration::ZERO);
        assert!(
            (10_000..10_020).contains(&events) && delay_max <= MS,
            "{events} {delay_max:?}"
        );
    }

    #[test]
    fn large_ids_and_a_busy_node_cause_the_longest_pause_and_no_longer_one() {
        for (id_bytes, queued) in [(4000, Duration::ZERO), (0, 20 * MS), (usize::MAX, Duration::MAX)] {
            let (events, delay_max) = pace(MS, id_bytes, queued);
            assert!(
                (200..=202).contains(&events) && delay_max <= PAUSE_MAX,
                "{events} {delay_max:?}"
            );
        }
    }
}
