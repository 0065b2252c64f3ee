//! The `Date` header, from which caches count the age of a response (RFC 9111, 4.2.3). It follows the clock of the node's
//! environment, which a simulation controls.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use http::HeaderValue;
use net::{clock::Clock, rt::Mutex};

/// The last second of the year 9999: the format has four digits.
const LAST_SECOND: u64 = 253_402_300_799;

/// Formats the time, at most once a second.
pub(super) struct Date {
    clock: Arc<dyn Clock>,
    /// The last formatted second, since the epoch.
    formatted: Mutex<(u64, HeaderValue)>,
}

impl Date {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            formatted: Mutex::new((0, format(0))),
        }
    }

    /// The header's value now.
    pub(super) fn now(&self) -> HeaderValue {
        let second = (self.clock.now_ms() / 1000).min(LAST_SECOND);
        let mut formatted = self.formatted.acquire();
        if formatted.0 != second {
            *formatted = (second, format(second));
        }
        formatted.1.clone()
    }
}

fn format(second: u64) -> HeaderValue {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
    HeaderValue::try_from(httpdate::fmt_http_date(time)).expect("a date is ASCII")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn the_date_follows_the_clock_forward_and_back() {
        let clock = Arc::new(ManualClock(AtomicU64::new(0)));
        let date = Date::new(clock.clone());
        let table = [
            (784_111_777_000, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (784_111_777_999, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (784_111_778_000, "Sun, 06 Nov 1994 08:49:38 GMT"),
            (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
            (u64::MAX, "Fri, 31 Dec 9999 23:59:59 GMT"),
        ];
        for (now_ms, expected) in table {
            clock.0.store(now_ms, Ordering::Relaxed);
            assert_eq!(date.now(), expected);
        }
    }
}
