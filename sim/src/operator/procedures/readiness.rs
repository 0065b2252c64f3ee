//! The consumers of `/readyz/serving`: a load balancer, and an evictor that obeys a disruption budget. No other faults are injected
//! meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::availability::{OUTAGE_ELECTIONS, QUORUM_LIVENESS};
use super::probe::Probe;
use super::{Cluster, Outcome, POLL, Skipped, Target, require};
use crate::invariant::readiness_accuracy::{Backend, readiness_accuracy};

const READINESS_ACCURACY: &str = "readiness-accuracy";
const EVICTION_SAFETY: &str = "eviction-safety";

/// How long a node takes to give up a silent connection, and to poll its peers afterwards.
const DETECTION: Duration = Duration::from_secs(6);

/// How long a group must be unreachable to affect readiness, with short election timeouts.
const UNREACHABLE_MIN: Duration = Duration::from_millis(4500);

/// How often the evictor checks the budget.
const BUDGET_POLL: Duration = Duration::from_millis(20);

/// How long the disk of a replacement stays slow at most. It may be too slow to catch up with the clients.
const SLOW_DISK_MAX: Duration = Duration::from_secs(15);

/// Pairs of nodes without a link.
type Cuts = Vec<(u32, u32)>;

impl Cluster {
    /// Nodes or links fail. Once that has been detected, clients read every group through every node, and the load balancer must
    /// have chosen the right ones.
    pub(crate) async fn route_by_readiness(self) -> Outcome {
        require(self.deployed().len() > 1, "the cluster has only one node")?;
        self.quiesce().await;
        // This creates the streams that the clients read.
        self.expect_writes(QUORUM_LIVENESS, "all faults were healed", &self.deployed())
            .await;
        let cuts = self.fail_nodes_or_links().await?;
        let election = self.0.shape.config.raft.election_max;
        self.sleep(DETECTION + UNREACHABLE_MIN.max(election * 3)).await;
        self.state().lifecycle.waiting_for = "the load balancer loses requests".into();
        // Readiness follows a change of leaders with a delay, so only a lasting error counts.
        let began_ns = self.engine().now_ns();
        while let Some(because) = readiness_accuracy(&self.backends(&cuts).await) {
            if Duration::from_nanos(self.engine().now_ns() - began_ns) > election * OUTAGE_ELECTIONS {
                self.report(READINESS_ACCURACY, because);
                break;
            }
            self.sleep(POLL).await;
        }
        self.repair_all();
        Ok(())
    }

    async fn fail_nodes_or_links(&self) -> Result<Cuts, Skipped> {
        let mut nodes = self.deployed();
        nodes.shuffle(&mut *self.rng());
        let (some, others) = nodes.split_at(self.rng().random_range(1..=nodes.len().div_ceil(2)));
        let kind = self.rng().random_range(0..5);
        let cuts: Cuts = match kind {
            0 | 1 => {
                self.note(format_args!("stops the nodes {some:?}"));
                some.iter().for_each(|id| self.kill_somehow(*id));
                if self.chance(0.3) {
                    self.shut_down(others[0]).await;
                    self.release(others[0]);
                }
                Vec::new()
            }
            2 => some.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))).collect(),
            _ => {
                let leaders: Vec<u32> = self.leaders().into_iter().flatten().collect();
                let cut = |id: &u32| {
                    let remote: Vec<u32> = leaders.iter().copied().filter(|leader| leader != id).collect();
                    Some((*id, *remote.choose(&mut *self.rng())?))
                };
                let cuts: Cuts = nodes.iter().filter_map(cut).take(some.len()).collect();
                require(!cuts.is_empty(), "no group has a leader")?;
                cuts
            }
        };
        for (a, b) in &cuts {
            self.note(format_args!("cuts the link between n{a} and n{b}"));
            self.cut_link(*a, *b);
        }
        Ok(cuts)
    }

    /// Probes every running node, and reads every group through it.
    async fn backends(&self, cuts: &[(u32, u32)]) -> Vec<Backend> {
        let backend = async |id: u32| {
            let unready = self.unready_reasons(id)?;
            let reads = (0..self.0.shape.groups).map(async |group| self.serves(id, group).await.then_some(group));
            let serves = join_all(reads).await.into_iter().flatten().collect();
            let ends = cuts.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
            let cut_from: BTreeSet<u32> = ends.filter(|(near, _)| *near == id).map(|(_, far)| far).collect();
            Some(Backend {
                id,
                unready,
                serves,
                cut_from,
            })
        };
        let backends = join_all(self.deployed().into_iter().map(backend)).await;
        backends.into_iter().flatten().collect()
    }

    async fn serves(&self, id: u32, group: u32) -> bool {
        let machine = self.machine(id);
        let Some(node) = machine.node() else { return false };
        let read = Probe::new("probe", group, self.0.shape.groups).can_read(node);
        matches!(self.engine().spawn_on(machine.host, "probe", read).await, Ok(true))
    }

    /// The result of `/readyz/serving`. `None`: the node does not run.
    pub(in crate::cluster) fn unready_reasons(&self, id: u32) -> Option<Vec<String>> {
        let machine = self.machine(id);
        let (node, mut reasons) = (machine.node()?, Vec::new());
        self.engine()
            .as_host(machine.host, &mut || reasons = node.unready_reasons());
        Some(reasons)
    }

    /// A node loses its disk, and is replaced by one with a slow disk. An evictor stops two nodes in turn, each as soon as all are ready.
    pub(crate) async fn evict_within_budget(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        let storage = self.storage_nodes();
        let replaced = self.one_of(&storage, &target);
        let evictor = async {
            let slowdown = Duration::from_millis(self.rng().random_range(0..60));
            let slow_down = |by| self.machine(replaced).disk.change(|faults| faults.slow.by = by);
            slow_down(slowdown);
            let began_ns = self.engine().now_ns();
            let mut victims = storage.clone();
            victims.retain(|id| *id != replaced);
            victims.shuffle(&mut *self.rng());
            for victim in victims.into_iter().take(2) {
                while let Some(reason) = self.forbids_eviction() {
                    if Duration::from_nanos(self.engine().now_ns() - began_ns) > SLOW_DISK_MAX {
                        slow_down(Duration::ZERO);
                    }
                    self.state().lifecycle.waiting_for = reason;
                    self.sleep(BUDGET_POLL).await;
                }
                slow_down(Duration::ZERO);
                self.evict(victim).await;
            }
        };
        // The replacement is polled first, and takes its node down at once.
        join(self.clone().replace_node(Target::node(replaced), false), evictor)
            .await
            .0
    }

    /// Why a budget of one unavailable node allows no eviction now.
    fn forbids_eviction(&self) -> Option<String> {
        let unavailable = |id: u32| match self.unready_reasons(id) {
            Some(reasons) => (!reasons.is_empty()).then(|| format!("n{id} is not ready: {reasons:?}")),
            None => Some(format!("n{id} is not running")),
        };
        self.deployed().into_iter().find_map(unavailable)
    }

    async fn evict(&self, id: u32) {
        self.note(format_args!("evicts n{id}, since all nodes are ready"));
        self.shut_down(id).await;
        let failure = format!("all nodes were ready, and n{id} was evicted");
        self.expect_writes(EVICTION_SAFETY, &failure, &self.deployed()).await;
        self.release(id);
    }
}
