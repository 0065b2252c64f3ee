//! Pauses between the reads of a backup round, which leave CPU time to requests.

use std::time::Duration;

use net::rt::{self, Instant};

/// A pause is this many times as long as the read before it.
const PAUSE_FACTOR: u32 = 4;

/// The pauses of a round take at most this time, and this fraction of the backup interval. The rest of the round runs
/// at full speed, so that the backup keeps up with a high write rate.
const BUDGET_MAX: Duration = Duration::from_secs(2);
const BUDGET_DIVISOR: u32 = 15;

/// The pauses of one round. The default never pauses.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    budget: Duration,
    paused: Duration,
}

impl Throttle {
    /// For a round that is repeated at this interval.
    pub(super) fn periodic(interval: Duration) -> Self {
        Self {
            budget: BUDGET_MAX.min(interval / BUDGET_DIVISOR),
            paused: Duration::ZERO,
        }
    }

    /// The sum of the pauses so far.
    pub(super) fn paused(&self) -> Duration {
        self.paused
    }

    /// Performs a read, and then pauses.
    pub(super) async fn run<T>(&mut self, read: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = read.await;
        let pause = self.pause_after(began.elapsed());
        if !pause.is_zero() {
            rt::sleep(pause).await;
        }
        result
    }

    fn pause_after(&mut self, work: Duration) -> Duration {
        let pause = (work * PAUSE_FACTOR).min(self.budget.saturating_sub(self.paused));
        self.paused += pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_when_the_budget_is_spent() {
        let pauses_ms =
            |mut throttle: Throttle| [(); 4].map(|()| throttle.pause_after(Duration::from_millis(200)).as_millis());
        let every = |seconds| Throttle::periodic(Duration::from_secs(seconds));
        assert_eq!(pauses_ms(every(3600)), [800, 800, 400, 0]);
        assert_eq!(pauses_ms(every(3)), [200, 0, 0, 0]);
        assert_eq!(pauses_ms(Throttle::default()), [0; 4]);
    }
}
