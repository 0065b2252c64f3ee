//! Procedures after the loss of a quorum, which may lose acknowledged writes: `docs/operations/backup.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::config::{Config, NodeRole};
use node::ids::{GroupId, NodeId};
use node::keys::Key;
use node::recovery::{self, Directory, Report, Request, Site};
use node::{Ending, FatalError};

use super::membership::{delete_quarantine, lose_index, retire};
use super::mistakes::{EXITS_WITHIN, install_on_outsider, keep_former_member, run_unobserved};
use crate::cluster::Cluster;
use crate::cluster::checks::durability::durable_on;
use crate::cluster::chunks::corrupt_one_of;
use crate::cluster::fault::Target;
use crate::cluster::machine::Machine;
use crate::cluster::operator::restore::{
    finish_restore, forget_members, lose_all, outcome, prepare_restore, record_rollback,
};
use crate::cluster::operator::{Operator, Outcome, VOTERS, require};
use crate::cluster::truncation::{check_kept, cut_unindexed_end};
use crate::engine::Down;

/// How long nodes with corrupt data run before the operator gives them up: long enough to be quarantined.
const CORRUPT_NODES_RUN: Duration = Duration::from_secs(3);

/// The arguments of `holdfast recover`.
#[derive(Clone, Default)]
pub(super) struct Arguments {
    pub(super) dry_run: bool,
    /// Without `--lost`, which otherwise has all machines.
    pub(super) names_no_node: bool,
    /// The machines whose directories are given with `--from`.
    pub(super) others: BTreeSet<u32>,
    pub(super) accepted_losses: BTreeSet<GroupId>,
}

/// All nodes are lost under load, and the cluster is restored with so many.
pub(crate) async fn restore(operator: Operator, nodes: u32) -> Outcome {
    lose_cluster(&operator, nodes).await?;
    // Without a `[cluster]` section, a node has the default number of groups.
    let is_clustered = operator.deployed().len() > 1 || operator.shape().groups != node::config::GROUPS_DEFAULT;
    operator.change_deployment(|deployment| deployment.is_clustered = is_clustered);
    restore_by_command(&operator).await;
    start_restored(&operator).await;
    Ok(())
}

/// All nodes are lost under load. So many empty machines are deployed, but not started.
pub(super) async fn lose_cluster(operator: &Operator, nodes: u32) -> Outcome {
    operator.require_backup()?;
    wait_for_backup(operator).await;
    operator.sleep(operator.draw_ms(0..1500)).await;
    operator.agenda().former_member = None;
    // One that has a quorum by itself would go on for a while.
    if let [first, ..] = operator.voters()[..]
        && operator.voters().len() >= VOTERS
    {
        keep_former_member(operator, first);
    }
    lose_all(operator);
    let nodes = nodes.clamp(1, operator.shape().nodes);
    for machine in operator.machines() {
        let mut state = machine.state();
        state.is_spare = machine.id > nodes;
        state.is_held = true;
    }
    operator.change_deployment(|deployment| deployment.bootstrap_node = 1);
    Ok(())
}

pub(super) async fn restore_by_command(operator: &Operator) {
    operator.agenda().waiting_for = "the restore is not prepared".into();
    if prepare_restore(operator).await.is_ok() {
        return;
    }
    // Frequent faults may interrupt every attempt.
    operator.end_faults().await;
    if let Err(error) = prepare_restore(operator).await {
        operator.report("restore-completion", format!("the restore failed: {error}"));
    }
}

pub(super) async fn start_restored(operator: &Operator) {
    record_rollback(operator);
    operator.deployed().into_iter().for_each(|id| operator.release(id));
    operator.settle().await;
    finish_restore(operator);
    if operator.chance(0.5) {
        recover_superseded_member(operator).await;
    }
}

/// The operator finds a directory of the cluster from before its restore, and tries to recover from it.
async fn recover_superseded_member(operator: &Operator) {
    let former = operator.agenda().former_member.take();
    let Some(former) = former else { return };
    wait_for_backup(operator).await;
    let config = install_on_outsider(operator, &former);
    let recovered = recover_on(operator, operator.outsider(), &config, &Arguments::default()).await;
    if recovered.is_ok() {
        let because = "a directory from before the restore was recovered";
        operator.report("single-active-cluster", because);
    }
    operator.agenda().former_member = Some(former);
}

/// A quorum is lost under load, and this node becomes a cluster by itself. Other directories may survive, too, and
/// then each has a corrupt record that only the other has intact.
pub(crate) async fn force_recovery(operator: Operator, target: Target) -> Outcome {
    require(operator.voters().len() > 1, "there is only one voter")?;
    recover(operator, target, false).await
}

