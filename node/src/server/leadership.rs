//! Placement of leaders: spreads them over the nodes, and moves them off a node that cannot do its work.

use std::{sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_raftstore::replication::{DiskStallDetector, DiskState, Leader};
use rand::RngExt;

use super::{lifecycle::Lifecycle, notices};

/// The pause between two attempts to balance leadership.
const BALANCE_EVERY: Duration = Duration::from_secs(2);

/// The same after a group was transferred: its election must have had the time to pass.
const BALANCE_NEXT: Duration = Duration::from_millis(250);

/// For how long a node is given no groups after its disk was nearly full: it may fill again at once.
const AFTER_FULL: Duration = Duration::from_secs(10);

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

/// Transfers the groups that this node leads while its disk is stalled or nearly full, its object store is the wrong
/// one, its clock is wrong, or other voters are fitter. Tells the others to transfer none to it.
pub(super) async fn watch_disk(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    let every = service.config.raft.heartbeat;
    let mut watch = DiskStallDetector::new(&service.config.raft);
    let mut before = DiskState::Healthy;
    let mut announced = (DiskState::Healthy, false);
    let mut last_full: Option<Instant> = None;
    loop {
        service.groups.ticks().wait(every).await;
        let stalled_for = service.groups.journal().stalled_for();
        let state = watch.observe(Instant::now(), stalled_for, every);
        if state != before {
            match state {
                DiskState::Stalled => tracing::warn!(
                    event = "disk_stalled",
                    ?stalled_for,
                    "disk stalled; transferring leadership to other nodes"
                ),
                DiskState::Recovering => tracing::info!(event = "disk_recovering", "disk is completing writes again"),
                DiskState::Healthy => tracing::info!(
                    event = "disk_recovered",
                    "disk recovered; this node is eligible for leadership again"
                ),
            }
            before = state;
        }
        let is_full = service.groups.journal().is_short_of_space();
        last_full = is_full.then(Instant::now).or(last_full);
        let was_full = last_full.is_some_and(|at| at.elapsed() < AFTER_FULL);
        // A leader that cannot read its log transfers leadership, and must not be given it back.
        let is_corrupt = service.groups.integrity().corrupt > 0;
        let has_wrong_clock = service.groups.has_wrong_clock();
        // Its groups would be neither tiered nor backed up.
        let has_wrong_store = service.store_check.state().fault().is_some();
        let fitness = service.fitness.verdict();
        let notice = match state {
            DiskState::Healthy if has_wrong_clock => DiskState::Recovering,
            DiskState::Healthy if was_full || is_corrupt || has_wrong_store || fitness.is_impaired => {
                DiskState::Recovering
            }
            state => state,
        };
        if announced != (notice, is_full) {
            announced = (notice, is_full);
            lifecycle.notices.disk(notice, is_full);
            // The responses say which other disks are full.
            lifecycle.notices.send(&service.peers).await;
        }
        let unavailable = lifecycle.notices.unavailable();
        service.leaders.set_full_peers(unavailable.full.clone());
        if state == DiskState::Stalled {
            service.groups.give_up_leadership(&unavailable);
        } else if is_full {
            let led_here = service
                .groups
                .ids()
                .filter(|group| service.groups.leader(*group) == Leader::ThisNode);
            // Without a quorum that has space, another leader would reject appends as well.
            for group in led_here.filter(|group| !service.leaders.quorum_lacks_space(*group)) {
                service.groups.transfer_to_free_space(group, &unavailable);
            }
        } else if has_wrong_store || has_wrong_clock {
            service.groups.transfer_to_healthy(&unavailable);
        } else if !fitness.successors.is_empty() {
            service.groups.transfer_to_one_of(&fitness.successors, &unavailable);
        }
    }
}

/// Keeps the notices of this node and of its peers up to date, also during shutdown.
pub(super) async fn repeat_notice(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    while rt::timeout(notices::REPEAT_EVERY, lifecycle.done.begun())
        .await
        .is_err()
    {
        lifecycle.notices.refresh(&service.peers).await;
    }
}
