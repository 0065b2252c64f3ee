//! End of a node: ordered, or because it can't go on.

use std::{fmt, sync::PoisonError};

use net::{rt::Mutex, serve::Shutdown};

use super::notices::Notices;

/// Why a node ends by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// It can't go on.
    Failed(String),
    /// It has to be started again, with the same settings and data directory.
    StartAgain(String),
}

impl Ending {
    /// Whether the node exits because its cluster has continued without its data directory.
    #[must_use]
    pub fn has_left_cluster(&self) -> bool {
        matches!(self, Self::Failed(why) if why.contains("no longer belongs to")) // TRANSITIONAL
    }
}

impl From<super::StartError> for Ending {
    fn from(error: super::StartError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(reason) | Self::StartAgain(reason) => f.write_str(reason),
        }
    }
}

/// The progress of a node's shutdown, and the notices that nodes send each other about it.
#[derive(Default)]
pub(crate) struct Lifecycle {
    pub(crate) notices: Notices,
    /// Shutdown was ordered.
    pub(super) begun: Shutdown,
    /// Shutdown is complete.
    pub(super) done: Shutdown,
    /// The node ends by itself, for this reason.
    ends: Shutdown,
    reason: Mutex<Option<Ending>>,
}

impl Lifecycle {
    /// Ends the node. The first reason counts.
    pub(super) fn end(&self, ending: Ending) {
        self.reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(ending);
        self.ends.begin();
    }

    /// Waits until the node ends by itself.
    pub(super) async fn ending(&self) -> Ending {
        self.ends.begun().await;
        let reason = self.reason.lock().unwrap_or_else(PoisonError::into_inner).clone();
        reason.unwrap_or_else(|| Ending::Failed("no reason is known".into()))
    }
}
