//! Failures that leave a connected quorum, which must accept writes while they last. No other faults are injected meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use node::Node;
use node::config::WriteRouting;
use node::ids::{GroupId, NodeId};
use node::operations::AdminRequest;
use rand::seq::SliceRandom;

use super::probe::{Probe, WRITE_TIMEOUT};
use super::{Cluster, Outcome, POLL, Skipped, Target, VOTERS, require};
use crate::cluster::watch::leads;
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

impl Cluster {
    /// The operator kills a node as soon as the status is healthy, also in the middle of another procedure.
    pub(crate) fn kill_when_healthy(&self, target: &Target) {
        self.state().lifecycle.kill_when_healthy = target.ids().first().copied();
        let cluster = self.clone();
        self.queue("kill a node of a healthy cluster", async move {
            cluster.kill_if_healthy().await;
            let unused = cluster.state().lifecycle.kill_when_healthy.take();
            require(unused.is_none(), "the status reports no failure tolerance")
        });
    }

    /// Checks that a healthy status keeps its promise, if [`Cluster::kill_when_healthy`] asks for that.
    pub(super) async fn kill_if_healthy(&self) {
        let Some(victim) = self.state().lifecycle.kill_when_healthy else {
            return;
        };
        // No status can foresee what another operator is about to do.
        let is_alone = self.state().lifecycle.is_running && !self.is_stopping();
        if !is_alone || self.state().lifecycle.deferred_repairs.is_some() {
            return;
        }
        self.pause_faults();
        self.end_transient_faults().await;
        if self.is_reported_healthy().await {
            self.state().lifecycle.kill_when_healthy = None;
            let victim = self.or_deployed(victim);
            self.note(format_args!("kills n{victim}, since the status is healthy"));
            self.machine(victim).state().is_held = true;
            self.kill(victim, Down::PowerLoss);
            let failure = format!("the status was healthy, and n{victim} was killed");
            self.expect_writes(HEALTH_STATUS_ACCURACY, &failure, &self.deployed())
                .await;
            self.release(victim);
        }
        self.resume_faults();
    }

    /// Ends the faults that strike at random, which no status can foresee. Stopped nodes and full disks stay so.
    async fn end_transient_faults(&self) {
        self.repair_network();
        self.repair_cold();
        let mut is_any_full = false;
        for machine in &self.0.machines {
            machine.thaw(self.engine());
            if machine.disk.is_filled() {
                is_any_full = true;
                machine.disk.change(|faults| *faults = Default::default());
            } else {
                self.repair_disk(machine);
            }
        }
        if is_any_full {
            self.sleep(SPACE_POLL).await;
        }
    }

    /// Whether a random node reports that the cluster is healthy, and tolerates a failure.
    async fn is_reported_healthy(&self) -> bool {
        let mut nodes = self.others(0);
        nodes.shuffle(&mut *self.rng());
        let Some((host, node)) = nodes.pop() else { return false };
        let health = async move { node.cluster_health().await };
        let health = self.engine().spawn_on(host, "status", health).await;
        health.is_ok_and(|health| health.is_healthy && health.tolerated_failures > 0)
    }

    fn leader_of(&self, group: u32) -> Result<u32, Skipped> {
        self.leaders()[group as usize].ok_or(Skipped("a group has no leader"))
    }

