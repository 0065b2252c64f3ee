//! The state of a node's shutdown, whether it was requested or the node stops by itself.

use std::time::Duration;

use net::{rt::Mutex, serve::Shutdown};

use super::{error::Ending, notices::Notices};

/// The progress of a node's shutdown, and the notices that nodes send each other about it.
#[derive(Default)]
pub(crate) struct Lifecycle {
    pub(crate) notices: Notices,
    /// Shutdown was ordered.
    pub(super) begun: Shutdown,
    /// Shutdown is complete.
    pub(super) done: Shutdown,
    /// How long after its start the node does not restart to rebuild its index, because that has just failed.
    pub(super) rebuild_pause: Duration,
    /// The node ends by itself, for this reason.
    ends: Shutdown,
    reason: Mutex<Option<Ending>>,
}

impl Lifecycle {
    pub(super) fn new(rebuild_pause: Duration) -> Self {
        Self {
            rebuild_pause,
            ..Self::default()
        }
    }

    /// Ends the node. The first reason counts.
    pub(super) fn end(&self, ending: impl Into<Ending>) {
        self.reason.acquire().get_or_insert(ending.into());
        self.ends.begin();
    }

    /// Waits until the node ends by itself.
    pub(super) async fn ending(&self) -> Ending {
        self.ends.begun().await;
        let reason = self.reason.acquire().clone();
        reason.expect("`end` stores the reason first")
    }
}
