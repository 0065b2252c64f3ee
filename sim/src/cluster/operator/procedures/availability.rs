//! Failures that leave a connected quorum, which must accept writes while they last. No other faults are injected meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use node::Node;
use node::config::WriteRouting;
use node::ids::GroupId;
use rand::seq::SliceRandom;

use super::membership::remove;
use super::probe::{Probe, WRITE_TIMEOUT};
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::observation::leads;
use crate::cluster::operator::operations::removal;
use crate::cluster::operator::submission::place_order;
use crate::cluster::operator::{Operator, Outcome, POLL, Skipped, VOTERS, require};
use crate::engine::Down;

/// How many election timeouts an outage may last: a leader without a quorum must notice that, and several elections may fail.
pub(super) const OUTAGE_ELECTIONS: u32 = 12;

/// How long the status may report a stalled disk after it has recovered, in election timeouts.
const STALL_ELECTIONS: u32 = 6;

/// How long a node may take to notice that its disk is full.
pub(super) const SPACE_POLL: Duration = Duration::from_secs(3);

/// How long peers take to connect to a node that has restarted.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(2);

/// How long the operator waits for a joint configuration, and how often it polls.
const JOINT_WITHIN: Duration = Duration::from_secs(5);
const JOINT_POLL: Duration = Duration::from_millis(10);

const HEALTH_STATUS_ACCURACY: &str = "health-status-accuracy";
pub(super) const QUORUM_LIVENESS: &str = "quorum-liveness";

/// The operator kills a node as soon as the status is healthy, also in the middle of another procedure.
pub(crate) fn kill_when_healthy(operator: &Operator, target: &Target) {
    operator.agenda().kill_when_healthy = target.ids().first().copied();
    operator.queue("kill a node of a healthy cluster", |operator| async move {
        kill_if_healthy(&operator).await;
        let unused = operator.agenda().kill_when_healthy.take();
        require(unused.is_none(), "the status reports no failure tolerance")
    });
}

/// Checks that a healthy status keeps its promise, if [`kill_when_healthy`] asks for that.
pub(crate) async fn kill_if_healthy(operator: &Operator) {
    let Some(victim) = operator.agenda().kill_when_healthy else {
        return;
    };
    // No status can foresee what another operator is about to do.
    let is_alone = operator.state().lifecycle.is_running && !operator.is_stopping();
    if !is_alone || operator.state().lifecycle.deferred_repairs.is_some() {
        return;
    }
    operator.pause_faults();
    end_transient_faults(operator).await;
    if is_reported_healthy(operator).await {
        operator.agenda().kill_when_healthy = None;
        let victim = operator.or_deployed(victim);
        operator.note(format_args!("kills n{victim}, since the status is healthy"));
        operator.hold_down(victim);
        let failure = format!("the status was healthy, and n{victim} was killed");
        expect_writes(operator, HEALTH_STATUS_ACCURACY, &failure, &operator.deployed()).await;
        operator.release(victim);
    }
    operator.resume_faults();
}

/// Ends the faults that strike at random, which no status can foresee. Stopped nodes and full disks stay so.
async fn end_transient_faults(cluster: &Cluster) {
    cluster.repair_network();
    cluster.repair_cold();
    let mut is_any_full = false;
    for machine in cluster.machines() {
        machine.thaw(cluster.engine());
        if machine.disk.is_filled() {
            is_any_full = true;
            machine.disk.change(|faults| *faults = Default::default());
        } else {
            cluster.repair_disk(machine);
        }
    }
    if is_any_full {
        cluster.sleep(SPACE_POLL).await;
    }
}

/// Whether a random node reports that the cluster is healthy, and tolerates a failure.
async fn is_reported_healthy(cluster: &Cluster) -> bool {
    let mut nodes = cluster.others(0);
    nodes.shuffle(&mut *cluster.rng());
    let Some((host, node)) = nodes.pop() else { return false };
    let health = async move { node.cluster_health().await };
    let health = cluster.engine().spawn_on(host, "status", health).await;
    health.is_ok_and(|health| health.is_healthy && health.tolerated_failures > 0)
}

fn leader_of(cluster: &Cluster, group: u32) -> Result<u32, Skipped> {
    cluster.leaders()[group as usize].ok_or(Skipped("a group has no leader"))
}

/// A leader keeps its link to one follower only, and all voters stop that the others do not need for a quorum.
pub(crate) async fn strand_leader(operator: Operator) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    // After a cancelled change of the number of voters, only the smallest groups tell how many nodes may fail.
    let groups = operator.shuffled(0..operator.shape().groups).into_iter();
    let group = groups.min_by_key(|group| operator.voters_of(*group).len()).unwrap_or(0);
    let (leader, mut quorum) = (leader_of(&operator, group)?, operator.voters_of(group));
    let size = quorum.len() / 2 + 1;
    quorum.retain(|id| *id != leader);
    quorum.shuffle(&mut *operator.rng());
    let stopped = quorum.split_off(size);
    stopped.iter().for_each(|id| operator.kill(*id, Down::PowerLoss));
    cut_except(&operator, leader, quorum[0]);
    // Until then the leader may not have noticed.
    operator.sleep(operator.settings().raft.election_min).await;
    let failure = format!("the leader n{leader} reaches only n{}", quorum[0]);
    expect_writes(&operator, QUORUM_LIVENESS, &failure, &quorum).await;
    operator.repair_all();
    Ok(())
}