    /// A leader keeps its link to one follower only, and all voters stop that the others do not need for a quorum.
    pub(crate) async fn strand_leader(self) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        // After a cancelled change of the number of voters, only the smallest groups tell how many nodes may fail.
        let groups = self.shuffled(0..self.0.shape.groups).into_iter();
        let group = groups.min_by_key(|group| self.voters_of(*group).len()).unwrap_or(0);
        let (leader, mut quorum) = (self.leader_of(group)?, self.voters_of(group));
        let size = quorum.len() / 2 + 1;
        quorum.retain(|id| *id != leader);
        quorum.shuffle(&mut *self.rng());
        let stopped = quorum.split_off(size);
        stopped.iter().for_each(|id| self.kill(*id, Down::PowerLoss));
        self.cut_except(leader, quorum[0]);
        // Until then the leader may not have noticed.
        self.sleep(self.0.shape.config.raft.election_min).await;
        let failure = format!("the leader n{leader} reaches only n{}", quorum[0]);
        self.expect_writes(QUORUM_LIVENESS, &failure, &quorum).await;
        self.repair_all();
        Ok(())
    }

    /// The disk of a leader stops completing operations, while its heartbeats go on.
    pub(crate) async fn stall_leader(self) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        self.wait_for_connections(&self.deployed()).await;
        require(self.is_reported_healthy().await, "the status is not healthy")?;
        let leader = self.leader_of(self.any_group())?;
        let others: Vec<u32> = self.deployed().into_iter().filter(|id| *id != leader).collect();
        self.machine(leader).disk.freeze();
        let failure = format!("the disk of the leader n{leader} has stalled");
        self.expect_writes(QUORUM_LIVENESS, &failure, &others).await;
        self.machine(leader).disk.thaw();
        let within = self.0.shape.config.raft.election_max * STALL_ELECTIONS;
        self.sleep(within / 3).await;
        if !self.becomes_healthy(within).await {
            let because = format!("the status is not healthy {within:?} after the disk of n{leader} has recovered");
            self.report(HEALTH_STATUS_ACCURACY, because);
        }
        // Without a restart it gets no leadership for a minute, which later procedures would have to allow for.
        self.shut_down(leader).await;
        self.release(leader);
        Ok(())
    }

    async fn becomes_healthy(&self, within: Duration) -> bool {
        for _ in 0..within.as_millis() / POLL.as_millis() {
            if self.is_reported_healthy().await {
                return true;
            }
            self.sleep(POLL).await;
        }
        false
    }

    /// A voter is removed. A leader fails when only that voter has received the entry that ends the joint configuration.
    pub(crate) async fn interrupt_removal(self, target: Target) -> Outcome {
        require(self.storage_nodes().len() > VOTERS, "it would lose quorum")?;
        self.quiesce().await;
        // A learner that has just restarted is not connected yet. It would not be promoted, and two voters tolerate no failure.
        self.sleep(RECONNECTS_WITHIN).await;
        require(self.is_reported_healthy().await, "the status is not healthy")?;
        let leaving = self.one_of(&self.voters_of(self.any_group()), &target);
        self.state().lifecycle.may_exit.insert(leaving);
        let order = AdminRequest::Remove {
            node: NodeId(leaving.into()),
            lost: false,
        };
        self.place_order(leaving, &order).await;
        if let Some(leader) = self.leader_of_joint_configuration(leaving).await {
            self.cut_except(leader, leaving);
            self.sleep(self.0.shape.config.raft.heartbeat * 2).await;
            self.kill(leader, Down::PowerLoss);
            let failure = format!("the leader n{leader} failed during the removal of n{leaving}");
            self.expect_writes(QUORUM_LIVENESS, &failure, &self.deployed()).await;
            self.repair_all();
        }
        self.resume_faults();
        self.remove(leaving, false).await;
        Ok(())
    }

    /// Waits until a node other than `leaving` leads a group whose joint configuration is committed.
    async fn leader_of_joint_configuration(&self, leaving: u32) -> Option<u32> {
        let leads_joint = |node: Node| {
            let mut led = node.groups().status().into_iter().filter(leads);
            led.any(|status| node.groups().applied_members(status.group).0.len() > 1)
        };
        for _ in 0..JOINT_WITHIN.as_millis() / JOINT_POLL.as_millis() {
            let mut staying = self.deployed().into_iter().filter(|id| *id != leaving);
            if let Some(leader) = staying.find(|id| self.machine(*id).node().is_some_and(leads_joint)) {
                return Some(leader);
            }
            self.sleep(JOINT_POLL).await;
        }
        None
    }

    /// Cuts the links of a node to all others but one.
    fn cut_except(&self, id: u32, kept: u32) {
        self.note(format_args!("partitions n{id} from all nodes except n{kept}"));
        let others = self.deployed().into_iter().filter(|other| ![id, kept].contains(other));
        others.for_each(|other| self.cut_link(id, other));
    }

    /// Records a violation unless every group accepts a write through one of these nodes.
    pub(super) async fn expect_writes(&self, invariant: &'static str, failure: &str, nodes: &[u32]) {
        self.state().lifecycle.waiting_for = format!("{failure}, and writes have not resumed");
        let within = self.0.shape.config.raft.election_max * OUTAGE_ELECTIONS;
        let groups = (0..self.0.shape.groups).map(|group| self.accepts_write(group, nodes, within));
        if let Some(group) = join_all(groups).await.iter().position(|accepts| !accepts) {
            let because = format!("{failure}; group {group} accepted no write for {within:?}");
            self.report(invariant, because);
        }
    }

    /// The node that handles a client's write to node `id`. A client reaches the leader even where the other nodes do not.
    pub(super) fn after_redirect(&self, id: u32, group: u32) -> u32 {
        let node = self.machine(id).node();
        let leader = node.and_then(|node| self.leader_known_on(id, &node, GroupId(group)));
        match (self.0.shape.config.http.write_routing, leader) {
            (WriteRouting::Redirect, Some(leader)) => leader.node().0 as u32,
            _ => id,
        }
    }

    async fn accepts_write(&self, group: u32, nodes: &[u32], within: Duration) -> bool {
        let began_ns = self.engine().now_ns();
        for id in self.shuffled(nodes.to_vec()).iter().cycle() {
            if Duration::from_nanos(self.engine().now_ns() - began_ns) > within {
                break;
            }
            let machine = self.machine(self.after_redirect(*id, group));
            if let Some(node) = machine.node() {
                let write = Probe::new("probe", group, self.0.shape.groups).write(node, 1, WRITE_TIMEOUT);
                if matches!(self.engine().spawn_on(machine.host, "probe", write).await, Ok(Ok(_))) {
                    return true;
                }
            }
            self.sleep(POLL).await;
        }
        false
    }
}
