//! Operations outside of procedures: each is requested until a node accepts it, and is supervised until it ends.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use node::admin_api::{AdminRequest, OperationState};
use node::cluster::quarantine::{self, Denied, QuarantineError};
use node::config::NodeRole;
use node::ids::{GroupId, MemberId, NodeId};
use node::operations::OpenOperation;
use node::server::request_quarantine;
use node::{Ending, Node, RestartReason, StartError};

use super::Operator;
use super::moves::{is_active_in_roster, is_inactive_in_roster};
use super::submission::place_order;
use crate::cluster::Cluster;
use crate::cluster::checks::members::{check_quarantine, holders_beside};
use crate::cluster::machine::Machine;
use crate::cluster::replicas::{known_voters, machine_of};
use crate::engine::{Down, HostId};

/// How long it may take until a cancelled operation is taken back.
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(2);

/// The pause between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// How often an order is refused before the operator cancels an operation that is in its way.
const ATTEMPTS_BEFORE_CANCEL: u32 = 10;

/// How often the operator looks whether a restart of all nodes has ended before it is cancelled.
pub(super) const LOOKS_AT_RESTART: u32 = 40;

/// The same for a leadership transfer, which waits for the next round of balancing.
const LOOKS_AT_TRANSFER: u32 = 12;

/// How often in a row the operator sees no such operation before it believes that there is none: nodes that have just started know of none yet.
const LOOKS_WITHOUT_OPERATION: u32 = 4;

/// The property that operations are paused, resumed, cancelled and completed as documented.
pub(super) const OPERATION_CONTROL: &str = "operation-control";

/// A machine loses its disk, and no operator comes.
pub(crate) fn lose_disk(cluster: &Cluster, machine: &Machine) {
    // The operator of a node that is yet to become a member again does not expect a second loss.
    if !cluster.is_rejoining(machine.id) {
        cluster.kill(machine.id, Down::PowerLoss);
        machine.replace();
        cluster.state().lost_disks.insert(machine.id);
    }
}

/// A machine loses its disk, and becomes a new member with an empty one.
pub(crate) fn replace_disk(operator: &Operator, machine: &Machine) {
    let id = machine.id;
    if !operator.state().rejoining.insert(id) {
        return;
    }
    operator.kill(id, Down::PowerLoss);
    operator.renew(machine);
    operator.spawn(|operator| async move { rejoin(&operator, id, true).await });
}

/// A machine loses power and its data is damaged. Its node finds that out when it starts, and the others fill it again.
pub(crate) fn refill_after(operator: &Operator, machine: &Machine, damage: impl FnOnce()) {
    let id = machine.id;
    if operator.state().lost_disks.contains(&id) {
        return replace_disk(operator, machine);
    }
    if !operator.state().rejoining.insert(id) {
        return;
    }
    operator.state().rebuilding.insert(id);
    operator.kill(id, Down::PowerLoss);
    damage();
    operator.spawn(|operator| async move {
        rejoin(&operator, id, false).await;
        // What was set aside is no longer needed.
        let removed = remove_set_aside(&operator, id).await;
        let line = format_args!("n{id}: quarantined data deleted: {}", removed.is_ok());
        operator.tell(0x0be0, line);
    });
}

pub(super) async fn remove_set_aside(cluster: &Cluster, id: u32) -> io::Result<()> {
    let disk = cluster.machine(id).disk.mount();
    let mut folders = vec![format!("{}/journal", quarantine::FOLDER), quarantine::FOLDER.into()];
    let files = cluster.machine(id).disk.durable_files();
    let recovered = files.iter().filter(|path| path.starts_with("damaged/recovery-"));
    folders.extend(recovered.filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned())));
    for folder in folders {
        for name in disk.list(&folder).await? {
            disk.remove(&format!("{folder}/{name}")).await?;
        }
        disk.sync_dir(&folder).await?;
    }
    Ok(())
}

/// What the program does with damaged data before a start.
pub(crate) async fn set_damage_aside(cluster: &Cluster, id: u32) -> io::Result<()> {
    let machine = cluster.machine(id);
    let disk = machine.disk.mount();
    if quarantine::is_ordered(&*disk).await? {
        machine.index.wipe();
        quarantine::set_aside(disk).await?;
        cluster.note_renewed(id);
    }
    Ok(())
}

