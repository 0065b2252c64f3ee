//! Placement of leaders: spreads them over the nodes, and moves them off a node whose disk takes no writes.

use std::{sync::Arc, time::Duration};

use net::rt::{self, Instant};
use rand::RngExt;

use super::{lifecycle::Lifecycle, notices};
use crate::{
    replication::{DiskStallDetector, DiskState},
    service::Service,
};

/// The pause between two attempts to balance leadership.
const BALANCE_EVERY: Duration = Duration::from_secs(2);

/// The same after a group was transferred: its election must have had the time to pass.
const BALANCE_NEXT: Duration = Duration::from_millis(250);

/// Keeps leadership spread over the members.
///
/// No group is transferred soon after a node has come or gone: a restarted node grants no votes for a while, and a
/// group transferred to it would stand still until then.
pub(super) async fn balance(service: Arc<Service>, lifecycle: Arc<Lifecycle>, mut rng: net::rng::RngStream) {
    let after_change = service.config.raft.election_max + BALANCE_EVERY;
    let mut connected_nodes = notices::connected_nodes(&service.peers);
    let mut pause = after_change;
    loop {
        // With jitter, or two nodes would transfer the same group to and fro.
        rt::sleep(pause.mul_f64(rng.random_range(1.0..1.4))).await;
        let now_reached = notices::connected_nodes(&service.peers);
        pause = if now_reached != connected_nodes {
            connected_nodes = now_reached;
            after_change
        } else if service.groups.balance(&lifecycle.notices.unavailable()).await {
            BALANCE_NEXT
        } else {
            BALANCE_EVERY
        };
    }
}

/// Transfers the groups that this node leads while its disk takes no writes, and tells the others to transfer none to
/// it.
pub(super) async fn watch_disk(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    let every = service.config.raft.heartbeat;
    let mut watch = DiskStallDetector::new(&service.config.raft);
    let mut before = DiskState::Healthy;
    loop {
        service.groups.ticks().wait(every).await;
        let stalled_for = service.groups.journal().stalled_for();
        let state = watch.observe(Instant::now(), stalled_for, every);
        if state != before {
            match state {
                DiskState::Stalled => tracing::warn!(
                    event = "disk_stalled",
                    ?stalled_for,
                    "the disk takes no writes: other nodes get the groups that this one leads, if they can"
                ),
                DiskState::Recovering => tracing::info!(event = "disk_recovering", "the disk takes writes again"),
                DiskState::Healthy => tracing::info!(event = "disk_recovered", "this node may lead groups again"),
            }
            before = state;
            lifecycle.notices.disk(state);
            lifecycle.notices.send(&service.peers).await;
        }
        if state == DiskState::Stalled {
            service.groups.give_up_leadership(&lifecycle.notices.unavailable());
        }
    }
}

/// Repeats this node's notice while there is one, also during shutdown.
pub(super) async fn repeat_notice(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    while rt::timeout(notices::REPEAT_EVERY, lifecycle.done.begun())
        .await
        .is_err()
    {
        if lifecycle.notices.has_own() {
            lifecycle.notices.send(&service.peers).await;
        }
    }
}
