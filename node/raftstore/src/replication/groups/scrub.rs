//! Integrity of the journal and the index: its status, and scrubs on demand.

use std::io;

use net::rt;
use node_membership::cluster::quarantine;

use super::Groups;
use crate::replication::{
    repair::scrubber::{ScrubError, ScrubReport},
    suspects::IntegrityStatus,
};

impl Groups {
    /// Corruption that this node has found, and the progress of its scrubber.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStatus {
        self.shared.repairer.suspects.status()
    }

    /// Waits until the index is known to be corrupt.
    pub async fn wait_for_index_corruption(&self) {
        self.shared.repairer.suspects.index.wait_until_corrupt().await;
    }

    /// Records for the next start whether the index is corrupt. Returns whether that succeeded.
    pub async fn mark_index(&self, is_corrupt: bool) -> bool {
        let marked = rt::offload(quarantine::mark_index(self.shared.disk.clone(), is_corrupt)).await;
        let marked = marked.map_err(io::Error::other).flatten();
        marked
            .inspect_err(|error| tracing::warn!(%error, "failed to record the state of the index"))
            .is_ok()
    }

    /// Records corruption that may have been found just before the node stops.
    pub(super) async fn mark_index_if_corrupt(&self) {
        if self.shared.repairer.suspects.index.is_found() {
            self.mark_index(true).await;
        }
    }

    /// Verifies this node's index and journal now, as fast as the disk reads, and repairs what it finds.
    /// Concurrent calls take turns.
    ///
    /// # Errors
    /// If a segment cannot be read. The others are verified nevertheless.
    pub async fn scrub(&self) -> Result<ScrubReport, ScrubError> {
        let repairer = &self.shared.repairer;
        let _turn = repairer.scrubbing.lock().await;
        let report = repairer.scrub().await?;
        let ScrubReport {
            bytes,
            found,
            repaired,
            corrupt,
            ..
        } = report;
        tracing::info!(
            event = "scrub_finished",
            bytes,
            found,
            repaired,
            corrupt,
            "scrub finished"
        );
        Ok(report)
    }
}