/// A node has started that is to be filled again: it waits for that, or its damage was not found.
pub(crate) fn note_refill(cluster: &Cluster, id: u32, node: &Node) {
    if cluster.machine(id).index.is_corrupt() {
        return;
    }
    let waits = node.status().membership.cluster.is_none();
    let mut state = cluster.state();
    if state.rebuilding.remove(&id) && !waits {
        state.rejoining.remove(&id);
    }
}

/// What the program does when the node refuses to start. `holders` had their data when the start began.
pub(crate) async fn refused(cluster: &Cluster, id: u32, error: StartError, holders: BTreeSet<u64>) -> Ending {
    // A node that cannot rebuild its index asks its peers by itself.
    if matches!(error, StartError::Quarantined) {
        check_quarantine(cluster, id, holders);
    }
    let is_damage = error.is_damage();
    let failed = Ending::from(error);
    // A single node must be denied.
    let asks = cluster.state().rebuilding.contains(&id) || cluster.deployed().len() == 1;
    if !is_damage || !asks {
        return failed;
    }
    let (config, disk) = (cluster.config(id), cluster.machine(id).disk.mount());
    let holders = holders_beside(cluster, id);
    match request_quarantine(&config, disk, None, &cluster.engine().rng().fork("quarantine")).await {
        Ok(()) => {
            check_quarantine(cluster, id, holders);
            Ending::StartAgain(RestartReason::Quarantine)
        }
        // It is repeated.
        Err(QuarantineError::Identity(_) | QuarantineError::Denied(Denied::Unconfirmed(_))) => failed,
        Err(QuarantineError::Denied(Denied::NoPeers | Denied::Occupied)) => {
            let mut state = cluster.state();
            state.rebuilding.remove(&id);
            state.rejoining.remove(&id);
            failed
        }
    }
}

/// A node is removed. Then its machine gets an empty disk, and joins as a new member.
pub(crate) fn leave_and_rejoin(operator: &Operator, machine: &Machine) {
    let id = machine.id;
    if !may_leave(operator, id) {
        return;
    }
    operator.spawn(|operator| async move {
        carry_out(&operator, id, removal(id, false)).await;
        operator.kill(id, Down::Crash);
        operator.renew(operator.machine(id));
        // If its removal was cancelled at the end, its place is not free.
        rejoin(&operator, id, true).await;
    });
}

pub(super) fn removal(id: u32, lost: bool) -> AdminRequest {
    let node = NodeId(id.into());
    AdminRequest::Remove { node, lost }
}

/// Whether this node may stop voting for a while. It must be intact, and a majority of the others. If so, it counts as rejoining.
fn may_leave(cluster: &Cluster, id: u32) -> bool {
    let is_damaged = cluster.state().damaged.contains(&id);
    let may = !is_damaged && cluster.may_damage(id) && cluster.state().rejoining.insert(id);
    cluster.state().leaving.extend(may.then_some(id));
    may
}

/// A node is drained, and activated again.
pub(crate) fn drain_and_activate(operator: &Operator, machine: &Machine) {
    let id = machine.id;
    if operator.role_of(id) != NodeRole::Storage || !may_leave(operator, id) {
        return;
    }
    operator.state().draining.insert(id);
    operator.spawn(|operator| async move {
        let node = NodeId(id.into());
        carry_out(&operator, id, AdminRequest::Drain { node }).await;
        carry_out(&operator, id, AdminRequest::Activate { node }).await;
        note_rejoined(&operator, id);
    });
}

/// All nodes or some restart, one after the other, unless another operation is in progress. If one does not return, that is cancelled.
pub(crate) fn restart_in_turn(operator: &Operator) {
    // An empty list stands for all.
    let count = [0, 0, 0, 1, 2][operator.draw(0..5)];
    let named = operator.shuffled(operator.deployed()).into_iter().take(count);
    let nodes = named.map(|id| NodeId(id.into())).collect();
    let order = AdminRequest::Restart { nodes, version: None };
    supervise_operation(operator, order, LOOKS_AT_RESTART);
}

/// A node becomes the leader of a random group, unless another operation is in progress. If it does not, that is cancelled.
pub(crate) fn transfer_leadership(operator: &Operator, machine: &Machine) {
    let group = GroupId(operator.any_group());
    let node = NodeId(machine.id.into());
    supervise_operation(operator, AdminRequest::Transfer { group, node }, LOOKS_AT_TRANSFER);
}

