//! The settings of a subscription.

use serde::{Deserialize, Serialize};

use super::pattern::Pattern;
use crate::stream::name::StreamName;

/// The configuration of a subscription, except for its explicit streams and its
/// [`PoolLimits`](super::PoolLimits).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// How workers are woken.
    pub delivery: Delivery,
    /// The streams that are linked implicitly.
    pub pattern: Option<Pattern>,
    /// How long a lease lasts without an acknowledgement, in milliseconds.
    pub lease_ttl_ms: u64,
    /// Free text.
    pub description: Option<String>,
}

/// How workers are woken: the `type` of a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// By a request to a URL.
    Webhook {
        /// The URL.
        url: String,
    },
    /// By an event in a stream; a worker then claims the wake.
    PullWake {
        /// The stream.
        wake_stream: StreamName,
    },
}

impl Config {
    /// The wake stream, if the type is pull-wake.
    #[must_use]
    pub fn wake_stream(&self) -> Option<&StreamName> {
        match &self.delivery {
            Delivery::Webhook { .. } => None,
            Delivery::PullWake { wake_stream } => Some(wake_stream),
        }
    }

    /// Whether the type is webhook.
    #[must_use]
    pub fn is_webhook(&self) -> bool {
        matches!(self.delivery, Delivery::Webhook { .. })
    }

    /// Whether the pattern links this stream. It never links the subscription's own wake stream.
    #[must_use]
    pub fn matches(&self, stream: &StreamName) -> bool {
        self.wake_stream() != Some(stream) && self.pattern.as_ref().is_some_and(|pattern| pattern.matches(stream))
    }
}