/// The disk of a leader stops completing operations, while its heartbeats go on.
pub(crate) async fn stall_leader(operator: Operator) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    operator.wait_for_connections(&operator.deployed()).await;
    require(is_reported_healthy(&operator).await, "the status is not healthy")?;
    let leader = leader_of(&operator, operator.any_group())?;
    let others = operator.deployed_except(&[leader]);
    operator.machine(leader).disk.freeze();
    let failure = format!("the disk of the leader n{leader} has stalled");
    expect_writes(&operator, QUORUM_LIVENESS, &failure, &others).await;
    operator.machine(leader).disk.thaw();
    let within = operator.settings().raft.election_max * STALL_ELECTIONS;
    operator.sleep(within / 3).await;
    let is_healthy = async || is_reported_healthy(&operator).await;
    if !operator.becomes_true(within, is_healthy).await {
        let because = format!("the status is not healthy {within:?} after the disk of n{leader} has recovered");
        operator.report(HEALTH_STATUS_ACCURACY, because);
    }
    // Without a restart it gets no leadership for a minute, which later procedures would have to allow for.
    operator.shut_down(leader).await;
    operator.release(leader);
    Ok(())
}

/// A voter is removed. A leader fails when only that voter has received the entry that ends the joint configuration.
pub(crate) async fn interrupt_removal(operator: Operator, target: Target) -> Outcome {
    require(operator.storage_nodes().len() > VOTERS, "it would lose quorum")?;
    operator.quiesce().await;
    // A learner that has just restarted is not connected yet. It would not be promoted, and two voters tolerate no failure.
    operator.sleep(RECONNECTS_WITHIN).await;
    require(is_reported_healthy(&operator).await, "the status is not healthy")?;
    let leaving = operator.voter_for(&target);
    operator.state().lifecycle.may_exit.insert(leaving);
    place_order(&operator, leaving, &removal(leaving, false)).await;
    if let Some(leader) = leader_of_joint_configuration(&operator, leaving).await {
        cut_except(&operator, leader, leaving);
        operator.sleep(operator.settings().raft.heartbeat * 2).await;
        operator.kill(leader, Down::PowerLoss);
        let failure = format!("the leader n{leader} failed during the removal of n{leaving}");
        expect_writes(&operator, QUORUM_LIVENESS, &failure, &operator.deployed()).await;
        operator.repair_all();
    }
    operator.resume_faults();
    remove(&operator, leaving, false).await;
    Ok(())
}

/// Waits until a node other than `leaving` leads a group whose joint configuration is committed.
async fn leader_of_joint_configuration(cluster: &Cluster, leaving: u32) -> Option<u32> {
    let leads_joint = |node: Node| {
        let mut led = node.groups().status().into_iter().filter(leads);
        led.any(|status| node.groups().applied_members(status.group).0.len() > 1)
    };
    for _ in 0..JOINT_WITHIN.as_millis() / JOINT_POLL.as_millis() {
        let mut staying = cluster.deployed_except(&[leaving]).into_iter();
        if let Some(leader) = staying.find(|id| cluster.machine(*id).node().is_some_and(leads_joint)) {
            return Some(leader);
        }
        cluster.sleep(JOINT_POLL).await;
    }
    None
}

/// Cuts the links of a node to all others but one.
fn cut_except(operator: &Operator, id: u32, kept: u32) {
    operator.note(format_args!("partitions n{id} from all nodes except n{kept}"));
    let others = operator.deployed_except(&[id, kept]);
    others.into_iter().for_each(|other| operator.cut_link(id, other));
}

/// Records a violation unless every group accepts a write through one of these nodes.
pub(super) async fn expect_writes(operator: &Operator, invariant: &'static str, failure: &str, nodes: &[u32]) {
    operator.agenda().waiting_for = format!("{failure}, and writes have not resumed");
    let within = operator.settings().raft.election_max * OUTAGE_ELECTIONS;
    let groups = (0..operator.shape().groups).map(|group| accepts_write(operator, group, nodes, within));
    if let Some(group) = join_all(groups).await.iter().position(|accepts| !accepts) {
        let because = format!("{failure}; group {group} accepted no write for {within:?}");
        operator.report(invariant, because);
    }
}

/// The node that handles a client's write to node `id`. A client reaches the leader even where the other nodes do not.
pub(super) fn after_redirect(cluster: &Cluster, id: u32, group: u32) -> u32 {
    let node = cluster.machine(id).node();
    let leader = node.and_then(|node| cluster.leader_known_on(id, &node, GroupId(group)));
    match (cluster.config(id).http.write_routing, leader) {
        (WriteRouting::Redirect, Some(leader)) => leader.node().0 as u32,
        _ => id,
    }
}

async fn accepts_write(operator: &Operator, group: u32, nodes: &[u32], within: Duration) -> bool {
    let began_ns = operator.now_ns();
    for id in operator.shuffled(nodes.to_vec()).iter().cycle() {
        if operator.since(began_ns) > within {
            break;
        }
        let write = |node| Probe::new(operator, "probe", group).write(node, 1, WRITE_TIMEOUT);
        let receiver = after_redirect(operator, *id, group);
        if matches!(operator.on_node(receiver, "probe", write).await, Some(Ok(_))) {
            return true;
        }
        operator.sleep(POLL).await;
    }
    false
}
