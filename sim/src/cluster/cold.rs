//! The cold store of a cluster: how nodes reach it, and whether it is consistent with their references.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use net::clock::Clock;
use node::config::{ColdBackend, NodeRole};
use node::ids::GroupId;
use node::objects::named;
use node::stream::ObjectId;
use storage::cold::ColdStore;

use super::machine::Machine;
use super::replicas::NO_HOLDER;
use super::{Cluster, Exemption};
use crate::cold::ColdFaults;
use crate::invariant::{
    OfGroup, Referring, Violation, compression_deferral, incomplete_backup, object_reference_integrity, unowned_object,
};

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

/// The names in the cold store at the last check. Most are there at the next one, too, and need not be parsed again.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<String, Option<(u128, u32, ObjectId)>>);

impl Names {
    /// The objects of a cluster among these names.
    fn read(&mut self, cluster: u128, stored: BTreeSet<String>) -> BTreeSet<OfGroup> {
        let mut known = std::mem::take(&mut self.0);
        let read = |name: String| {
            known.remove_entry(&name).unwrap_or_else(|| {
                let object = named(&name).map(|(cluster, group, object)| (cluster, group.0, object));
                (name, object)
            })
        };
        self.0 = stored.into_iter().map(read).collect();
        let objects = self.0.values().flatten();
        let ours = objects.filter(|(whose, ..)| *whose == cluster);
        ours.map(|(_, group, object)| (*group, *object)).collect()
    }
}

impl Cluster {
    /// The cold store for a node with this clock.
    pub(super) fn mount_cold(&self, clock: Arc<dyn Clock>) -> Arc<dyn ColdStore> {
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
    pub(crate) fn change_cold(&self, change: impl FnOnce(&mut ColdFaults)) {
        self.0.cold.change(change);
        #[cfg(feature = "sdk")]
        if let Some(s3) = &self.0.s3 {
            s3.change(|faults| *faults = (&self.0.cold.faults()).into());
        }
    }

    /// Ends all faults of the cold store.
    pub(crate) fn repair_cold(&self) {
        self.0
            .machines
            .iter()
            .for_each(|machine| machine.store_access.restore());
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

    /// How many compressed objects and backup files were put.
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
        let entries: Vec<Option<u64>> = (0..self.0.shape.groups)
            .map(|group| entries.get(&group).copied())
            .collect();
        incomplete_backup(cluster.filter(|_| self.has_backup())?, &entries, &self.cold_names())
    }

    /// The names in the object store that the node on this machine was started with.
    pub(super) fn objects_within_reach(&self, machine: &Machine) -> BTreeSet<String> {
        let backend = machine.state().backend;
        match backend {
            Some(ColdBackend::S3) => self.cold_names(),
            Some(ColdBackend::Local) => machine.local_store().objects().keys(),
            Some(ColdBackend::None) | None => BTreeSet::new(),
        }
    }

    /// The first inconsistency between the cold store and the running nodes: a dangling reference, an unreferenced object, or a missing
    /// backup. After recovery and the grace period there is none.
    #[must_use]
    pub fn cold_store_problem(&self) -> Option<String> {
        self.0.machines.iter().find_map(|machine| {
            let node = machine.node().filter(|_| self.role_of(machine.id) != NodeRole::Edge)?;
            let mut stored = self.objects_within_reach(machine);
            let cluster = node.status().membership.cluster?.0;
            let Some(holders) = self.holders_for(&node) else {
                return Some(NO_HOLDER.into());
            };
            let groups = node.groups();
            for group in 0..groups.count() {
                match groups.view(GroupId(group)).check_tier_accounting() {
                    Ok(None) => {}
                    Ok(Some(wrong)) => return Some(format!("n{}, group {group}: {wrong}", machine.id)),
                    Err(error) => return Some(format!("n{}, group {group} cannot be read: {error}", machine.id)),
                }
            }
            let referred = holders
                .iter()
                .map(|(group, holder)| holder.groups().view(*group).objects());
            let referred: Vec<_> = referred.collect();
            if self.retains_backups() && self.exempt_if(!self.has_right_clocks(), Exemption::RetainedGarbage) {
                stored.retain(|key| named(key).is_none_or(|(_, group, id)| referred[group.index()].contains_key(&id)));
            }
            let applied = holders
                .iter()
                .map(|(group, holder)| holder.groups().applied(*group).map(|id| id.index));
            let records = self.has_backup();
            let not_backed_up = || incomplete_backup(cluster, &applied.collect::<Vec<_>>(), &stored);
            let wrong = object_reference_integrity(cluster, &referred, &stored)
                .or_else(|| records.then(not_backed_up).flatten())?;
            Some(format!("n{}: {wrong}", machine.id))
        })
    }

    /// Checks that objects are deleted only when they may be. It is called in this interval.
    pub(super) fn check_cold_store(&self, every: Duration) -> Result<(), Violation> {
        if self.0.cold.puts() == 0 {
            return Ok(());
        }
        let mut replicas = Vec::new();
        let mut running = None;
        for machine in &self.0.machines {
            let Some(node) = machine.node() else { continue };
            let Some(cluster) = node.status().membership.cluster else {
                continue;
            };
            running = Some(cluster.0);
            let groups = node.groups();
            // A node that leads is a member, unlike one that waits to join or was removed.
            let leads = || groups.ids().any(|group| groups.leading_term(group).is_some());
            let lacks_compression = self.0.shape.earlier_log_format() < node::stream::LOG_FORMAT_STORAGE.into();
            let is_old_member = lacks_compression && machine.state().runs_old_version && leads();
            compression_deferral::check(self.0.cold.compressed_puts(), is_old_member.then_some(machine.id))?;
            for group in 0..groups.count() {
                // The applied entry first: references may be newer, never older.
                let Some(applied) = groups
                    .applied(GroupId(group))
                    .filter(|_| !groups.view(GroupId(group)).is_released())
                else {
                    continue;
                };
                replicas.push(Referring {
                    group,
                    applied: applied.index,
                    objects: groups.view(GroupId(group)).objects().into_keys().collect(),
                });
            }
        }
        // No node runs that could delete anything, or name the cluster.
        let Some(cluster) = running else { return Ok(()) };
        let mut stored = self.0.cold.objects().keys();
        stored.extend(self.state().lifecycle.vanished.iter().cloned());
        if self.has_backup()
            && let Some(key) = unowned_object(&stored)
        {
            return Err(Violation::new(
                "object-store-ownership",
                format!("{key} exists without an ownership claim"),
            ));
        }
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let (at_ns, grace) = (self.0.control.now_ns(), self.0.shape.config.cold.grace);
        let mut state = self.state();
        let stored = state.names.read(cluster, stored);
        state
            .grace_period
            .observe(at_ns, &replicas, &stored, ns(grace), ns(every))
    }
}
