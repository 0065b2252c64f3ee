//! Restore: all nodes are lost with their disks, and the cluster is restored from the cold store.

use std::time::Duration;

use futures_util::future;
use node::Node;
use node::backup::{BackupFiles, restore};
use node::config::Config;
use node::identity::UniqueId;
use node::ids::GroupId;
use node::stream::{LOG_FORMAT, LOG_FORMAT_ATTEMPTS};
use rand::RngExt;
use storage::cold::ColdStore;

use super::Cluster;
use crate::cluster::fault::{Fault, Target};
use crate::disk::SimulatedDisk;
use crate::engine::{Down, HostId};
use crate::events::EventSink;
use crate::invariant::Violation;

/// How often the first node is prepared.
const TRIES: u32 = 20;

impl Cluster {
    /// Loses every node with its disk, at once. The new machines have the present version.
    pub fn lose_all(&self) {
        for machine in &self.0.machines {
            self.kill(machine.id, Down::PowerLoss);
            machine.replace();
            let (mut own, mut state) = (machine.state(), self.state());
            (own.removed, own.runs_old_version, own.copy) = (false, false, None);
            state.corruption.machines.remove(&machine.id);
            state.damaged.remove(&machine.id);
            state.lost_disks.remove(&machine.id);
        }
        let first = self.storage_nodes()[0];
        self.change_deployment(|deployment| deployment.bootstrap_node = first);
        self.forget_members();
        self.state().backups.lost_ms = Some(self.true_time_ms());
        self.0
            .control
            .tell(HostId::WORLD, 0x105, format_args!("all nodes are lost"));
    }

    /// The storage nodes that were not removed, by id.
    #[must_use]
    pub fn storage_members(&self) -> Vec<u32> {
        let ids = self.members().map(|machine| machine.id);
        ids.filter(|id| self.storage_nodes().contains(id)).collect()
    }

    /// Whether a node came back with an older copy of its disk, so that replicas and their backup may have diverged.
    #[must_use]
    pub fn may_have_diverged(&self) -> bool {
        self.state().has_forgotten
    }

    /// The configuration with which the operator reads the backup, and the backup of this cluster as of a time.
    pub(super) fn restore_arguments(&self, at_ms: Option<u64>) -> (Config, restore::Target) {
        let mut config = self.config(self.deployment().bootstrap_node);
        config.raft.log_format = LOG_FORMAT.into();
        let cluster = self.state().clusters.id().map(UniqueId);
        (config, restore::Target { cluster, at_ms })
    }

    pub(super) fn restore_request(&self, target: restore::Target, now_ms: u64) -> restore::Request {
        let cluster = self.clone();
        restore::Request::new(target, now_ms, move || cluster.scratch())
    }

    /// Restores a copy of the store with a truncated state. That must fail before anything is written.
    async fn check_failed_restore(&self) -> Option<()> {
        let (store, (config, target)) = (self.copy_of_store().await, self.restore_arguments(None));
        let (objects, before) = (store.objects(), store.objects().keys());
        let files = BackupFiles::among(target.cluster?.0, before.clone());
        let key = GroupId::all(self.0.shape.groups).find_map(|group| {
            let key = files.chain(group).state.pop()?.key;
            let ends_file = key.rsplit('/').next()?.starts_with(&format!("s{:x}.", group.0));
            ends_file.then_some(key)
        })?;
        let bytes = objects.get_range(&key, 0..u64::MAX).await.ok()?;
        objects.delete(&key).await.ok()?;
        objects
            .put_if_absent(&key, vec![bytes.slice(..bytes.len() - 1)])
            .await
            .ok()?;
        let request = self.restore_request(target, self.true_time_ms());
        let prepared = restore::prepare(&config, self.scratch().disk, store.mount(), request, &mut ()).await;
        let because = format!("the cluster was fenced, although {key} is corrupt");
        (prepared.is_ok() || objects.keys() != before)
            .then(|| self.record_violation(Violation::new("verification-before-fencing", because)))
    }

    /// Once the restoring node serves, no TTL counts from before the loss.
    pub(super) fn check_restarted_ttls(&self, node: &Node, group: GroupId) {
        let Some(lost_ms) = self.state().backups.lost_ms else {
            return;
        };
        let (membership, view) = (&node.service().membership, node.groups().view(group));
        let has_restored = membership.restored().is_some() && membership.status().bootstrapped;
        if !has_restored || membership.log_format() < LOG_FORMAT_ATTEMPTS || !self.has_right_clocks() {
            return;
        }
        let now_ms = view.now_ms();
        // An index that fails is checked again.
        let _scanned = view.each_stream(|name, row| {
            if row.lifetime.ttl_ms().is_some() && !row.is_expired(now_ms) && row.last_used_ms < lost_ms {
                let because = format!("the TTL of {name} counts from {}, before the restore", row.last_used_ms);
                self.record_violation(Violation::new("ttl-restart", because));
            }
            Ok(())
        });
    }

    /// The cluster has ended. The members of the one that succeeds it may have the same ids.
    pub(super) fn forget_members(&self) {
        let mut state = self.state();
        state.restoring = true;
        state.health.end_era(self.engine().now_ns());
        state.invariants.all_lost();
        state.grace_period.all_lost();
        state.directories.all_lost();
        state.leases.all_lost();
        state.replaced_disks.clear();
        state.absences.clear();
        state.is_successor = true;
        state.last_leaders.fill(None);
        state.rebuilding.clear();
        state.applied_terms.clear();
    }

