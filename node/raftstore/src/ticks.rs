//! Common ticks for the background tasks of a node: those that check something now and then do it together, so that an idle node wakes
//! its processor less often.

use std::time::Duration;

use net::rt::{self, Instant};

/// Ticks that are counted from the start of a node.
#[derive(Debug, Clone, Copy)]
pub struct Ticks {
    begun: Instant,
}

impl Ticks {
    pub(crate) fn begin() -> Self {
        Self { begun: Instant::now() }
    }

    /// The next tick of tasks that run in this interval.
    pub(crate) fn next(self, interval: Duration) -> Instant {
        let (now, interval) = (Instant::now(), interval.max(Duration::from_millis(1)));
        let passed = (now - self.begun).as_nanos() % interval.as_nanos();
        now + interval - Duration::from_nanos(passed as u64)
    }

    /// Waits for the next tick.
    pub async fn wait(self, interval: Duration) {
        rt::sleep_until(self.next(interval)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_with_one_interval_wake_at_the_same_times() {
        let interval = Duration::from_secs(3600);
        let ticks = Ticks {
            begun: Instant::from_nanos(0),
        };
        let next = ticks.next(interval);
        assert_eq!(next, ticks.next(interval));
        assert_eq!(next.as_nanos() % 3_600_000_000_000, 0);
        assert!(next > Instant::now());
    }
}
