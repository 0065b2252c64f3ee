//! Close reasons, by which a reader tells a truncated stream from a complete one.

use serde::{Deserialize, Serialize};

/// Why a stream was closed before it was complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CloseReason {
    /// Its writer reported an error.
    Failed,
    /// A client stopped it.
    Cancelled,
    /// Its idle timeout passed.
    Abandoned,
}

impl CloseReason {
    /// The value of `Stream-Close-Reason`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Abandoned => "abandoned",
        }
    }
}
