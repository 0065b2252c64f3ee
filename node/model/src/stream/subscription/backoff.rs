//! The delay after a failure, and the error that is stored with it.

use super::limits::{BACKOFF_MS_MAX, BACKOFF_MS_MIN, ERROR_BYTES_MAX};
use super::row::Subscription;
use super::transaction::Transaction;
use super::view::RowSource;

/// The delay after so many failures in a row, in milliseconds. `jitter` spreads it by 20 % either way.
pub(super) fn backoff_ms(attempts: u32, jitter: u16) -> u64 {
    let factor = 2_u64.saturating_pow(attempts.saturating_sub(1));
    let delay = BACKOFF_MS_MIN.saturating_mul(factor).min(BACKOFF_MS_MAX);
    let spread = delay / 5;
    delay - spread + 2 * spread * u64::from(jitter) / u64::from(u16::MAX)
}

/// The beginning of an error.
pub(super) fn stored_error(error: &str) -> String {
    let end = (0..=ERROR_BYTES_MAX).rfind(|end| error.is_char_boundary(*end));
    error[..end.unwrap_or_default()].to_owned()
}

impl<S: RowSource> Transaction<'_, S> {
    /// Delays the next delivery after a failed one.
    pub(super) fn back_off(&self, subscription: &mut Subscription, error: &str, jitter: u16) {
        subscription.attempts = subscription.attempts.saturating_add(1);
        subscription.next_attempt_ms = self.now_ms.saturating_add(backoff_ms(subscription.attempts, jitter));
        subscription.timer_index = self.index;
        subscription.last_error = Some(stored_error(error));
    }
}
