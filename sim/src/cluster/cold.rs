//! The object store of a cluster: how nodes reach it, and what it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use net::clock::Clock;
use node::config::ColdBackend;
use storage::cold::ColdStore;

use super::Cluster;
use super::machine::Machine;
use crate::cold::{ColdFaults, SimulatedColdStore};
use crate::events::EventSink;
use crate::invariant::incomplete_backup;

/// How nodes access the cold store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ColdLevel {
    /// By the simulated store, as an implementation of the trait `ColdStore`.
    #[default]
    Seam,
    /// By the real client with the AWS SDK, and a simulated S3 on the network.
    #[cfg(feature = "sdk")]
    Sdk,
}

impl Cluster {
    /// The cold store for a node with this clock.
    pub(crate) fn mount_cold(&self, clock: Arc<dyn Clock>) -> Arc<dyn ColdStore> {
        #[cfg(feature = "sdk")]
        if let Some(s3) = &self.0.s3 {
            let config = &self.0.shape.config.s3;
            let options = storage_s3::S3Options {
                // Small, so that many objects are uploaded in parts.
                part: 24 << 10,
                connect_timeout: config.connect_timeout,
                attempt_timeout: config.attempt_timeout,
                operation_timeout: config.operation_timeout,
                attempts: u32::try_from(config.attempts).unwrap_or(u32::MAX),
                ..s3.options()
            };
            return Arc::new(s3.open(options, clock));
        }
        drop(clock);
        self.0.cold.mount()
    }

    /// Changes the faults of the cold store, on the level on which nodes access it.
    pub(super) fn change_cold(&self, change: impl FnOnce(&mut ColdFaults)) {
        self.0.cold.change(change);
        #[cfg(feature = "sdk")]
        if let Some(s3) = &self.0.s3 {
            s3.change(|faults| *faults = (&self.0.cold.faults()).into());
        }
    }

    /// Ends all faults of the cold store.
    pub(crate) fn repair_cold(&self) {
        self.machines().iter().for_each(|it| it.store_access.restore());
        self.change_cold(|faults| *faults = ColdFaults::default());
        #[cfg(feature = "sdk")]
        if let Some(s3) = &self.0.s3 {
            s3.repair();
        }
    }

    /// The simulated S3, if nodes use one.
    #[cfg(feature = "sdk")]
    #[must_use]
    pub fn s3(&self) -> Option<&crate::s3::SimulatedS3> {
        self.0.s3.as_ref()
    }

    /// How many objects were put, and how many reads returned a flipped bit.
    #[must_use]
    pub fn cold_traffic(&self) -> (u64, u64) {
        (self.0.cold.puts(), self.0.cold.flipped())
    }

    /// How many compressed objects were put.
    #[must_use]
    pub fn compressed_puts(&self) -> u64 {
        self.0.cold.compressed_puts()
    }

    /// How many bytes were read from all disks and from the object store.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        let from_disks: u64 = self.0.machines.iter().map(|machine| machine.disk.bytes_read()).sum();
        from_disks + self.0.cold.bytes_read()
    }

    /// The names in the cold store.
    #[must_use]
    pub fn cold_names(&self) -> BTreeSet<String> {
        self.0.cold.objects().keys()
    }

    /// What the backup lacks of these entries, which are by group; `None` if it has them, or the cluster has no backup.
    #[must_use]
    pub fn backup_gap(&self, entries: &BTreeMap<u32, u64>) -> Option<String> {
        let cluster = self.state().clusters.id();
        let entries = Vec::from_iter((0..self.0.shape.groups).map(|group| entries.get(&group).copied()));
        incomplete_backup(cluster.filter(|_| self.has_backup())?, &entries, &self.cold_names())
    }

    /// The names in the object store that the node on this machine was started with.
    pub(crate) fn objects_within_reach(&self, machine: &Machine) -> BTreeSet<String> {
        let backend = machine.state().backend;
        match backend {
            Some(ColdBackend::S3) => self.cold_names(),
            Some(ColdBackend::Local) => machine.local_store().objects().keys(),
            Some(ColdBackend::None) | None => BTreeSet::new(),
        }
    }

    /// Whether `cold.backup_retention` is set. The cluster may get its S3 bucket later.
    #[must_use]
    pub fn retains_backups(&self) -> bool {
        self.0.shape.config.cold.backup_retention > Some(Duration::ZERO)
    }

    pub(crate) fn empty_store(&self) -> SimulatedColdStore {
        let name = format!("other store {}", self.now_ns());
        SimulatedColdStore::new(&self.engine().rng().fork(&name), EventSink::none())
    }

    pub(crate) async fn copy_of_store(&self) -> SimulatedColdStore {
        let store = self.empty_store();
        let (from, to) = (self.0.cold.objects(), store.objects());
        for name in from.keys() {
            if let Ok(bytes) = from.get_range(&name, 0..u64::MAX).await {
                to.put_if_absent(&name, vec![bytes]).await.expect("the store is new");
            }
        }
        store
    }
}
