//! Procedures that change the members: `docs/operations/clusters.md` and `docs/operations/recovery.md#a-node-is-lost`.

use node::config::ColdBackend;
use node::ids::NodeId;
use node::operations::AdminRequest;

use super::mistakes::{
    add_routes, expose_admission_without_routes, keep_former_member, wipe_bootstrap_node_without_routes,
};
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::operator::operations::{has_joined, removal, remove_set_aside};
use crate::cluster::operator::submission::place_order;
use crate::cluster::operator::{Operator, Outcome, VOTERS, require};
use crate::engine::Down;

/// Starts spare machines until the cluster has so many nodes. `without_routes`: a single node gets no `cluster.routes` at first.
pub(crate) async fn grow(operator: Operator, nodes: u32, without_routes: bool) -> Outcome {
    let members = operator.deployed();
    let spare = (1..=operator.shape().nodes).filter(|id| !members.contains(id));
    let joining: Vec<u32> = spare.take((nodes as usize).saturating_sub(members.len())).collect();
    require(!joining.is_empty(), "the cluster already has that many nodes")?;
    let single = members.first().copied().filter(|_| members.len() == 1);
    if let Some(single) = single {
        operator.shut_down(single).await;
        operator.change_deployment(|deployment| {
            deployment.is_clustered = true;
            deployment.bootstrap_node = single;
            deployment.without_routes = without_routes.then_some(single);
            if deployment.backend == ColdBackend::Local {
                deployment.backend = ColdBackend::None;
            }
        });
    }
    for id in &joining {
        operator.renew(operator.machine(*id));
        operator.machine(*id).state().is_spare = false;
    }
    single.iter().chain(&joining).for_each(|id| operator.release(*id));
    if let Some(single) = single.filter(|_| without_routes) {
        expose_admission_without_routes(&operator, single, &joining).await;
        add_routes(&operator, single).await;
    }
    Ok(())
}

/// Removes a node. `is_lost`: its machine is gone before.
pub(crate) async fn shrink(operator: Operator, target: Target, is_lost: bool) -> Outcome {
    let (mut members, storage) = (operator.deployed(), operator.storage_nodes());
    members.retain(|id| storage != [*id] && operator.voters() != [*id]);
    require(!members.is_empty(), "the cluster has only one node")?;
    let id = operator.one_of(&members, &target);
    if storage.len() <= VOTERS {
        operator.scrub().await;
    }
    let is_lost = is_lost && storage.len() >= VOTERS;
    if is_lost {
        retire(&operator, id);
    }
    remove(&operator, id, is_lost).await;
    Ok(())
}

/// Orders the removal of a node until it is done, and wipes its machine.
pub(super) async fn remove(operator: &Operator, id: u32, lost: bool) {
    operator.state().lifecycle.may_exit.insert(id);
    let order = removal(id, lost);
    let has_forgotten = |other: u32| {
        let node = operator.machine(other).node();
        node.is_some_and(|node| !node.status().membership.members.contains(&NodeId(id.into())))
    };
    while !operator.deployed_except(&[id]).into_iter().all(has_forgotten) {
        if operator.open_operation().is_none() {
            place_order(operator, id, &order).await;
        }
        operator.wait_for(format!("n{id} is still a member")).await;
    }
    if !lost {
        retire(operator, id);
    }
}

/// Takes a machine out of the deployment, and wipes it.
pub(super) fn retire(operator: &Operator, id: u32) {
    lose_directory(operator, id);
    operator.machine(id).state().is_spare = true;
}

pub(super) fn lose_directory(operator: &Operator, id: u32) {
    operator.kill(id, Down::PowerLoss);
    keep_former_member(operator, id);
    operator.renew(operator.machine(id));
}

/// A node loses its disk, and an empty one takes its place. `without_routes`: it first starts as a bootstrap node without routes.
pub(crate) async fn replace_node(operator: Operator, target: Target, without_routes: bool) -> Outcome {
    operator.require_redundancy()?;
    let id = operator.member_for(&target);
    // Only a storage node can be a bootstrap node.
    if without_routes && operator.storage_nodes().contains(&id) {
        wipe_bootstrap_node_without_routes(&operator, id).await;
    } else {
        lose_directory(&operator, id);
    }
    replace_directory(&operator, id).await;
    Ok(())
}

/// Starts a node with an empty directory, and orders its replacement until it is a member.
async fn replace_directory(operator: &Operator, id: u32) {
    operator.release(id);
    while !has_joined(operator, id) {
        operator.wait_for(format!("n{id} has not rejoined")).await;
        if operator.open_operation().is_none() {
            let node = NodeId(id.into());
            place_order(operator, id, &AdminRequest::Replace { node }).await;
        }
    }
}

/// A node loses its index, or any bit of its journal flips. It repairs that, or quarantines its directory and is rebuilt from its peers.
pub(crate) async fn rebuild_node(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    let id = operator.member_for(&target);
    if operator.chance(0.5) {
        lose_index(&operator, id);
    } else {
        operator.scrub().await;
        corrupt_journal(&operator, id);
    }
    await_rebuild(&operator, id).await
}

/// A member loses the file `identity` or `starts`, and is rebuilt without an operator.
pub(crate) async fn lose_small_file(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    let id = operator.member_for(&target);
    operator.quiesce().await;
    operator.kill(id, Down::PowerLoss);
    let path = if operator.chance(0.5) { "identity" } else { "starts" };
    operator.machine(id).disk.truncate(path, operator.draw(0..100));
    expect_corrupt_data(&operator, id);
    await_rebuild(&operator, id).await
}

/// As [`rebuild_node`], with a page of the journal that the disk cannot read until all of it is written.
pub(crate) async fn make_journal_unreadable(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    let id = operator.member_for(&target);
    operator.scrub().await;
    if let Some((path, offset)) = corrupt_journal(&operator, id) {
        operator.machine(id).disk.make_unreadable(&path, offset);
    }
    await_rebuild(&operator, id).await
}

pub(super) async fn await_rebuild(operator: &Operator, id: u32) -> Outcome {
    operator.release(id);
    operator.settle().await;
    operator.scrub().await;
    delete_quarantine(operator, id).await;
    Ok(())
}

pub(super) async fn delete_quarantine(operator: &Operator, id: u32) {
    while let Err(error) = remove_set_aside(operator, id).await {
        let pending = format!("the quarantined data of n{id} cannot be deleted: {error}");
        operator.wait_for(pending).await;
    }
}

pub(super) fn lose_index(cluster: &Cluster, id: u32) {
    cluster.kill(id, Down::PowerLoss);
    cluster.machine(id).index.lose();
    cluster.record_corruption();
    expect_corrupt_data(cluster, id);
}

/// Returns the file and the offset of the flipped bit.
fn corrupt_journal(cluster: &Cluster, id: u32) -> Option<(String, u64)> {
    cluster.kill(id, Down::PowerLoss);
    cluster.state().corruption.machines.insert(id);
    expect_corrupt_data(cluster, id);
    cluster.machine(id).disk.rot_somewhere("journal")
}

pub(super) fn expect_corrupt_data(cluster: &Cluster, id: u32) {
    let mut state = cluster.state();
    state.rebuilding.insert(id);
    state.lifecycle.may_exit.insert(id);
}
