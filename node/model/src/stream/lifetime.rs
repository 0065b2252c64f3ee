//! Expiry of streams: never, at a fixed time, or when a stream has not been used for its TTL.
//!
//! Reads, appends and closes renew the TTL. So that not every read must write, a use is noted only when the last one
//! noted is older than a sixteenth of the TTL; in return the stream lives a sixteenth longer, at most a minute. So it
//! never expires before a whole TTL has passed without use.

use serde::{Deserialize, Serialize};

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
