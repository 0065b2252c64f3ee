//! For how long a group has accepted writes without interruption, as its leader observes it.
//!
//! A writer cannot keep its stream open during an election, a loss of quorum, or a pause of the process. So the leader
//! enforces an idle timeout only after the group has been available for that long.

use std::time::Duration;

use net::rt::Instant;

/// A longer gap between two samples, or a slower commit, counts as an outage.
pub(super) const STALL: Duration = Duration::from_millis(1500);

/// The longest time that writers get after an outage. Otherwise occasional elections would suspend a long timeout.
const GRACE_MAX: Duration = Duration::from_secs(60);

/// The current period of availability of one group, if there is one.
#[derive(Debug, Default)]
pub(super) struct Availability(Option<Period>);

#[derive(Debug, Clone, Copy)]
struct Period {
    term: u64,
    began: Instant,
    sampled: Instant,
}

impl Availability {
    /// Records the term in which this node leads the group with a quorum, or `None` for an outage.
    pub(super) fn sample(&mut self, term: Option<u64>, now: Instant) {
        let began = self.began(term, now).unwrap_or(now);
        self.0 = term.map(|term| Period {
            term,
            began,
            sampled: now,
        });
    }

    /// Whether a live writer has had the time to restart an idle timeout of this length.
    pub(super) fn covers(&self, timeout: Duration, term: Option<u64>, now: Instant) -> bool {
        self.began(term, now)
            .is_some_and(|began| began + timeout.min(GRACE_MAX) <= now)
    }

    fn began(&self, term: Option<u64>, now: Instant) -> Option<Instant> {
        let period = self.0?;
        (Some(period.term) == term && now <= period.sampled + STALL).then_some(period.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_a_lost_quorum_or_a_pause_restarts_the_period() {
        let at = |second| Instant::from_nanos(0) + Duration::from_secs(second);
        // One character per second: the term, `-` without a quorum, or a space while the process is paused.
        let minute = "1".repeat(60);
        for (samples, timeout, expected) in [
            ("111", 3, true),
            ("11", 3, false),
            ("0011", 3, false),
            ("0000", 3, false),
            ("111-11", 3, false),
            ("111 11", 3, false),
            ("1111 ", 3, false),
            ("1- 111", 3, true),
            (&minute[1..], 3600, false),
            (&minute[..], 3600, true),
        ] {
            let mut availability = Availability::default();
            for (second, sample) in (0..).zip(samples.chars()).filter(|(_, sample)| *sample != ' ') {
                availability.sample(sample.to_digit(10).map(u64::from), at(second));
            }
            let covers = availability.covers(Duration::from_secs(timeout), Some(1), at(samples.len() as u64));
            assert_eq!(covers, expected, "{samples:?}");
        }
    }
}