/// Submits an operation once, and cancels it if it is still open after so many looks.
pub(super) fn supervise_operation(operator: &Operator, order: AdminRequest, looks_max: u32) {
    operator.agenda().restarts += 1;
    operator.spawn(|operator| async move {
        let members = operator.deployed().into_iter().filter(|id| !operator.is_rejoining(*id));
        let incarnations: Vec<(u32, u64)> = members.map(|id| (id, operator.incarnation(id))).collect();
        let number = place_order(&operator, 0, &order).await;
        let (mut looks, mut looks_without) = (0, 0);
        while looks_without < LOOKS_WITHOUT_OPERATION || !has_no_operation(&operator).await {
            operator.sleep(PAUSE).await;
            looks += 1;
            let is_open = operator.known_operation().is_some_and(|open| open.order == order);
            let is_unknown = most_others(&operator, 0).is_none();
            looks_without = if is_open || is_unknown { 0 } else { looks_without + 1 };
            let waits_in_vain = operator.machines().iter().any(|machine| machine.state().removed);
            if is_open && (looks >= looks_max || waits_in_vain) {
                cancel_operation(&operator);
            }
        }
        if let (Some(number), AdminRequest::Restart { nodes, .. }) = (number, &order) {
            check_restart(&operator, number, nodes, &incarnations).await;
        }
        operator.agenda().restarts -= 1;
    });
}

/// Checks that a rolling restart that is reported as done has left none of its nodes in the incarnation from before the order.
async fn check_restart(cluster: &Cluster, number: u64, named: &[NodeId], incarnations: &[(u32, u64)]) {
    let operation = cluster.roster().await.and_then(|mut it| it.operations.remove(&number));
    let is_done = operation.is_some_and(|operation| operation.state == OperationState::Done);
    for &(id, incarnation) in incarnations {
        // Another operator may have removed it while the order was on its way.
        let is_due = (named.is_empty() || named.contains(&NodeId(id.into()))) && !cluster.is_rejoining(id);
        if is_done && is_due && cluster.incarnation(id) == incarnation {
            let because = format!("the rolling restart {number} is done, but n{id} has not restarted");
            cluster.report(OPERATION_CONTROL, because);
        }
    }
}

pub(crate) fn cancel_operation(cluster: &Cluster) {
    for (host, node) in cluster.others(0) {
        let cancelling = async move { drop(node.cancel_operation().await) };
        drop(cluster.engine().spawn_on(host, "cancel", cancelling));
    }
}

/// A node restarts at another port. The others hear of it from the node itself.
pub(crate) fn change_address(operator: &Operator, machine: &Machine) {
    operator.kill(machine.id, Down::Crash);
    machine.state().moves += 1;
    // It would not find the node.
    operator.agenda().former_member = None;
    operator.boot(machine.id);
}

/// The same, if they are enough to know what the cluster has agreed on.
fn most_others(cluster: &Cluster, id: u32) -> Option<Vec<(HostId, Node)>> {
    let others = cluster.others(id);
    (others.len() * 2 >= cluster.deployed().len()).then_some(others)
}

/// Starts a node without data, and waits until it is a member with copies of everything. From then on it counts as intact. Unless it is
/// added by itself, it is ordered to take the place of the lost one.
pub(super) async fn rejoin(operator: &Operator, id: u32, mut is_ordered: bool) {
    let node = NodeId(id.into());
    let replace = AdminRequest::Replace { node };
    operator.boot(id);
    let mut cancel_at = ATTEMPTS_BEFORE_CANCEL;
    for attempt in 1_u32.. {
        if std::mem::take(&mut operator.machine(id).state().is_rejected) {
            // Its operation was cancelled: the cluster never takes this disk again.
            operator.kill(id, Down::Crash);
            operator.renew(operator.machine(id));
            operator.boot(id);
            is_ordered = true;
        }
        if is_ordered && !has_joined(operator, id) && place_order(operator, id, &replace).await.is_none() {
            // A restart waits for every node, and an operation on this one perhaps for a disk that it had before.
            let is_stuck =
                |open: OpenOperation| matches!(open.order, AdminRequest::Restart { .. }) || open.order == replace;
            if attempt >= cancel_at && operator.known_operation().is_some_and(is_stuck) {
                cancel_operation(operator);
                // Longer each time: the next one may be this very order, whose node is slow to start.
                cancel_at = 2 * attempt + ATTEMPTS_BEFORE_CANCEL;
            }
        }
        operator.sleep(PAUSE).await;
        if !operator.is_rejoining(id) {
            // Its damage was not found, or it cannot be filled again.
            return;
        }
        if has_joined(operator, id) && is_in_service(operator, id).await && is_settled(operator, id).await {
            return note_rejoined(operator, id);
        }
    }
}

