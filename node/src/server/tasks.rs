//! The background tasks of a node.

use std::sync::Arc;

use net::{entropy::Entropy, rng::RngSource, rt};
use node_coldstorage::backup::restore::RestoringBootstrap;
use node_coldstorage::tasks as cold_tasks;
use node_controlplane::control_tasks;
use node_controlplane::operations::Operations;
use node_controlplane::recovery::RecoveringBootstrap;
use node_dataplane::service::{Service, tasks};
use node_membership::cluster::{GroupBootstrap, Joined};
use node_policy::config::ColdBackend;
use node_raftstore::objects::{self, Store};
use node_subscriptions::Subscriptions;

use super::{
    corrupt_index::{restart_when_corrupt, restart_when_segment_is_missing},
    error::{FatalError, RestartReason},
    leadership::{balance, repeat_notice, watch_disk},
    lifecycle::Lifecycle,
    usage_exchange,
};

/// Spawns all tasks. Their order and the names of their random streams determine every simulated run.
pub(super) fn spawn_all(
    service: &Arc<Service>,
    subscriptions: &Arc<Subscriptions>,
    operations: &Arc<Operations>,
    lifecycle: &Arc<Lifecycle>,
    rng: &RngSource,
    entropy: Arc<dyn Entropy>,
) {
    let joining = join_cluster(service.clone(), lifecycle.clone(), entropy);
    spawn_until_shutdown(service, "join", joining);
    if !service.access.is_open() {
        spawn_until_shutdown(service, "usage", usage_exchange::tell(service.clone()));
        spawn_until_shutdown(service, "quotas", tasks::forget_idle_quotas(service));
        spawn_until_shutdown(service, "revocations", tasks::follow_revocations(service));
    }
    spawn_until_shutdown(service, "operations", control_tasks::run_operations(operations));
    spawn_until_shutdown(service, "erasure", control_tasks::coordinate_erasures(operations));
    spawn_until_shutdown(service, "buckets", tasks::finish_bucket_deletions(service));
    spawn_until_shutdown(service, "uploads", tasks::drop_stalled_uploads(service));
    spawn_until_shutdown(service, "forks", tasks::reconcile_forks(service));
    spawn_until_shutdown(service, "fork ranges", tasks::narrow_forks(service));
    if let Some(store) = &service.cold {
        spawn_for_object_store(service, lifecycle, store, rng);
    }
    spawn_monitors(service, lifecycle);
    let balancing = balance(service.clone(), lifecycle.clone(), rng.stream("balance"));
    spawn_until_shutdown(service, "balance", balancing);
    spawn_until_shutdown(service, "subscriptions", node_subscriptions::run(subscriptions.clone()));
    if service.config.cluster.is_some() {
        spawn_until_shutdown(service, "admission", control_tasks::screen_join_requests(operations));
        spawn_until_shutdown(service, "promise", service.membership.clone().expire_earlier_promise());
    }
}

/// Tiering, backup and fencing.
fn spawn_for_object_store(service: &Arc<Service>, lifecycle: &Arc<Lifecycle>, store: &Arc<Store>, rng: &RngSource) {
    spawn_until_shutdown(service, "store check", tasks::check_store(service));
    let tiering = cold_tasks::tier(service, store, rng.stream("cold"));
    spawn_until_shutdown(service, "cold", tiering);
    if service.config.cold.has_backup() {
        let backing_up = cold_tasks::back_up(service, store, rng.stream("records"));
        spawn_until_shutdown(service, "records", backing_up);
    }
    // Also without backups: an earlier one can still be restored, and must not run beside this cluster.
    if service.config.cold.backend == ColdBackend::S3 {
        spawn_until_shutdown(service, "signs", cold_tasks::send_heartbeats(service, store));
        let watching = watch_owner(service.clone(), lifecycle.clone(), store.clone());
        spawn_until_shutdown(service, "owner", watching);
        spawn_until_shutdown(service, "copy", end_if_copy(service.clone(), lifecycle.clone()));
    }
}

