//! A rolling change of the Raft timeouts, during which a leader is cut off and asked for reads. `lease-safety` judges its responses.

use std::time::Duration;

use futures_util::future::join;

use super::probe::Probe;
use crate::cluster::Cluster;
use crate::cluster::deployment::LONG_ELECTION;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome, POLL};

/// A little longer than the long lease.
const READ_FOR: Duration = Duration::from_millis(LONG_ELECTION.as_millis() as u64 / 2 + 500);

/// One voter gets longer timeouts, and possibly others after it. The change is then reverted, that voter last.
pub(crate) async fn change_timeouts(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    let group = operator.any_group();
    let first = operator.one_of(&operator.voters_of(group), &target);
    let mut others = operator.deployed();
    others.retain(|id| *id != first);
    operator.shut_down(first).await;
    restart_with_timeouts(&operator, &[first], true).await;
    operator.reach_placement().await;
    if operator.make_leader(group, first).await {
        let share = [0.0, 0.0, 0.5, 1.0, 1.0][operator.draw(0..5)];
        let followers: Vec<u32> = others.iter().copied().filter(|_| operator.chance(share)).collect();
        if !followers.is_empty() {
            restart_with_timeouts(&operator, &followers, true).await;
            // Until then the leader has no responses with the long promise.
            operator.sleep(READ_FOR).await;
        }
        operator.isolate(first);
        let restarts = async {
            restart_with_timeouts(&operator, &followers, false).await;
            // A promise must outlast any number of restarts.
            while operator.chance(0.5) {
                others.retain(|_| operator.chance(0.9));
                restart_with_timeouts(&operator, &others, false).await;
            }
        };
        join(restarts, read_on(&operator, first, group)).await;
        operator.repair_network();
    }
    restart_with_timeouts(&operator, &[first], false).await;
    // A node that restarts before then still keeps the long promise, which no later check would allow for.
    operator.sleep(LONG_ELECTION + POLL * 5).await;
    Ok(())
}

async fn restart_with_timeouts(operator: &Operator, nodes: &[u32], are_long: bool) {
    for id in operator.shuffled(nodes.to_vec()) {
        operator.kill_somehow(id);
        operator.machine(id).state().has_long_timeouts = are_long;
        operator.start_and_wait(id).await;
    }
}

async fn read_on(cluster: &Cluster, id: u32, group: u32) {
    let machine = cluster.machine(id);
    for _ in 0..READ_FOR.as_millis() / POLL.as_millis() {
        if let Some(node) = machine.node() {
            let look = Probe::new(cluster, "probe", group).can_read(node);
            drop(cluster.engine().spawn_on(machine.host, "probe", look));
        }
        cluster.sleep(POLL).await;
    }
}