/// Has an order carried out, again if it was cancelled.
async fn carry_out(operator: &Operator, id: u32, order: AdminRequest) {
    loop {
        while !has_effect(operator, id, &order).await {
            place_order(operator, id, &order).await;
            operator.sleep(PAUSE).await;
        }
        // One that was cancelled may have changed the groups already, and is taken back only now.
        operator.sleep(TAKEN_BACK_WITHIN).await;
        if has_effect(operator, id, &order).await {
            return;
        }
    }
}

/// Whether the node is in service after an activation, or out of it after another order.
async fn has_effect(cluster: &Cluster, id: u32, order: &AdminRequest) -> bool {
    match order {
        AdminRequest::Activate { .. } => is_in_service(cluster, id).await,
        _ => has_left(cluster, id) && (!may_lack_votes(cluster) || is_inactive_in_roster(cluster, id).await),
    }
}

/// Whether a node in service may vote in no group. Of an even number of nodes, one is a learner.
fn may_lack_votes(cluster: &Cluster) -> bool {
    cluster.is_spread() || cluster.deployed().len().is_multiple_of(2) || cluster.state().lifecycle.has_begun
}

async fn is_in_service(cluster: &Cluster, id: u32) -> bool {
    match may_lack_votes(cluster) {
        true => is_active_in_roster(cluster, id).await,
        false => votes(cluster, id),
    }
}

/// Whether a node with an empty disk has become a member. Such a member has an epoch in its id.
pub(super) fn has_joined(cluster: &Cluster, id: u32) -> bool {
    let node = cluster.machine(id).node();
    node.is_some_and(|node| node.member_id() != MemberId(u64::from(id)))
}

/// Whether no other node counts this one as a member, or as one that leaves.
fn has_left(cluster: &Cluster, id: u32) -> bool {
    let counts = |(_, other): &(HostId, Node)| {
        let mut voters = other.groups().ids().flat_map(|group| known_voters(other, group));
        other.open_operation().is_some() || voters.any(|voter| voter.node() == NodeId(id.into()))
    };
    most_others(cluster, id).is_some_and(|others| !others.iter().any(counts))
}

/// Whether all others count this node as a voter of every group, and no operation is open that may change that.
fn votes(cluster: &Cluster, id: u32) -> bool {
    let Some(node) = cluster.machine(id).node() else {
        return false;
    };
    let member = node.member_id();
    let counts = |(_, other): &(HostId, Node)| {
        let groups = other.groups().status();
        groups.iter().all(|group| group.voters.contains(&member))
    };
    cluster.open_operation().is_none() && most_others(cluster, id).is_some_and(|others| others.iter().all(counts))
}

/// Whether a majority confirms that this node is a member for good. Nodes that have just started know of no operation that is open.
async fn is_settled(cluster: &Cluster, id: u32) -> bool {
    let asking = |node: Node| async move { node.is_settled(node.member_id()).await };
    matches!(cluster.on_node(id, "settled", asking).await, Some(Ok(true)))
}

/// Whether a majority confirms that no operation is open. After a loss of power, nodes know of none until they have a leader.
pub(super) async fn has_no_operation(cluster: &Cluster) -> bool {
    for machine in cluster.machines() {
        if is_settled(cluster, machine.id).await {
            return true;
        }
    }
    false
}

fn note_rejoined(cluster: &Cluster, id: u32) {
    let mut state = cluster.state();
    state.rejoining.remove(&id);
    state.leaving.remove(&id);
    state.draining.remove(&id);
    state.damaged.remove(&id);
    state.replaced_disks.remove(&id);
    state.lost_disks.remove(&id);
}

/// A group of a spread cluster to which a replica is being added.
pub(super) fn unfinished_move(cluster: &Cluster) -> Option<String> {
    let is_redundant = cluster.is_spread() && cluster.storage_nodes().len() > 2;
    let mut nodes = cluster.members().filter_map(Machine::node).filter(|_| is_redundant);
    nodes.find_map(|node| {
        let groups = node.groups();
        let mut led = groups.ids().filter(|group| groups.leading_term(*group).is_some());
        led.find_map(|group| {
            let (voters, all) = groups.applied_members(group);
            let mut others = all.iter().filter(|it| voters.iter().any(|set| !set.contains(it)));
            let moving = others.find(|member| cluster.role_of(machine_of(**member)) == NodeRole::Storage)?;
            Some(format!("group {group}: the replica on n{} is moving", moving.node()))
        })
    })
}