/// The same from a single directory, which may be that of a single node. If it `is_damaged`, it must be rebuilt.
pub(crate) async fn recover(operator: Operator, target: Target, is_damaged: bool) -> Outcome {
    let mut survivor = operator.member_for(&target);
    if operator.role_of(survivor) == NodeRole::Edge {
        survivor = operator.any_of(operator.voters()).expect("there are several voters");
    }
    let config = operator.config(survivor);
    if operator.voters().len() > 1 && operator.chance(0.2) {
        recover_beside_running_members(&operator, survivor).await;
    }
    if is_damaged && operator.chance(0.7) {
        repair_small_file(&operator, survivor).await;
    }
    let mut backed_up = BTreeMap::new();
    if operator.has_backup() {
        backed_up = operator.state().applied_marks.clone();
        wait_for_backup(&operator).await;
    }
    operator.scrub().await;
    let mut others = other_survivors(&operator, survivor);
    others.retain(|_| !is_damaged);
    if is_damaged && operator.is_spread() && operator.role_of(survivor) == NodeRole::Storage {
        let has_replica = (0..operator.shape().groups).any(|group| operator.voters_of(group).contains(&survivor));
        require(has_replica, "the only directory that survives has no replica")?;
    }
    lose_quorum(&operator, survivor, &others).await;
    let mut kept = backed_up;
    for id in [survivor].into_iter().chain(others.clone()) {
        operator.shut_down(id).await;
    }
    let damaged = is_damaged.then(|| cut_unindexed_end(&operator, survivor)).flatten();
    for id in [survivor].into_iter().chain(others.clone()) {
        for (group, index) in committed_on(&operator, id).await {
            let best = kept.entry(group).or_default();
            *best = index.max(*best);
        }
    }
    if let Some(&other) = others.first() {
        corrupt_one_of(&operator, survivor, other);
        corrupt_one_of(&operator, other, survivor);
    }
    let mut arguments = Arguments {
        others,
        ..Arguments::default()
    };
    let groups = 0..operator.shape().groups;
    if !operator.has_backup() && groups.clone().any(|group| !kept.contains_key(&group)) {
        recover_without_a_copy(&operator, survivor, &config, &arguments).await;
    }
    for group in groups {
        if *kept.entry(group).or_default() == 0 || is_damaged {
            arguments.accepted_losses.insert(GroupId(group));
        }
    }
    forget_members(&operator);
    for (group, index) in &kept {
        operator.checks().comes_back(*group, *index, false);
    }
    operator.state().applied_marks = kept;
    operator.change_deployment(|deployment| deployment.bootstrap_node = survivor);
    if operator.chance(0.2) {
        recover_as_edge(&operator, survivor, &config, &arguments).await;
    }
    if !arguments.others.is_empty() && operator.chance(0.3) {
        operator.machine(survivor).disk.fill(0);
    }
    operator.maybe_lose_power_soon(survivor);
    while let Err(error) = prepare_recovery(&operator, survivor, &config, &arguments).await {
        operator.machine(survivor).disk.repair();
        start_during_import(&operator, survivor, &config).await;
        operator.retry_later(error).await;
    }
    if operator.machine(survivor).disk.is_filled() {
        operator.machine(survivor).disk.repair();
    }
    if let Some(segments) = damaged {
        check_kept(&operator, survivor, &segments);
        delete_quarantine(&operator, survivor).await;
    }
    arguments.others.into_iter().for_each(|id| retire(&operator, id));
    if operator.role_of(survivor) != NodeRole::Storage {
        operator.change_deployment(|deployment| deployment.promoted = Some(survivor));
    }
    record_rollback(&operator);
    operator.state().lifecycle.is_recovering = true;
    operator.release(survivor);
    operator.settle().await;
    operator.state().lifecycle.is_recovering = false;
    finish_restore(&operator);
    Ok(())
}

/// The directory of a single node is archived and unpacked. Its next start must renew the incarnations by itself.
pub(crate) async fn unpack_directory(operator: Operator) -> Outcome {
    let &[id] = &operator.deployed()[..] else {
        return require(false, "the node has peers");
    };
    operator.quiesce().await;
    operator.scrub().await;
    let restores = || Some(operator.machine(id).node()?.service().membership.restore_count());
    let before = restores();
    operator.shut_down(id).await;
    operator.kill(id, Down::PowerLoss);
    let kept = committed_on(&operator, id).await;
    forget_members(&operator);
    for (group, index) in &kept {
        operator.checks().comes_back(*group, *index, false);
    }
    operator.state().applied_marks = kept;
    operator.machine(id).disk.unpack();
    record_rollback(&operator);
    operator.state().lifecycle.is_recovering = true;
    operator.release(id);
    operator.settle().await;
    operator.state().lifecycle.is_recovering = false;
    finish_restore(&operator);
    if restores().is_some_and(|after| Some(after) <= before) {
        operator.report(
            "copy-detection",
            format!("n{id} has kept its incarnations in an unpacked directory"),
        );
    }
    Ok(())
}

