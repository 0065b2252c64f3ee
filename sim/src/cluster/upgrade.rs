//! Upgrades. A node of the previous release is simulated by its log format: it rejects newer entries, and exits.

use super::Cluster;
use crate::engine::Down;

impl Cluster {
    /// Whether the node with this id has yet to be upgraded.
    #[must_use]
    pub fn runs_earlier_version(&self, id: u32) -> bool {
        self.machine(id).state().runs_old_version
    }

    /// How many nodes were upgraded.
    #[must_use]
    pub fn upgraded(&self) -> u64 {
        self.state().upgraded
    }

    /// Takes a node down. It comes back as the present version.
    pub(crate) fn upgrade(&self, id: u32) {
        self.kill(id, Down::Crash);
        let was_old = std::mem::take(&mut self.machine(id).state().runs_old_version);
        self.state().upgraded += u64::from(was_old);
    }
}
