//! Exponential backoff: the pauses between the attempts of one operation, until its deadline.

use std::time::Duration;

use super::{Instant, sleep};

/// The pauses between attempts. Each is twice as long as the one before, up to a longest.
#[derive(Debug, Clone)]
pub struct Backoff {
    pause: Duration,
    /// The longest pause.
    pub pause_max: Duration,
    /// No attempt begins after this.
    pub deadline: Instant,
}

impl Backoff {
    /// Pauses from `pause` to `pause_max`, until `deadline`.
    #[must_use]
    pub fn new(pause: Duration, pause_max: Duration, deadline: Instant) -> Self {
        Self {
            pause,
            pause_max,
            deadline,
        }
    }

    /// Waits for the next attempt; `false`, at once, if the deadline comes first.
    pub async fn wait(&mut self) -> bool {
        if Instant::now() + self.pause >= self.deadline {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(self.pause_max);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::block_on;

    #[test]
    fn pauses_grow_until_the_deadline() {
        block_on(async {
            let (began, ms) = (Instant::now(), Duration::from_millis);
            let mut backoff = Backoff::new(ms(1), ms(4), began + Duration::from_secs(3600));
            for _ in 0..4 {
                assert!(backoff.wait().await);
            }
            assert!(began.elapsed() >= ms(1 + 2 + 4 + 4));
            backoff.deadline = Instant::now() + ms(3);
            assert!(!backoff.wait().await, "a pause of 4 ms would end after the deadline");
        })
        .unwrap();
    }
}
