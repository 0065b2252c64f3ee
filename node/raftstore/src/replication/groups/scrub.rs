//! Integrity of the journal: its status, and scrubs on demand.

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

    /// Verifies this node's whole journal now, as fast as the disk reads, and repairs what it finds. Concurrent calls take turns.
    ///
    /// # Errors
    /// If a segment cannot be read. The others are verified nevertheless.
    pub async fn scrub(&self) -> Result<ScrubReport, ScrubError> {
        let repairer = &self.shared.repairer;
        let _turn = repairer.scrubbing.lock().await;
        let report = repairer.scrub(None).await?;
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
            "journal scrub finished"
        );
        Ok(report)
    }
}
