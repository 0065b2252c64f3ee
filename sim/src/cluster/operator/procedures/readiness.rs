//! The consumers of `/readyz/serving`: a load balancer, and an evictor that obeys a disruption budget. No other faults are injected
//! meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use rand::seq::SliceRandom;

use super::availability::{OUTAGE_ELECTIONS, QUORUM_LIVENESS, expect_writes};
use super::membership::replace_node;
use super::probe::Probe;
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome, POLL, Skipped, require};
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

/// Nodes or links fail. Once that has been detected, clients read every group through every node, and the load balancer must
/// have chosen the right ones.
pub(crate) async fn route_by_readiness(operator: Operator) -> Outcome {
    require(operator.deployed().len() > 1, "the cluster has only one node")?;
    operator.quiesce().await;
    // This creates the streams that the clients read.
    let nodes = operator.deployed();
    expect_writes(&operator, QUORUM_LIVENESS, "all faults were healed", &nodes).await;
    let cuts = fail_nodes_or_links(&operator).await?;
    let election = operator.settings().raft.election_max;
    operator.sleep(DETECTION + UNREACHABLE_MIN.max(election * 3)).await;
    operator.agenda().waiting_for = "the load balancer loses requests".into();
    // Readiness follows a change of leaders with a delay, so only a lasting error counts.
    let began_ns = operator.now_ns();
    while let Some(because) = readiness_accuracy(&backends(&operator, &cuts).await) {
        if operator.since(began_ns) > election * OUTAGE_ELECTIONS {
            operator.report(READINESS_ACCURACY, because);
            break;
        }
        operator.sleep(POLL).await;
    }
    operator.repair_all();
    Ok(())
}

async fn fail_nodes_or_links(operator: &Operator) -> Result<Cuts, Skipped> {
    let mut nodes = operator.deployed();
    nodes.shuffle(&mut *operator.rng());
    let (some, others) = nodes.split_at(operator.draw(1..=nodes.len().div_ceil(2)));
    let kind = operator.draw(0..5);
    let cuts: Cuts = match kind {
        0 | 1 => {
            operator.note(format_args!("stops the nodes {some:?}"));
            some.iter().for_each(|id| operator.kill_somehow(*id));
            if operator.chance(0.3) {
                operator.shut_down(others[0]).await;
                operator.release(others[0]);
            }
            Vec::new()
        }
        2 => some.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))).collect(),
        _ => {
            let leaders: Vec<u32> = operator.leaders().into_iter().flatten().collect();
            let cut = |id: &u32| {
                let remote: Vec<u32> = leaders.iter().copied().filter(|leader| leader != id).collect();
                Some((*id, operator.choose(&remote)?))
            };
            let cuts: Cuts = nodes.iter().filter_map(cut).take(some.len()).collect();
            require(!cuts.is_empty(), "no group has a leader")?;
            cuts
        }
    };
    for (a, b) in &cuts {
        operator.note(format_args!("cuts the link between n{a} and n{b}"));
        operator.cut_link(*a, *b);
    }
    Ok(cuts)
}

/// Probes every running node, and reads every group through it.
async fn backends(cluster: &Cluster, cuts: &[(u32, u32)]) -> Vec<Backend> {
    let backend = async |id: u32| {
        let unready = cluster.unready_reasons(id)?;
        let reads = (0..cluster.shape().groups).map(async |group| serves(cluster, id, group).await.then_some(group));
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
    let backends = join_all(cluster.deployed().into_iter().map(backend)).await;
    backends.into_iter().flatten().collect()
}

async fn serves(cluster: &Cluster, id: u32, group: u32) -> bool {
    let read = |node| Probe::new(cluster, "probe", group).can_read(node);
    cluster.on_node(id, "probe", read).await == Some(true)
}

/// A node loses its disk, and is replaced by one with a slow disk. An evictor stops two nodes in turn, each as soon as all are ready.
pub(crate) async fn evict_within_budget(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    let storage = operator.storage_nodes();
    let replaced = operator.one_of(&storage, &target);
    let evictor = async {
        let slowdown = operator.draw_ms(0..60);
        let slow_down = |by| operator.machine(replaced).disk.change(|faults| faults.slow.by = by);
        slow_down(slowdown);
        let began_ns = operator.now_ns();
        let mut victims = storage.clone();
        victims.retain(|id| *id != replaced);
        victims.shuffle(&mut *operator.rng());
        for victim in victims.into_iter().take(2) {
            while let Some(reason) = forbids_eviction(&operator) {
                if operator.since(began_ns) > SLOW_DISK_MAX {
                    slow_down(Duration::ZERO);
                }
                operator.agenda().waiting_for = reason;
                operator.sleep(BUDGET_POLL).await;
            }
            slow_down(Duration::ZERO);
            evict(&operator, victim).await;
        }
    };
    // The replacement is polled first, and takes its node down at once.
    let replacement = replace_node(operator.clone(), Target::node(replaced), false);
    join(replacement, evictor).await.0
}

/// Why a budget of one unavailable node allows no eviction now.
fn forbids_eviction(cluster: &Cluster) -> Option<String> {
    let unavailable = |id: u32| match cluster.unready_reasons(id) {
        Some(reasons) => (!reasons.is_empty()).then(|| format!("n{id} is not ready: {reasons:?}")),
        None => Some(format!("n{id} is not running")),
    };
    cluster.deployed().into_iter().find_map(unavailable)
}

async fn evict(operator: &Operator, id: u32) {
    operator.note(format_args!("evicts n{id}, since all nodes are ready"));
    operator.shut_down(id).await;
    let failure = format!("all nodes were ready, and n{id} was evicted");
    expect_writes(operator, EVICTION_SAFETY, &failure, &operator.deployed()).await;
    operator.release(id);
}