    /// Prepares the bootstrap node to restore the cluster, and repeats it if it fails or its machine goes down.
    ///
    /// # Errors
    /// The last error.
    pub async fn prepare_restore(&self) -> Result<(), String> {
        self.prepare_restore_to(None).await
    }

    /// The same, to a time in Unix milliseconds.
    ///
    /// # Errors
    /// The last error.
    pub async fn prepare_restore_to(&self, at_ms: Option<u64>) -> Result<(), String> {
        let target = restore::Target { cluster: None, at_ms };
        let first = self.machine(self.deployment().bootstrap_node);
        Box::pin(self.check_failed_restore()).await;
        let mut error = String::new();
        for attempt in 0..TRIES {
            self.0.control.boot(first.host);
            let (config, disk, clock) = (self.config(first.id), first.disk.mount(), first.clock.mount());
            let (request, cold) = (self.restore_request(target, clock.now_ms()), self.mount_cold(clock));
            let preparing = self.0.control.spawn_on(first.host, "restore", async move {
                restore::prepare(&config, disk, cold, request, &mut ()).await
            });
            // Now and then the machine loses power in between.
            let dies = self.rng().random_bool(0.2) && attempt + 5 < TRIES;
            if dies {
                let after = self.rng().random_range(0..6000);
                let (cluster, id) = (self.clone(), first.id);
                drop(
                    self.0
                        .control
                        .spawn_on(HostId::WORLD, "power loss during restore", async move {
                            cluster.0.control.sleep(Duration::from_millis(after)).await;
                            // Once the node runs, it is no matter of the restore.
                            if !cluster.machine(id).state().should_run {
                                cluster.kill(id, Down::PowerLoss);
                            }
                        }),
                );
            }
            let ended = preparing.await;
            self.kill(first.id, Down::Crash);
            match ended {
                Ok(Ok(found)) => {
                    let mut state = self.state();
                    for group in found.groups {
                        // A second restore may return to entries that the first one replaced.
                        let shared = at_ms.and_then(|_| state.backups.rewound_to.insert(group.group, group.index));
                        let shared = shared.map_or(group.index, |index| index.min(group.index));
                        state.invariants.comes_back(group.group.0, shared);
                        state.applied_marks.insert(group.group.0, shared);
                    }
                    return Ok(());
                }
                Ok(Err(failed)) => error = failed.to_string(),
                Err(_) => error = "the machine crashed".into(),
            }
            self.0.control.sleep(Duration::from_millis(500)).await;
        }
        Err(error)
    }

    /// Tries to restore the cluster on another machine while it runs, as an operator who takes it for lost.
    ///
    /// # Errors
    /// The reason of the refusal, which is the right result.
    pub async fn restore_while_running(&self) -> Result<(), String> {
        self.prepare_on_client("beside", 0).await.map(drop)
    }

    /// Two operators restore the cluster at the same time, each on a machine of their own. Returns the generation that
    /// each was given; neither restore continues.
    pub async fn restore_twice_at_once(&self) -> [Result<u64, String>; 2] {
        let (one, other) = (self.prepare_on_client("one", 0), self.prepare_on_client("other", 1));
        future::join(one, other).await.into()
    }

    /// Prepares a node with a new disk to restore the cluster, on a client's machine; returns the generation.
    async fn prepare_on_client(&self, name: &str, client: usize) -> Result<u64, String> {
        let events = EventSink::for_host(&self.0.control, HostId::WORLD);
        let disk = SimulatedDisk::new(&self.0.control.rng().fork(name), events);
        let clock = self.0.machines[0].clock.mount();
        let (config, now_ms) = (self.restore_arguments(None).0, clock.now_ms());
        let cold = self.mount_cold(clock);
        let (disk, request) = (disk.mount(), self.restore_request(restore::Target::default(), now_ms));
        let host = self.0.clients[client % self.0.clients.len()];
        let preparing = self.0.control.spawn_on(host, "restore elsewhere", async move {
            restore::prepare(&config, disk, cold, request, &mut ()).await
        });
        match preparing.await {
            Ok(Ok(found)) => Ok(found.generation),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the machine crashed".into()),
        }
    }

    /// Starts the restored cluster, with a few more faults while nodes get the backup.
    pub async fn restart_restored(&self) {
        self.start();
        let faults = self.rng().random_range(0..4);
        for _ in 0..faults {
            let after = self.rng().random_range(50..2500);
            self.sleep(Duration::from_millis(after)).await;
            let target = if self.rng().random_bool(0.7) {
                Target::node(self.deployment().bootstrap_node)
            } else {
                Target::Anyone
            };
            let how = self.rng().random_bool(0.5);
            let fault = if how {
                Fault::PowerLoss(target)
            } else {
                Fault::Crash(target)
            };
            self.inject(fault);
            self.sleep(Duration::from_millis(300)).await;
            self.inject(Fault::Restart(Target::Everyone));
        }
    }

    /// Whether a restore or a forced recovery is in progress: from the end of the old cluster until the new one has converged.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.state().restoring
    }

    /// Whether the bootstrap node of a restored cluster is still filling its groups.
    #[must_use]
    pub fn is_replaying_backup(&self) -> bool {
        let is_filling = |node: Node| {
            let membership = &node.service().membership;
            membership.restored().is_some() && !membership.status().bootstrapped
        };
        let first = self.machine(self.deployment().bootstrap_node);
        self.is_restoring() && first.node().is_some_and(is_filling)
    }

    /// The restore is complete: from now on, what is committed must be on the disks of a majority.
    pub fn finish_restore(&self) {
        self.state().restoring = false;
        self.state().backups.lost_ms = None;
    }
}
