//! A bootstrap and a forced recovery beside running members whose addresses they lack. Neither may create a second history.

use std::time::Duration;

use futures_util::future::join;
use net::rt;
use node::Node;
use node::config::{Config, ExistingBackup};
use node::ids::NodeId;

use super::recovery::expect_rejected_recovery;
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::machine::Machine;
use crate::cluster::operator::{Operator, Outcome, POLL};
use crate::engine::Down;

/// How long members take to reach the longest pause between their connection attempts.
const BACKOFF: Duration = Duration::from_secs(2);

/// How long the empty nodes run: longer than a bootstrap node listens.
pub(super) const RUN_FOR: Duration = Duration::from_secs(5);

/// Two nodes start with empty disks, as the first nodes of a cluster that has grown: they have routes only to each other. The other
/// members may be unable to reach the bootstrap node. Then both get their disks back.
pub(crate) async fn wipe_first_nodes(operator: Operator) -> Outcome {
    let nodes = operator.shuffled(operator.storage_nodes());
    operator.require_redundancy()?;
    operator.quiesce().await;
    let (first, second) = (nodes[0], nodes[1]);
    operator.shut_down(first).await;
    operator.shut_down(second).await;
    operator.sleep(BACKOFF).await;
    if operator.chance(0.5) {
        let others = operator.deployed_except(&[first, second]);
        others.into_iter().for_each(|other| operator.cut_link(first, other));
    }
    let run = async |id: u32, route: u32| {
        let mut config = operator.config(id);
        // Only the running members are to prevent the bootstrap.
        config.cold.existing_backup = ExistingBackup::Ignore;
        if let Some(section) = &mut config.cluster {
            section.bootstrap_node_id = NodeId(first.into());
            section.routes = vec![operator.machine(route).authority()];
        }
        let machine = operator.machine(id).substitute(operator.engine());
        if gets_a_cluster(&operator, &machine, config, RUN_FOR).await {
            let because = format!("n{id} belongs to a new cluster, while members of the first one are running");
            operator.report("at-most-one-cluster", because);
        }
    };
    join(run(first, second), run(second, first)).await;
    operator.repair_network();
    operator.release(first);
    operator.release(second);
    Ok(())
}

/// Runs a node that no invariant observes for a while. Returns whether it has become a member of a cluster.
pub(super) async fn gets_a_cluster(cluster: &Cluster, machine: &Machine, config: Config, limit: Duration) -> bool {
    cluster.engine().boot(machine.host);
    let environment = cluster.environment(machine, &config);
    let run = async move {
        let started = Node::start(config, environment).await;
        let node = started.expect("an empty directory can be used");
        while node.status().membership.cluster.is_none() {
            rt::sleep(POLL).await;
        }
    };
    let run = cluster.engine().spawn_on(machine.host, "node", run);
    let ended = rt::timeout(limit, run).await;
    cluster.kill_machine(machine, Down::Crash);
    matches!(ended, Ok(Ok(())))
}

/// All other members move to new addresses while a node is down, and the operator recovers the cluster from it.
pub(crate) async fn recover_stale_node(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    let stale = operator.voter_for(&target);
    operator.shut_down(stale).await;
    let config = operator.config(stale);
    // It would not find the nodes that move.
    operator.agenda().former_member = None;
    let mut others = operator.shuffled(operator.deployed());
    others.retain(|id| *id != stale);
    for id in &others {
        operator.shut_down(*id).await;
        operator.machine(*id).state().moves += 1;
    }
    for id in operator.shuffled(others) {
        operator.start_and_wait(id).await;
    }
    operator.sleep(BACKOFF).await;
    expect_rejected_recovery(&operator, stale, &config).await;
    // It must learn the new addresses before another procedure relies on them.
    operator.settle().await;
    operator.sleep(BACKOFF).await;
    Ok(())
}
