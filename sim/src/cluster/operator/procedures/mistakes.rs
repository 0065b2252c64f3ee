//! Operator mistakes. None may harm the cluster.

use std::time::Duration;

use net::rt;
use node::config::{Cluster as ClusterSection, Config};
use node::ids::NodeId;
use node::{Ending, Node};

use super::membership::lose_directory;
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::machine::Machine;
use crate::cluster::operator::operations::has_joined;
use crate::cluster::operator::{Operator, Outcome, Skipped, require};
use crate::disk::DiskCopy;
use crate::engine::Down;
use crate::index::IndexCopy;

/// How long a node that must exit may run.
pub(super) const EXITS_WITHIN: Duration = Duration::from_secs(30);

/// How long a node runs without routes: longer than it waits for peers before it bootstraps a cluster.
const MISTAKE_LASTS: Duration = Duration::from_secs(5);

/// A copy of a data directory, and the configuration of its node.
pub(crate) struct DirectoryCopy {
    config: Config,
    disk: DiskCopy,
    index: IndexCopy,
}

pub(super) fn copy_directory(cluster: &Cluster, id: u32) -> DirectoryCopy {
    let machine = cluster.machine(id);
    DirectoryCopy {
        config: cluster.config(id),
        disk: machine.disk.copy(),
        index: machine.index.copy(),
    }
}

/// Keeps the directory of a node that leaves the cluster, for [`start_former_member`].
pub(super) fn keep_former_member(operator: &Operator, id: u32) {
    let copy = copy_directory(operator, id);
    operator.agenda().former_member = Some(copy);
}

/// A node is started with a configuration that contradicts its data directory, and then with the right one.
pub(crate) async fn misconfigure(operator: Operator, target: Target) -> Outcome {
    let id = operator.member_for(&target);
    operator.quiesce().await;
    operator.shut_down(id).await;
    let mut config = operator.config(id);
    let section = config.cluster.clone().unwrap_or_else(|| ClusterSection {
        name: "sim".into(),
        bootstrap_node_id: NodeId(id.into()),
        ..ClusterSection::default()
    });
    let mistake = operator.draw(0..3);
    match mistake {
        0 => config.server.node_id.0 += 10,
        1 if operator.deployed().len() > 1 => {
            let name = "other".into();
            config.cluster = Some(ClusterSection { name, ..section });
        }
        _ => {
            let groups = Some(operator.shape().groups + 1);
            config.cluster = Some(ClusterSection { groups, ..section });
        }
    }
    let machine = operator.machine(id);
    let before = machine.disk.copy();
    if !exits(&operator, machine, config).await {
        let because = format!("n{id} started with a configuration that contradicts its data directory");
        operator.report("misconfiguration-rejected", because);
    } else if let Some(path) = machine.disk.first_change_since(&before) {
        let because = format!("n{id} failed to start, but modified `{path}`");
        operator.report("startup-atomicity", because);
    }
    operator.release(id);
    Ok(())
}

/// A bootstrap node without routes loses its disk, and starts empty. It must learn from its peers that the cluster exists.
pub(super) async fn wipe_bootstrap_node_without_routes(operator: &Operator, id: u32) {
    // Without any contact to them, it could not tell this from its first start.
    operator.quiesce().await;
    lose_directory(operator, id);
    operator.change_deployment(|deployment| deployment.without_routes = Some(id));
    operator.boot(id);
    operator.sleep(MISTAKE_LASTS).await;
    add_routes(operator, id).await;
    operator.resume_faults();
}

/// A bootstrap node without routes has no way to find its cluster again, so it must admit no other nodes. If it does, it loses its disk
/// while they are unreachable, which shows the second cluster.
pub(super) async fn expose_admission_without_routes(operator: &Operator, id: u32, joining: &[u32]) {
    operator.sleep(MISTAKE_LASTS).await;
    if joining.iter().any(|other| has_joined(operator, *other)) {
        operator.quiesce().await;
        operator.isolate(id);
        lose_directory(operator, id);
        operator.boot(id);
        operator.sleep(MISTAKE_LASTS).await;
        operator.repair_network();
    }
}

pub(super) async fn add_routes(operator: &Operator, id: u32) {
    operator.shut_down(id).await;
    operator.change_deployment(|deployment| deployment.without_routes = None);
    operator.release(id);
}

/// A copy of the directory of a running node is started on another machine.
pub(crate) async fn clone_node(operator: Operator, target: Target) -> Outcome {
    // The clone of a sole voter has a quorum by itself.
    require(operator.voters().len() > 1, "there is only one voter")?;
    let id = operator.member_for(&target);
    operator.quiesce().await;
    if !copy_exits(&operator, copy_directory(&operator, id)).await {
        operator.report("clone-fencing", format!("a clone of n{id} did not exit"));
    }
    Ok(())
}

/// The directory that was last removed, replaced or given up for lost is started again on another machine.
pub(crate) async fn start_former_member(operator: Operator) -> Outcome {
    let former = operator.agenda().former_member.take();
    let former = former.ok_or(Skipped("no member was removed"))?;
    let id = former.config.server.node_id;
    operator.quiesce().await;
    if !copy_exits(&operator, former).await {
        operator.report("former-member-fencing", format!("the former member n{id} did not exit"));
    }
    Ok(())
}

async fn copy_exits(operator: &Operator, copy: DirectoryCopy) -> bool {
    exits(operator, operator.outsider(), install_on_outsider(operator, &copy)).await
}

/// Puts a copy on the machine outside of the cluster, and returns the configuration to start it with.
pub(super) fn install_on_outsider(cluster: &Cluster, copy: &DirectoryCopy) -> Config {
    let (machine, mut config) = (cluster.outsider(), copy.config.clone());
    machine.disk.restore_copy(&copy.disk);
    machine.index.restore_copy(&copy.index);
    machine.give_address(&mut config);
    config
}

/// Runs a node that no invariant observes and no init system restarts, for at most this long. Returns why it failed to start or
/// exited, if it did.
pub(super) async fn run_unobserved(
    operator: &Operator,
    machine: &Machine,
    config: Config,
    limit: Duration,
) -> Option<Ending> {
    operator.agenda().waiting_for = "the node that was started by mistake has not exited".into();
    machine.state().incarnation += 1;
    operator.engine().boot(machine.host);
    let environment = operator.environment(machine, &config);
    let run = async move {
        match Node::start(config, environment).await {
            Ok(node) => node.fatal().await,
            Err(error) => Ending::from(error),
        }
    };
    let run = operator.engine().spawn_on(machine.host, "node", run);
    let ending = rt::timeout(limit, run).await;
    operator.kill_machine(machine, Down::Crash);
    let ending = ending.ok()?.ok()?;
    operator.note(format_args!("sees the node exit: {ending}"));
    Some(ending)
}

/// The same for a node that must exit. Returns whether it did.
pub(super) async fn exits(operator: &Operator, machine: &Machine, config: Config) -> bool {
    run_unobserved(operator, machine, config, EXITS_WITHIN).await.is_some()
}

/// Empties the machine outside of the cluster, and returns the configuration of a new node on it.
pub(super) fn renew_outsider(operator: &Operator) -> (&Machine, Config) {
    let (machine, mut config) = (operator.outsider(), operator.config(operator.any_storage_node()));
    machine.replace();
    config.server.node_id = NodeId(machine.id.into());
    machine.give_address(&mut config);
    (machine, config)
}