/// The tasks that watch peers, leaders and the disk.
fn spawn_monitors(service: &Arc<Service>, lifecycle: &Arc<Lifecycle>) {
    spawn_until_shutdown(service, "reachability", tasks::watch_reachability(service));
    spawn_until_shutdown(service, "fitness", tasks::watch_fitness(service));
    spawn_until_shutdown(service, "stalled disk", watch_disk(service.clone(), lifecycle.clone()));
    drop(rt::spawn("notices", repeat_notice(service.clone(), lifecycle.clone())));
    spawn_until_shutdown(service, "events", control_tasks::report_events(service));
    spawn_until_shutdown(
        service,
        "index",
        restart_when_corrupt(service.clone(), lifecycle.clone()),
    );
    let restarting = restart_when_segment_is_missing(service.clone(), lifecycle.clone());
    spawn_until_shutdown(service, "segments", restarting);
    let shut_down = lifecycle.done.clone();
    let disk_space = control_tasks::monitor_disk_space(service);
    drop(rt::spawn("disk space", async move {
        // Also during the shutdown, which waits for the last appends.
        rt::race(shut_down.begun(), disk_space).await;
    }));
}

/// Spawns a task that ends with the node, if not before.
fn spawn_until_shutdown(service: &Service, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    let begun = service.shutdown.clone();
    drop(rt::spawn(name, async move {
        rt::race(begun.begun(), task).await;
    }));
}

/// Joins the cluster, however long that takes.
async fn join_cluster(service: Arc<Service>, lifecycle: Arc<Lifecycle>, entropy: Arc<dyn Entropy>) {
    let (groups, membership) = (service.groups.clone(), service.membership.clone());
    let store = service.cold.clone();
    let filled = tokio::sync::Mutex::default();
    let bootstrap: Box<dyn GroupBootstrap> = match membership.pending_recovery() {
        Some(pending) => Box::new(RecoveringBootstrap {
            groups,
            membership,
            pending,
            store: store.filter(|_| service.config.cold.backend == ColdBackend::S3),
            filled,
            entropy,
        }),
        None => Box::new(RestoringBootstrap {
            groups,
            membership,
            store,
            existing_backup: service.config.cold.existing_backup,
            filled,
            entropy,
        }),
    };
    match service.membership.join_cluster(&service.peers, &*bootstrap).await {
        Ok(Joined::StartAgain) => lifecycle.end(RestartReason::Joined),
        Ok(Joined::Serving) => {
            tracing::info!("this node is a member of the cluster");
            if let (Some(cold), Some(cluster)) = (&service.cold, service.membership.status().cluster) {
                cold.set_cluster(cluster.0);
            }
            lifecycle.end(FatalError::Excluded(service.membership.wait_for_exclusion().await));
        }
        Err(error) => lifecycle.end(FatalError::from(error)),
    }
}

/// Stops this node when a restored or recovered cluster has taken over its objects.
async fn watch_owner(service: Arc<Service>, lifecycle: Arc<Lifecycle>, store: Arc<Store>) {
    let every = objects::heartbeat_every(service.config.cold.record_every);
    let membership = &service.membership;
    // An earlier generation is the last one if the record of this one was deleted.
    let may_be_ours = |generation, data| generation < membership.restore_count() || membership.may_be_owner(data);
    let because = objects::wait_for_new_owner(store, every, may_be_ours).await;
    tracing::error!(because, "the cluster was restored elsewhere");
    lifecycle.end(FatalError::TakenOver(because));
}

/// Stops a single node whose directory turns out to be a copy. A member keeps running, because a peer may yet vouch for it.
async fn end_if_copy(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    loop {
        let reason = service.store_check.found_copy().await;
        if service.membership.is_alone() {
            return lifecycle.end(FatalError::TakenOver(reason));
        }
    }
}
