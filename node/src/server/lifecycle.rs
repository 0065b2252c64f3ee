//! The state of a node's shutdown, whether it was requested or the node stops by itself.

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
    /// The node ends by itself, for this reason.
    ends: Shutdown,
    reason: Mutex<Option<Ending>>,
}

impl Lifecycle {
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
