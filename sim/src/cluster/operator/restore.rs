//! Restore: all nodes are lost with their disks, and the cluster is restored from the cold store.

use std::time::Duration;

use futures_util::future;
use net::rt::JoinError;
use node::backup::{BackupFiles, restore};
use node::config::Config;
use node::identity::UniqueId;
use node::ids::GroupId;
use node::stream::LOG_FORMAT;
use storage::cold::ColdStore;

use crate::cluster::fault::{Fault, Target};
use crate::cluster::{Cluster, Rollback};
use crate::disk::SimulatedDisk;
use crate::engine::{Down, HostId};
use crate::events::EventSink;

/// How often the first node is prepared.
const TRIES: u32 = 20;

/// How long the leaders of idle groups may take to learn of another group's backup, and to mark theirs as equally recent.
pub const WATERMARK_DELAY: Duration = Duration::from_secs(5);

/// Loses every node with its disk, at once. The new machines have the present version.
pub fn lose_all(cluster: &Cluster) {
    for machine in cluster.machines() {
        cluster.kill(machine.id, Down::PowerLoss);
        machine.replace();
        let (mut own, mut state) = (machine.state(), cluster.state());
        (own.removed, own.runs_old_version, own.copy) = (false, false, None);
        state.corruption.machines.remove(&machine.id);
        state.damaged.remove(&machine.id);
        state.lost_disks.remove(&machine.id);
    }
    let first = cluster.storage_nodes()[0];
    cluster.change_deployment(|deployment| deployment.bootstrap_node = first);
    forget_members(cluster);
    cluster.checks().lost_ms = Some(cluster.true_time_ms());
    cluster.tell(0x105, format_args!("all nodes are lost"));
}

/// The configuration with which the operator reads the backup, and the backup of this cluster as of a time.
pub(crate) fn restore_arguments(cluster: &Cluster, at_ms: Option<u64>) -> (Config, restore::Target) {
    let mut config = cluster.config(cluster.deployment().bootstrap_node);
    config.raft.log_format = LOG_FORMAT.into();
    let cluster = cluster.state().clusters.id().map(UniqueId);
    (config, restore::Target { cluster, at_ms })
}

pub(crate) fn restore_request(cluster: &Cluster, target: restore::Target, now_ms: u64) -> restore::Request {
    let cluster = cluster.clone();
    restore::Request::new(target, now_ms, move || cluster.scratch())
}

/// Restores a copy of the store with a truncated state. That must fail before anything is written.
async fn check_failed_restore(cluster: &Cluster) -> Option<()> {
    let (store, (config, target)) = (cluster.copy_of_store().await, restore_arguments(cluster, None));
    let (objects, before) = (store.objects(), store.objects().keys());
    let files = BackupFiles::among(target.cluster?.0, before.clone());
    let key = GroupId::all(cluster.shape().groups).find_map(|group| {
        let key = files.chain(group).state.pop()?.key;
        let ends_file = key.rsplit('/').next()?.starts_with(&format!("s{:x}.", group.0));
        ends_file.then_some(key)
    })?;
    let bytes = objects.get_range(&key, 0..u64::MAX).await.ok()?;
    objects.delete(&key).await.ok()?;
    let truncated = vec![bytes.slice(..bytes.len() - 1)];
    objects.put_if_absent(&key, truncated).await.ok()?;
    let request = restore_request(cluster, target, cluster.true_time_ms());
    let prepared = restore::prepare(&config, cluster.scratch().disk, store.mount(), request, &mut ()).await;
    let because = format!("the cluster was fenced, although {key} is corrupt");
    (prepared.is_ok() || objects.keys() != before).then(|| cluster.report("verification-before-fencing", because))
}

/// The cluster has ended. The members of the one that succeeds it may have the same ids.
pub(super) fn forget_members(cluster: &Cluster) {
    let mut state = cluster.state();
    state.restoring = true;
    state.health.end_era(cluster.now_ns());
    cluster.checks().end_era();
    state.replaced_disks.clear();
    state.last_leaders.fill(None);
    state.rebuilding.clear();
    state.applied_terms.clear();
}

/// Prepares the bootstrap node to restore the cluster, and repeats it if it fails or its machine goes down.
///
/// # Errors
/// The last error.
pub async fn prepare_restore(cluster: &Cluster) -> Result<(), String> {
    prepare_restore_to(cluster, None).await
}