/// A bit flips in a file without stream data. The recovery must restore that file, and change nothing else.
async fn repair_small_file(operator: &Operator, id: u32) {
    operator.quiesce().await;
    operator.shut_down(id).await;
    operator.kill(id, Down::PowerLoss);
    let path = if operator.chance(0.5) { "identity" } else { "starts" };
    let disk = &operator.machine(id).disk;
    // With further damage, a single node needs a forced recovery.
    let is_corrupt = operator.is_damaged(id) || operator.state().corruption.machines.contains(&id);
    if let Some(intact) = disk.durable(path).filter(|_| !is_corrupt) {
        // The first line has no checksum, and the last one ignores letter case.
        let len = intact.len() as u64;
        disk.rot(path, operator.draw(len / 3..len * 2 / 3), operator.draw(0..8));
        let result = prepare_recovery(operator, id, &operator.config(id), &Arguments::default()).await;
        if result.is_err() || disk.durable(path) != Some(intact) {
            let because = format!("the recovery of n{id} has not restored the file `{path}`: {result:?}");
            operator.report("damaged-data-retention", because);
        }
        delete_quarantine(operator, id).await;
    }
    operator.release(id);
    operator.settle().await;
    operator.resume_faults();
}

/// The other machines whose directories survive. Mostly they and the survivor have a voter of every group.
fn other_survivors(operator: &Operator, survivor: u32) -> BTreeSet<u32> {
    let mut survivors = BTreeSet::from([survivor]);
    if operator.is_spread() && operator.role_of(survivor) == NodeRole::Storage {
        for group in 0..operator.shape().groups {
            let voters = operator.voters_of(group);
            let is_covered = voters.iter().any(|id| survivors.contains(id));
            // Without a replica of any group, there is nothing to recover.
            if operator.chance(if is_covered { 0.2 } else { 0.8 }) || group == 0 && !is_covered {
                survivors.extend(operator.choose(&voters));
            }
        }
    }
    if !operator.is_spread() && operator.voters().len() >= VOTERS && operator.chance(0.4) {
        survivors.extend(operator.any_of(operator.voters().into_iter().filter(|id| *id != survivor)));
    }
    survivors.remove(&survivor);
    survivors
}

/// The operator has not accepted the loss of a group of which no copy is left.
async fn recover_without_a_copy(cluster: &Cluster, id: u32, config: &Config, arguments: &Arguments) {
    if prepare_recovery(cluster, id, config, arguments).await.is_ok() {
        let because = format!("n{id} was recovered without a copy of every group");
        cluster.report("restore-completion", because);
    }
}

/// The survivor is configured as an edge node, which cannot have replicas.
async fn recover_as_edge(cluster: &Cluster, id: u32, config: &Config, arguments: &Arguments) {
    let mut config = config.clone();
    config.server.role = NodeRole::Edge;
    if prepare_recovery(cluster, id, &config, arguments).await.is_ok() {
        let because = format!("the edge node n{id} was recovered");
        cluster.report("misconfiguration-rejected", because);
    }
}

/// If a recovery was interrupted while it copied groups, the operator starts the node instead of repeating it.
async fn start_during_import(operator: &Operator, id: u32, config: &Config) {
    let machine = operator.machine(id);
    let identity = machine.disk.durable("identity").unwrap_or_default();
    let is_importing = String::from_utf8_lossy(&identity).contains("importing");
    if !is_importing {
        return;
    }
    let ending = run_unobserved(operator, machine, config.clone(), EXITS_WITHIN).await;
    // A start that gets further has opened groups whose index and journal may disagree.
    if !matches!(ending, Some(Ending::Failed(FatalError::Start(_)))) {
        let because = format!("n{id} started although its recovery is unfinished");
        operator.report("restore-completion", because);
    }
}

/// The operator takes the other nodes for lost, though they run. Neither a dry run nor the rejected recovery may change anything.
async fn recover_beside_running_members(operator: &Operator, id: u32) {
    operator.quiesce().await;
    operator.shut_down(id).await;
    expect_rejected_recovery(operator, id, &operator.config(id)).await;
}

