//! Faults during Raft snapshot transfers. A transfer takes milliseconds, so a fault at a random time almost never hits one.

use std::time::Duration;

use futures_util::future::BoxFuture;
use jepsen::workload::RunState;
use node::ids::GroupId;
use node::replication::GroupStatus;
use rand::{Rng, RngExt};
use sim::cluster::Cluster;
use sim::fault::{Fault, Target};

use super::{Injection, Nemesis, inject_and_heal, log_uniform};

/// The polling intervals: for replicas that need a transfer, for its start, and for its progress.
const SCAN: Duration = Duration::from_millis(100);
const POLL_START: Duration = Duration::from_millis(1);
const POLL_PROGRESS: Duration = Duration::from_micros(200);

/// A transfer that does not reach its trigger is interrupted after this many polls.
const PROGRESS_POLLS: u32 = 1000;

/// In the planned faults, the leader stands for the sender and the follower for the receiver.
const SENDER: Target = Target::LeaderOf(0);

/// The point of a transfer at which the fault is injected.
#[derive(Clone, Copy, Debug)]
enum Trigger {
    /// After this many polls.
    Polls(u32),
    /// This many bytes of streams have arrived, or else the Raft snapshot is installed.
    Bytes(u64),
    /// The receiver has replaced its state, but not yet flushed the index.
    Installed,
    /// The installation is durable, and the response is in flight.
    Flushed,
}

impl Trigger {
    fn is_reached(self, start: &GroupStatus, now: &GroupStatus, polls: u32) -> bool {
        let is_installed = now.applied > start.applied;
        now.snapshots > start.snapshots
            || match self {
                Self::Polls(count) => polls >= count,
                Self::Bytes(bytes) => now.snapshot_bytes >= start.snapshot_bytes + bytes || is_installed,
                Self::Installed => is_installed,
                Self::Flushed => false,
            }
    }
}

/// A replica, by the index of its node.
#[derive(Clone, Copy, Debug)]
struct Replica {
    node: usize,
    group: GroupId,
}

impl Replica {
    fn status(self, cluster: &Cluster) -> Option<GroupStatus> {
        Some(cluster.node(self.node)?.groups().status_of(self.group))
    }
}

/// Waits for a transfer, injects a fault into its sender, its receiver or their connection, and heals it.
pub struct SnapshotInterruptions {
    cycle: Box<dyn Nemesis>,
    trigger: Trigger,
}

impl Default for SnapshotInterruptions {
    fn default() -> Self {
        let interruptions = [
            "crash follower-of-0",
            "power-loss follower-of-0",
            "power-loss follower-of-0",
            "die-in-operation follower-of-0 after 0",
            "reset-connections follower-of-0",
            "reset-connections follower-of-0",
            "crash leader-of-0",
            "power-loss leader-of-0",
            "stop leader-of-0",
            "isolate leader-of-0",
        ];
        Self {
            cycle: inject_and_heal(interruptions.map(|it| it.parse().expect("a fault")), 1..10, 20..1500),
            trigger: Trigger::Installed,
        }
    }
}

impl Nemesis for SnapshotInterruptions {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        let mut injection = self.cycle.next(rng)?;
        if let Fault::DieInOperation { after, .. } = &mut injection.fault {
            *after = rng.random_range(0..12);
        }
        self.trigger = match rng.random_range(0..10) {
            0..4 => Trigger::Polls(log_uniform(rng, 1, 60) as u32 - 1),
            4..7 => Trigger::Bytes(log_uniform(rng, 50, 30_000)),
            7..9 => Trigger::Installed,
            _ => Trigger::Flushed,
        };
        Some(injection)
    }

    fn aim<'a>(&'a self, mut fault: Fault, cluster: &'a Cluster, _: &'a RunState) -> BoxFuture<'a, Fault> {
        Box::pin(async move {
            if fault.is_repair() {
                return fault;
            }
            let (receiver, start) = next_transfer(cluster).await;
            for polls in 0..PROGRESS_POLLS {
                let now = receiver.status(cluster);
                if now.is_none_or(|now| self.trigger.is_reached(&start, &now, polls)) {
                    break;
                }
                cluster.sleep(POLL_PROGRESS).await;
            }
            for target in fault.targets_mut() {
                *target = match *target == SENDER {
                    true => Target::LeaderOf(receiver.group.0),
                    false => Target::node(receiver.node as u32 + 1),
                };
            }
            fault
        })
    }

    fn describe(&self) -> String {
        format!("during Raft snapshot transfers: {}", self.cycle.describe())
    }
}

/// Waits until a transfer has begun. Returns its receiver, and the status of that.
async fn next_transfer(cluster: &Cluster) -> (Replica, GroupStatus) {
    loop {
        let candidates = possible_receivers(cluster);
        if candidates.is_empty() {
            cluster.sleep(SCAN).await;
            continue;
        }
        for _ in 0..SCAN.as_micros() / POLL_START.as_micros() {
            cluster.sleep(POLL_START).await;
            for (replica, begun) in &candidates {
                if let Some(status) = replica.status(cluster).filter(|now| now.snapshots_begun > *begun) {
                    return (*replica, status);
                }
            }
        }
    }
}

/// The replicas that are down or lack entries that another has purged, each with the number of transfers that it has begun.
fn possible_receivers(cluster: &Cluster) -> Vec<(Replica, u64)> {
    let shape = cluster.shape();
    let mut candidates = Vec::new();
    for group in (0..shape.groups).map(GroupId) {
        let replicas = (0..shape.nodes as usize).map(|node| Replica { node, group });
        let statuses: Vec<_> = replicas.map(|replica| (replica, replica.status(cluster))).collect();
        let purged = statuses.iter().filter_map(|(_, status)| status.as_ref()?.purged).max();
        for (replica, status) in statuses {
            let (last_log, begun) = status.map_or((None, 0), |status| (status.last_log, status.snapshots_begun));
            if last_log < purged {
                candidates.push((replica, begun));
            }
        }
    }
    candidates
}
