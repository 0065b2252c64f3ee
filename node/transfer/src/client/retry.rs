//! Retries of a command's requests: exponential backoff, `Retry-After`, and when to give up.

use std::time::Duration;

use net::rt::{self, Instant};

use crate::Failure;

const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// How long a request is retried. A rate limit is normal operation, and gets longer.
const TIMEOUT: Duration = Duration::from_secs(30);
const RATE_LIMIT_TIMEOUT: Duration = Duration::from_secs(300);

/// A failure that the server reports is shown once it has caused this much delay.
const NOTICE_AFTER: Duration = Duration::from_secs(3);

/// A series of failed attempts.
#[derive(Default)]
pub struct Attempts {
    first_failure: Option<Instant>,
    attempts: u32,
    is_unlimited: bool,
    is_announced: bool,
}

impl Attempts {
    /// Never gives up on a transient failure.
    pub fn unlimited() -> Self {
        Self {
            is_unlimited: true,
            ..Self::default()
        }
    }

    /// Waits for the next attempt. Calls `announce` at most once in a series, when the user should know of the delay.
    ///
    /// # Errors
    /// `failure`, if it is permanent or has lasted too long.
    pub async fn after(&mut self, failure: Failure, announce: impl FnOnce(&Failure)) -> Result<(), Failure> {
        let elapsed = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        let counted = if self.is_unlimited { Duration::ZERO } else { elapsed };
        let Some(delay) = delay(&failure, self.attempts, counted) else {
            return Err(failure);
        };
        self.attempts = self.attempts.saturating_add(1);
        if !self.is_announced && (failure.status().is_none() || elapsed + delay >= NOTICE_AFTER) {
            self.is_announced = true;
            announce(&failure);
        }
        rt::sleep(delay).await;
        Ok(())
    }
}

/// The delay before the next attempt, or `None` to give up.
fn delay(failure: &Failure, attempts: u32, elapsed: Duration) -> Option<Duration> {
    let timeout = if failure.is_rate_limited() {
        RATE_LIMIT_TIMEOUT
    } else {
        TIMEOUT
    };
    let backoff = (DELAY_MIN * (1 << attempts.min(16))).min(DELAY_MAX);
    let delay = failure
        .retry_after()
        .unwrap_or_default()
        .clamp(backoff, RETRY_AFTER_MAX);
    (failure.is_transient() && elapsed < timeout).then_some(delay)
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, header};

    use super::*;

    #[test]
    fn the_delay_follows_retry_after_until_the_timeout() {
        let table = [
            // status, code, Retry-After, attempts, elapsed seconds, delay in ms
            (503, "no_leader", "", 0, 0, Some(50)),
            (503, "no_leader", "", 99, 29, Some(2000)),
            (503, "no_leader", "1", 0, 30, None),
            (429, "rate_limited", "100", 0, 200, Some(100_000)),
            (429, "rate_limited", "1", 0, 300, None),
            (429, "quota_exceeded", "1", 0, 0, None),
            (404, "stream_not_found", "", 0, 0, None),
        ];
        for (status, code, retry_after, attempts, elapsed, expected) in table {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, retry_after.parse().unwrap())]);
            let body = serde_json::json!({ "error": { "code": code } }).to_string();
            let failure = Failure::response(status, &headers, body.as_bytes());
            let delay = delay(&failure, attempts, Duration::from_secs(elapsed));
            assert_eq!(delay, expected.map(Duration::from_millis), "{code} after {elapsed} s");
        }
    }
}