/// Runs `holdfast recover` on a stopped node while other members run, and starts the node again.
pub(super) async fn expect_rejected_recovery(operator: &Operator, id: u32, config: &Config) {
    // What is not synced would otherwise be lost later, and look like a change.
    operator.kill(id, Down::PowerLoss);
    let disk = &operator.machine(id).disk;
    let before = disk.copy();
    let mut arguments = Arguments {
        dry_run: true,
        accepted_losses: GroupId::all(operator.shape().groups).collect(),
        ..Arguments::default()
    };
    let _report = prepare_recovery(operator, id, config, &arguments).await;
    arguments.dry_run = false;
    if prepare_recovery(operator, id, config, &arguments).await.is_ok() {
        let because = format!("n{id} was recovered while other members were running");
        operator.report("single-active-cluster", because);
    } else if let Some(path) = disk.first_change_since(&before) {
        let because = format!("a rejected recovery modified `{path}` on n{id}");
        operator.report("startup-atomicity", because);
    }
    operator.release(id);
    operator.settle().await;
    operator.resume_faults();
}

/// All nodes but the survivors are lost. The first may have fallen behind before, and the lost ones may have run with corrupt data.
async fn lose_quorum(operator: &Operator, survivor: u32, other_survivors: &BTreeSet<u32>) {
    if operator.chance(0.5) {
        operator.isolate(survivor);
        operator.sleep(operator.draw_ms(0..3000)).await;
        operator.repair_network();
    }
    let mut others = operator.deployed();
    others.retain(|id| *id != survivor && !other_survivors.contains(id));
    if operator.chance(0.4) {
        others.iter().for_each(|id| lose_index(operator, *id));
        others.iter().for_each(|id| operator.boot(*id));
        operator.sleep(CORRUPT_NODES_RUN).await;
    }
    others.into_iter().for_each(|id| retire(operator, id));
}

/// The last committed entry of each group that is on the synced disk of a stopped node. Groups of which it certainly has no copy
/// are left out.
async fn committed_on(cluster: &Cluster, id: u32) -> BTreeMap<u32, u64> {
    let machine = cluster.machine(id);
    let logs = durable_on(cluster, machine).await;
    let state = cluster.state();
    let last = |group| {
        if machine.index.rows().contains_key(&Key::Released { group }.encode()) {
            return None;
        }
        let applied = machine.durably_applied(group);
        let log = logs.as_ref().and_then(|logs| logs.get(&group.0));
        let entries = log.into_iter().flat_map(|log| &log.entries);
        let committed = entries.filter(|(index, term)| state.applied_terms.get(&(group.0, **index)) == Some(term));
        let may_have_copy = logs.is_none() || log.is_some();
        let last = committed.map(|(index, _)| *index).chain(applied).max();
        last.or(may_have_copy.then_some(0))
    };
    let groups = GroupId::all(cluster.shape().groups);
    groups.filter_map(|group| Some((group.0, last(group)?))).collect()
}

/// Runs `holdfast recover` on a stopped node.
async fn prepare_recovery(cluster: &Cluster, id: u32, config: &Config, arguments: &Arguments) -> Result<(), String> {
    recover_on(cluster, cluster.machine(id), config, arguments)
        .await
        .map(drop)
}

pub(super) async fn recover_on(
    cluster: &Cluster,
    machine: &Machine,
    config: &Config,
    arguments: &Arguments,
) -> Result<Report, String> {
    let config = config.clone();
    machine.state().incarnation += 1;
    cluster.engine().boot(machine.host);
    let environment = cluster.environment(machine, &config);
    let directory = |other: &u32| Directory {
        name: format!("n{other}"),
        disk: cluster.machine(*other).disk.mount(),
        index: cluster.machine(*other).index.mount(),
    };
    let request = Request {
        dry_run: arguments.dry_run,
        others: arguments.others.iter().map(directory).collect(),
        accepted_losses: arguments.accepted_losses.clone(),
        lost_nodes: cluster
            .machines()
            .iter()
            .filter(|_| !arguments.names_no_node)
            .map(|it| NodeId(it.id.into()))
            .collect(),
        accepts_damage: true,
    };
    let index = machine.index.clone();
    let site = Site {
        disk: environment.disk,
        index: environment.index,
        open_index: Box::new(move || Ok(index.mount())),
        other_files: Box::new(()),
        cold: environment.cold,
        encryption: None,
        rng: environment.rng,
        clock: environment.clock,
    };
    let prepare = async move { recovery::prepare(&config, site, request, &mut ()).await };
    let prepared = cluster.engine().spawn_on(machine.host, "recover", prepare).await;
    cluster.kill_machine(machine, Down::PowerLoss);
    outcome(prepared)
}

/// Waits until the backup of every group has what is applied now.
pub(super) async fn wait_for_backup(operator: &Operator) {
    // Right after the bootstrap, the id of the cluster has not been observed, and `backup_gap` would find no gap.
    while operator.state().clusters.id().is_none() && !operator.exempts_majority_corruption() {
        operator.wait_for("the id of the cluster is unknown").await;
    }
    let marks = operator.state().applied_marks.clone();
    while let Some(incomplete) = operator.backup_gap(&marks) {
        operator.wait_for(incomplete).await;
    }
}
