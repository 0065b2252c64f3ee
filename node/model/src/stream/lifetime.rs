//! Expiry of streams: never, at a fixed time, or when a stream has not been used for its TTL.
//!
//! Reads, appends and closes renew the TTL. So that not every read must write, a use is noted only when the last one
//! noted is older than a sixteenth of the TTL; in return the stream lives a sixteenth longer, at most a minute. So it
//! never expires before a whole TTL has passed without use.

use serde::{Deserialize, Serialize};

use super::row::StreamRow;

/// The longest extension of a TTL, in milliseconds.
const SLACK_MS_MAX: u64 = 60_000;

/// A TTL is extended by one such part of it.
const SLACK_PART: u64 = 16;

/// When a stream expires. Set at its creation, and never changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Never.
    #[default]
    Forever,
    /// `Stream-TTL`: when it has not been used for so long.
    Ttl {
        /// Milliseconds. 0: at once.
        ms: u64,
    },
    /// `Stream-Expires-At`: at this time, used or not.
    ExpiresAt {
        /// Unix milliseconds.
        ms: u64,
    },
}

impl Lifetime {
    /// When a stream expires that was last used at `last_used_ms`, in Unix milliseconds.
    #[must_use]
    pub fn deadline_ms(self, last_used_ms: u64) -> Option<u64> {
        match self {
            Self::Forever => None,
            Self::Ttl { ms } => Some(last_used_ms.saturating_add(ms).saturating_add(self.slack_ms())),
            Self::ExpiresAt { ms } => Some(ms),
        }
    }

    /// By how much the last use may be newer than the last one noted.
    #[must_use]
    pub fn slack_ms(self) -> u64 {
        (self.ttl_ms().unwrap_or_default() / SLACK_PART).min(SLACK_MS_MAX)
    }

    /// The TTL in milliseconds, if there is one.
    #[must_use]
    pub fn ttl_ms(self) -> Option<u64> {
        match self {
            Self::Ttl { ms } => Some(ms),
            Self::Forever | Self::ExpiresAt { .. } => None,
        }
    }
}

impl StreamRow {
    /// When the stream expires if it is not used any more, in Unix milliseconds of the group's time.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        self.lifetime.deadline_ms(self.last_used_ms)
    }

    /// Whether the stream has expired at this time, and so does not exist for clients.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms().is_some_and(|deadline| deadline <= now_ms)
    }

    /// Whether a use at this time must be noted, lest the stream expire too early.
    #[must_use]
    pub fn needs_ttl_renewal(&self, now_ms: u64) -> bool {
        self.lifetime.ttl_ms().is_some() && self.last_used_ms.saturating_add(self.lifetime.slack_ms()) < now_ms
    }

    /// Notes a use, which renews the TTL.
    pub(super) fn renew_ttl(&mut self, now_ms: u64) {
        if self.lifetime.ttl_ms().is_some() {
            self.last_used_ms = self.last_used_ms.max(now_ms);
        }
    }

    /// The next time at which the stream or some of its bytes expire.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let trim = self.retention.due_ms(&self.marks);
        [self.deadline_ms(), trim].into_iter().flatten().min()
    }

    /// The next time at which something expires, or the idle timeout passes.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        self.next_expiry_ms().into_iter().chain(self.idle_deadline_ms()).min()
    }

    /// Makes sure that the index of deadlines has the stream no later than it is due. An entry that is too early is
    /// moved when its time comes, so that not every use has to move it.
    pub(super) fn update_deadline_key(&mut self) {
        if let Some(due) = self.due_ms() {
            self.deadline_key_ms = Some(self.deadline_key_ms.map_or(due, |key| key.min(due)));
        }
    }
}