/// The same, to a time in Unix milliseconds.
///
/// # Errors
/// The last error.
pub async fn prepare_restore_to(cluster: &Cluster, at_ms: Option<u64>) -> Result<(), String> {
    let target = restore::Target { cluster: None, at_ms };
    let first = cluster.machine(cluster.deployment().bootstrap_node);
    Box::pin(check_failed_restore(cluster)).await;
    let mut error = String::new();
    for attempt in 0..TRIES {
        cluster.engine().boot(first.host);
        let (config, disk, clock) = (cluster.config(first.id), first.disk.mount(), first.clock.mount());
        let request = restore_request(cluster, target, clock.now_ms());
        let cold = cluster.mount_cold(clock);
        let preparing = async move { restore::prepare(&config, disk, cold, request, &mut ()).await };
        let preparing = cluster.engine().spawn_on(first.host, "restore", preparing);
        // Now and then the machine loses power in between.
        let dies = cluster.chance(0.2) && attempt + 5 < TRIES;
        if dies {
            let after = cluster.draw_ms(0..6000);
            let (engine, cluster, id) = (cluster.engine(), cluster.clone(), first.id);
            drop(engine.spawn_on(HostId::WORLD, "power loss during restore", async move {
                cluster.sleep(after).await;
                // Once the node runs, it is no matter of the restore.
                if !cluster.machine(id).state().should_run {
                    cluster.kill(id, Down::PowerLoss);
                }
            }));
        }
        let ended = outcome(preparing.await);
        cluster.kill(first.id, Down::Crash);
        match ended {
            Ok(found) => {
                record_restored(cluster, &found, at_ms.is_some());
                return Ok(());
            }
            Err(failed) => error = failed,
        }
        cluster.sleep(Duration::from_millis(500)).await;
    }
    Err(error)
}

/// Records the entries to which the groups come back.
pub(super) fn record_restored(cluster: &Cluster, found: &restore::Found, is_rewound: bool) {
    let mut state = cluster.state();
    for group in &found.groups {
        let shared = cluster.checks().comes_back(group.group.0, group.index, is_rewound);
        state.applied_marks.insert(group.group.0, shared);
    }
}

/// The result of a command whose machine may have gone down.
pub(super) fn outcome<T>(ended: Result<Result<T, impl ToString>, JoinError>) -> Result<T, String> {
    let result = ended.map_err(|_| "the machine crashed")?;
    result.map_err(|error| error.to_string())
}

/// Tries to restore the cluster on another machine while it runs, as an operator who takes it for lost.
///
/// # Errors
/// The reason of the refusal, which is the right result.
pub async fn restore_while_running(cluster: &Cluster) -> Result<(), String> {
    prepare_on_client(cluster, "beside", 0).await.map(drop)
}

/// Two operators restore the cluster at the same time, each on a machine of their own. Returns the generation that
/// each was given; neither restore continues.
pub async fn restore_twice_at_once(cluster: &Cluster) -> [Result<u64, String>; 2] {
    let one = prepare_on_client(cluster, "one", 0);
    future::join(one, prepare_on_client(cluster, "other", 1)).await.into()
}

/// Prepares a node with a new disk to restore the cluster, on a client's machine; returns the generation.
async fn prepare_on_client(cluster: &Cluster, name: &str, client: usize) -> Result<u64, String> {
    let events = EventSink::for_host(cluster.engine(), HostId::WORLD);
    let disk = SimulatedDisk::new(&cluster.engine().rng().fork(name), events).mount();
    let clock = cluster.machines()[0].clock.mount();
    let (config, now_ms) = (restore_arguments(cluster, None).0, clock.now_ms());
    let cold = cluster.mount_cold(clock);
    let request = restore_request(cluster, restore::Target::default(), now_ms);
    let host = cluster.clients()[client % cluster.clients().len()];
    let preparing = async move { restore::prepare(&config, disk, cold, request, &mut ()).await };
    let found = outcome(cluster.engine().spawn_on(host, "restore elsewhere", preparing).await)?;
    Ok(found.generation)
}

/// Starts the restored cluster, with a few more faults while nodes get the backup.
pub async fn restart_restored(cluster: &Cluster) {
    cluster.start();
    let faults = cluster.draw(0..4);
    for _ in 0..faults {
        let after = cluster.draw_ms(50..2500);
        cluster.sleep(after).await;
        let target = if cluster.chance(0.7) {
            Target::node(cluster.deployment().bootstrap_node)
        } else {
            Target::Anyone
        };
        cluster.inject(match cluster.chance(0.5) {
            true => Fault::PowerLoss(target),
            false => Fault::Crash(target),
        });
        cluster.sleep(Duration::from_millis(300)).await;
        cluster.inject(Fault::Restart(Target::Everyone));
    }
}

/// The restore is complete: from now on, what is committed must be on the disks of a majority.
pub fn finish_restore(cluster: &Cluster) {
    cluster.state().restoring = false;
    cluster.checks().lost_ms = None;
}

/// Records that the cluster has returned to what is applied now.
pub fn record_rollback(cluster: &Cluster) {
    let mut state = cluster.state();
    let rollback = Rollback {
        at_ns: cluster.now_ns(),
        kept: state.applied_marks.clone(),
    };
    state.lifecycle.rollbacks.push(rollback);
}
