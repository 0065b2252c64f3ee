//! Cursors of live reads, which keep caches from repeating old responses.
//!
//! Clients send back the last cursor, so that it is part of the URL a cache goes by. It counts intervals of time, so that all
//! readers of one interval can share a response, and is always greater than the one sent, so that no client gets an old response
//! twice.

use std::{sync::Arc, time::Duration};

use net::{clock::Clock, rng, rt::Mutex};
use rand::RngExt;

use crate::http::query::cursor::Cursor;

/// Where intervals are counted from: 2024-10-09T00:00:00Z, in Unix milliseconds.
const EPOCH_MS: u64 = 1_728_432_000_000;

/// The length of an interval.
const INTERVAL_MS: u64 = 20_000;

/// Most intervals by which a cursor is ahead of the one sent, if that is not in the past: together 3600 s.
const JITTER_MAX: u64 = 3_600_000 / INTERVAL_MS;

/// Chooses the intervals of cursors.
pub(in crate::http) struct Cursors {
    clock: Arc<dyn Clock>,
    rng: Mutex<rng::RngStream>,
}

impl Cursors {
    pub(in crate::http) fn new(clock: Arc<dyn Clock>, rng: rng::RngStream) -> Self {
        Self {
            clock,
            rng: Mutex::new(rng),
        }
    }

    /// The present interval.
    pub(super) fn now(&self) -> u64 {
        self.clock.now_ms().saturating_sub(EPOCH_MS) / INTERVAL_MS
    }

    /// The least interval of a response to this cursor: the present interval, or a later one than was sent.
    pub(in crate::http) fn after(&self, sent: Option<Cursor>) -> u64 {
        let now = self.now();
        match sent.map(|cursor| cursor.interval) {
            Some(sent) if sent >= now => sent.saturating_add(self.random(1, JITTER_MAX)),
            _ => now,
        }
    }

    /// A duration within a tenth of `about`, so that clients that connected together do not reconnect together.
    pub(in crate::http) fn jittered(&self, about: Duration) -> Duration {
        about.mul_f64(self.random(900, 1100) as f64 / 1000.0)
    }

    fn random(&self, min: u64, max: u64) -> u64 {
        let mut rng = self.rng.acquire();
        rng.random_range(min..=max)
    }
}

#[cfg(test)]
mod tests {
    use net::rng::RngSource;

    use super::*;

    struct FixedClock(u64);

    impl Clock for FixedClock {
        fn now_ms(&self) -> u64 {
            self.0
        }
    }

    fn at(ms: u64) -> Cursors {
        Cursors::new(Arc::new(FixedClock(ms)), RngSource::from_seed(1).stream("live"))
    }

    fn plain(interval: u64) -> Option<Cursor> {
        Cursor::parse(&interval.to_string())
    }

    #[test]
    fn a_cursor_is_the_number_of_the_interval() {
        let table = [
            (0, 0),
            (EPOCH_MS, 0),
            (EPOCH_MS + 19_999, 0),
            (EPOCH_MS + 20_000, 1),
            (EPOCH_MS + 86_400_000, 4320),
        ];
        for (ms, interval) in table {
            assert_eq!(at(ms).after(None), interval, "{ms}");
        }
    }

    #[test]
    fn a_cursor_is_never_at_or_below_the_one_sent() {
        let cursors = at(EPOCH_MS + 100 * INTERVAL_MS);
        assert_eq!(cursors.after(plain(99)), 100);
        for sent in [100, 101, 1_000_000] {
            for _ in 0..100 {
                let next = cursors.after(plain(sent));
                assert!(next > sent && next <= sent + 180, "{sent}: {next}");
            }
        }
        assert_eq!(cursors.after(plain(u64::MAX)), u64::MAX);
    }
}
