//! Integrity of a node's data: its status, and scrubs on demand.

use std::io;

use net::rt;
use node_membership::cluster::quarantine;
use node_model::ids::GroupId;

use super::Groups;
use crate::replication::{
    repair::{
        losses::Losses,
        scrubber::{ScrubError, ScrubReport},
    },
    suspects::IntegrityStatus,
};

impl Groups {
    /// Corruption that this node has found, and the progress of its scrubber.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStatus {
        self.shared.repairer.suspects.status()
    }

    /// The stream data that this node is known to be unable to read.
    #[must_use]
    pub fn losses(&self) -> Losses {
        self.shared.repairer.losses()
    }

    /// The same, after reading the damaged objects again.
    pub async fn review_losses(&self) -> Losses {
        self.shared.repairer.review_losses().await;
        self.losses()
    }

    /// Waits until the file of a journal segment is known to be missing.
    pub async fn wait_for_missing_segment(&self) {
        self.shared.repairer.suspects.wait_for_missing().await;
    }

    /// Whether a group or the index has had a fatal error.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared.fatal.reason().is_some()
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

    /// Verifies the cold data of these groups now. What is damaged becomes part of the [losses](Groups::losses).
    /// Returns how many bytes it read.
    ///
    /// # Errors
    /// If the object store is unreachable, or the index fails.
    pub async fn scrub_cold_data(&self, groups: &[GroupId]) -> Result<u64, ScrubError> {
        self.shared.repairer.scrub_cold_data(groups).await
    }

    /// Verifies this node's data directory now, and repairs what it finds. The report counts only corruption of the
    /// index and the journal; see [`Groups::losses`] for objects. Concurrent calls take turns.
    ///
    /// # Errors
    /// If a segment cannot be read. The others are verified nevertheless.
    pub async fn scrub(&self) -> Result<ScrubReport, ScrubError> {
        let repairer = &self.shared.repairer;
        let _turn = repairer.scrubbing.lock().await;
        repairer.scrub().await
    }
}
