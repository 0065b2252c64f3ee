//! Graceful shutdown of a node: transfers leadership, drains requests, and stops its parts in the reverse order of their start.

use std::{sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_api::listener::Listener;
use node_coldstorage::tasks as cold_tasks;
use node_controlplane::operations::Operations;
use node_dataplane::service::Service;

use super::{
    error::{Ending, FatalError, RestartReason},
    lifecycle::Lifecycle,
    notices,
};

/// The pause between two checks whether this node leads a group again.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// How long other nodes may take to reconnect before they count as gone.
const RECONNECT: Duration = Duration::from_millis(1500);

/// A quarter of the drain time, up to this much, is reserved for the last backup: a slow client would use it all.
const LAST_BACKUP: Duration = Duration::from_secs(5);

/// How long an outage of the object store may delay a stop after that.
const LAST_CLAIM: Duration = Duration::from_secs(1);

pub(super) async fn shutdown(service: &Arc<Service>, listener: &Listener, lifecycle: &Lifecycle, drain: Duration) {
    if lifecycle.begun.is_begun() {
        return lifecycle.done.begun().await;
    }
    lifecycle.begun.begin();
    listener.close();
    service.waiters.end();
    let began = Instant::now();
    // A group that has failed can neither transfer its leadership nor finish its requests.
    let drain = if service.groups.has_failed() {
        Duration::ZERO
    } else {
        drain
    };
    let reserved = match service.config.cold.has_backup() {
        true => LAST_BACKUP.min(drain / 4),
        false => Duration::ZERO,
    };
    let deadline = began + (drain - reserved);
    let notices = &lifecycle.notices;
    notices.leave();
    // If all nodes shut down at once, they know it before the first transfer.
    notices.send(&service.peers).await;
    let unavailable = || {
        let mut unavailable = notices.unavailable();
        if began.elapsed() >= RECONNECT {
            let connected_nodes = notices::connected_nodes(&service.peers);
            let known = service.peers.known().into_keys();
            unavailable
                .gone
                .extend(known.filter(|node| !connected_nodes.contains(node)));
        }
        unavailable
    };
    loop {
        let handed_over = service.groups.transfer_all(deadline, &unavailable).await;
        let check_again = deadline.min(Instant::now() + CHECK_EVERY);
        let drained = rt::timeout_at(check_again, listener.drained()).await.is_ok();
        if drained {
            notices.drained();
        }
        notices.send(&service.peers).await;
        // Other nodes that are shutting down may need this one for their remaining requests.
        if handed_over && drained && !notices.is_needed(&service.peers) {
            break;
        }
        if Instant::now() >= deadline {
            if !handed_over {
                tracing::warn!(
                    event = "drain_timeout",
                    "drain timed out before leadership of all groups was transferred"
                );
            }
            if !drained {
                tracing::warn!(event = "drain_timeout", "drain timed out with requests in flight");
            }
            break;
        }
    }
    listener.cut();
    service.peers.shutdown();
    let timeout = drain.saturating_sub(began.elapsed()).max(reserved);
    cold_tasks::back_up_before_stop(service, timeout).await;
    service.store_check.release(LAST_CLAIM.min(drain)).await;
    service.groups.shutdown().await;
    lifecycle.done.begin();
}

/// Waits until the node must stop, and returns the reason.
pub(super) async fn fatal(service: &Service, operations: &Operations, lifecycle: &Lifecycle) -> Ending {
    let failed = async {
        let reason = service.groups.fatal().await;
        // A write that meets a corrupt index leads to the same rebuild as a read does. Unless that has just failed, or
        // the next process would not know of it: the node would then restart for ever.
        let is_repairable = service.groups.integrity().is_index_corrupt && lifecycle.rebuild_pause.is_zero();
        match is_repairable && service.groups.mark_index(true).await {
            true => Ending::from(RestartReason::RebuildIndex),
            false => Ending::from(FatalError::Replication(reason)),
        }
    };
    let asked = async {
        operations.must_restart().await;
        Ending::from(RestartReason::RollingRestart)
    };
    let ended = async { rt::race(lifecycle.ending(), asked).await.into_inner() };
    rt::race(failed, ended).await.into_inner()
}
