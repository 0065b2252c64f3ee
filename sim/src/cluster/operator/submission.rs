//! Submission of operations. Each response is compared with the [model](super::model), also during faults.
//!
//! The model gets what the node itself knows just before and just after the request, so a stale view of its peers is no violation.

use std::collections::BTreeSet;
use std::time::Duration;

use net::rt::Instant;
use node::Node;
use node::admin_api::AdminRequest;
use node::ids::{GroupId, MemberId, NodeId};
use node::operations::{AdminRequestError, AdminRequestRefused, Duty, Infeasible};
use node::peer::PeerState;
use node::service::{Query, ReadError};
use node::stream::{ReadPosition, StreamName};

use super::Operator;
use super::admin_http::pause_if_planned;
use super::model::{Connectivity, Model, Roster, RosterNode};
use crate::cluster::fault::Fault;
use crate::cluster::machine::Machine;
use crate::cluster::replicas::{known_leader, known_voters};
use crate::cluster::{Cluster, Exemption};

/// The property that a node rejects what the rules forbid.
pub(super) const ADMIN_GUARDS: &str = "admin-guards";

/// The property that it rejects nothing else.
pub(super) const NO_NEEDLESS_REJECTION: &str = "no-needless-rejection";

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node knows at one time.
struct View {
    /// `None` if it cannot be read.
    roster: Option<Roster>,
    connectivity: Connectivity,
}

pub(super) fn connectivity(node: &Node) -> Connectivity {
    let status = node.status();
    let connected = status.peers.iter().filter(|peer| peer.state == PeerState::Connected);
    let voters = status.groups.iter().map(|group| {
        let voters = known_voters(node, group.group);
        let is_applied = node.groups().applied_members(group.group).0 == std::slice::from_ref(&voters);
        is_applied.then(|| voters.into_iter().map(MemberId::node).collect())
    });
    let is_known =
        |voter: MemberId| voter == node.member_id() || status.peers.iter().any(|peer| peer.member_id == voter);
    let has_former_voter = |group: &GroupId| !known_voters(node, *group).into_iter().all(is_known);
    let leaders = status.groups.iter().map(|it| (it.term, known_leader(node, it.group)));
    Connectivity {
        with_former_voters: node.groups().ids().filter(has_former_voter).collect(),
        reachable: connected.map(|peer| peer.member_id).chain([node.member_id()]).collect(),
        voters: voters.collect(),
        leaders: leaders.collect(),
    }
}

/// The newest roster, or the newest that the node has applied; `None` if it cannot be read.
pub(crate) async fn read_roster(node: &Node, local: bool) -> Option<Roster> {
    let status = node.status();
    status.membership.cluster?;
    let deadline = Instant::now() + READ_TIMEOUT;
    let query = Query::new(StreamName::roster(), ReadPosition::Start, local, deadline);
    let mut text = Vec::new();
    match node.read(query).await {
        Ok(mut reading) => {
            while reading.left() > 0 {
                text.extend(reading.next().await.ok()?);
            }
        }
        Err(ReadError::NotFound) => {}
        Err(_) => return None,
    }
    let line = text.split(|byte| *byte == b'\n').rfind(|line| !line.is_empty());
    let stored: Roster = line.map_or_else(Roster::default, |line| {
        serde_json::from_slice(line).expect("the roster has its stored format")
    });
    let data = status.membership.data;
    if stored.nodes.values().any(|it| it.data == data) || stored.former.contains_key(&data) {
        return Some(stored);
    }
    // Without a roster that lists its directory, a node uses the members of its bootstrap record.
    let members = status.peers.iter().map(|peer| peer.member_id).chain([node.member_id()]);
    let members = members.filter(|member| status.membership.members.contains(&member.node()));
    let nodes = members.map(|member| (member.node(), RosterNode::active(member, data)));
    Some(Roster {
        version: stored.version,
        nodes: nodes.collect(),
        ..Roster::default()
    })
}

/// Submits an operation to the other nodes, until one accepts it. Returns its number if one did.
pub(super) async fn place_order(operator: &Operator, id: u32, order: &AdminRequest) -> Option<u64> {
    for other in operator.shuffled(operator.deployed_except(&[id])) {
        if let Some(number) = submit(operator, other, order).await {
            pause_if_planned(operator, number);
            return Some(number);
        }
    }
    None
}

/// Submits an operation to one node, and checks the response. Returns the number of the operation if it is accepted.
pub(super) async fn submit(cluster: &Cluster, id: u32, order: &AdminRequest) -> Option<u64> {
    let submitted = order.clone();
    let undisturbed = undisturbed_incarnations(cluster);
    let submitting = |node: Node| async move {
        let before = View {
            roster: read_roster(&node, true).await,
            connectivity: connectivity(&node),
        };
        let response = node.order(submitted).await;
        let after = View {
            connectivity: connectivity(&node),
            roster: read_roster(&node, true).await,
        };
        (response, [before, after])
    };
    let (response, views) = cluster.on_node(id, "order", submitting).await?;
    match response {
        Ok(accepted) => {
            let number = accepted.operation;
            cluster.tell(0x0bde, format_args!("operation {number} started: {order}"));
            if let Some(reason) = overlooked(order, number, &views) {
                let because = format!("n{id} accepted `{order}`, although: {reason}");
                cluster.report(ADMIN_GUARDS, because);
            }
            Some(number)
        }
        Err(reason) => {
            cluster.tell(0x0bdf, format_args!("{order} rejected: {reason}"));
            let after = undisturbed_incarnations(cluster);
            let is_same = |before| unless(before != after?, Exemption::RequestToImpairedNode);
            if !is_justified(cluster, order, &reason, &views, undisturbed.and_then(is_same)) {
                let because = format!("n{id} rejected `{order}` for a reason that does not apply: {reason}");
                cluster.report(NO_NEEDLESS_REJECTION, because);
            }
            None
        }
    }
}

fn unless(applies: bool, obstacle: Exemption) -> Result<(), Exemption> {
    if applies { Err(obstacle) } else { Ok(()) }
}

/// `undisturbed` fails with the fault, restart or operation that has affected the cluster during the request.
fn is_justified(
    cluster: &Cluster,
    order: &AdminRequest,
    reason: &AdminRequestRefused,
    [before, after]: &[View; 2],
    undisturbed: Result<(), Exemption>,
) -> bool {
    let is_excused = |due: Result<(), Exemption>| due.inspect_err(|obstacle| cluster.exempt(*obstacle)).is_err();
    let (Some(old), Some(new)) = (&before.roster, &after.roster) else {
        return is_excused(undisturbed);
    };
    let views = [&before.connectivity, &after.connectivity];
    let rosters = [old, new].into_iter();
    let mut models = rosters.flat_map(|roster| views.map(|view| Model(roster, view)));
    match reason {
        AdminRequestRefused::Unavailable(_) => {
            let is_connected = models.all(|model| model.0.nodes.keys().all(|node| model.reaches(*node)));
            let has_leaders = views[0].leaders.iter().all(|(_, leader)| leader.is_some());
            let has_election = !has_leaders || views[0].leaders != views[1].leaders;
            // A node that a procedure has just lost still looks connected.
            let deployed = cluster.deployed();
            let is_complete = old.nodes.keys().all(|node| deployed.contains(&(node.0 as u32)));
            let due = undisturbed
                .and(unless(!is_connected, Exemption::RequestToImpairedNode))
                .and(unless(!is_complete, Exemption::RequestToSpareNode))
                .and(unless(has_election, Exemption::RequestWithoutLeader))
                .and(unless(old.version != new.version, Exemption::SlowOperation));
            is_excused(due)
        }
        AdminRequestRefused::Harmful(Infeasible::DiskFull(..) | Infeasible::NoSpace { .. }) => {
            has_filled_disks(cluster)
        }
        // With a placement, a node that looks connected counts as unreachable if it does not report its free space in time.
        AdminRequestRefused::Harmful(
            Infeasible::Unreachable(_, Duty::Vote)
            | Infeasible::GroupUnavailable(_)
            | Infeasible::NoQuorumOfVoters(_)
            | Infeasible::NoSuccessor(_),
        ) if new.placement.is_some() || creates_placement(order, new) => {
            models.any(|model| model.justifies(order, reason)) || is_excused(undisturbed)
        }
        // It may have begun and ended during the request.
        AdminRequestRefused::Invalid(AdminRequestError::Busy { number, .. })
            if !old.operations.contains_key(number) =>
        {
            new.operations.contains_key(number)
        }
        AdminRequestRefused::Invalid(AdminRequestError::Busy { .. }) => {
            models.any(|model| model.justifies(order, reason))
        }
        // After several concurrent changes, the node may have decided on a version in between.
        _ => new.version > old.version + 1 || models.any(|model| model.justifies(order, reason)),
    }
}

/// Whether the free space of any disk was reduced in this run.
pub(super) fn has_filled_disks(cluster: &Cluster) -> bool {
    cluster.has_had(|fault| matches!(fault, Fault::FullDisk(_) | Fault::FillDisk { .. } | Fault::ImpedeJoin))
}

/// The incarnation of each machine, if all nodes are intact and running members, no operation is open, and all faults were healed
/// a while ago. Otherwise the first obstacle.
fn undisturbed_incarnations(cluster: &Cluster) -> Result<Vec<u64>, Exemption> {
    let serves = |id| {
        let node = cluster.machine(id).node();
        node.is_some_and(|node| node.status().membership.bootstrapped)
    };
    let is_impaired = !cluster.is_healed() || !cluster.deployed().into_iter().all(serves);
    unless(is_impaired, Exemption::RequestToImpairedNode)?;
    unless(cluster.open_operation().is_some(), Exemption::SlowOperation)?;
    let state = cluster.state();
    unless(state.has_forgotten, Exemption::RequestAfterDataLoss)?;
    let has_lost_data = !state.damaged.is_subset(&state.rejoining);
    unless(has_lost_data, Exemption::RequestToSpareNode)?;
    unless(!state.corruption.machines.is_empty(), Exemption::RequestNeedsRepair)?;
    Ok(cluster.machines().iter().map(Machine::incarnation).collect())
}

/// Whether a node runs, and is connected to exactly these nodes, itself among them.
pub(super) fn is_connected_to(cluster: &Cluster, id: u32, nodes: &[u32]) -> bool {
    let expected: BTreeSet<NodeId> = nodes.iter().map(|id| NodeId((*id).into())).collect();
    cluster.machine(id).node().is_some_and(|node| {
        let reachable = connectivity(&node).reachable.into_iter();
        reachable.map(MemberId::node).collect::<BTreeSet<_>>() == expected
    })
}

/// Whether an order gives a roster its first placement, and is therefore assessed by the planner.
fn creates_placement(order: &AdminRequest, roster: &Roster) -> bool {
    match *order {
        AdminRequest::Move { .. } => true,
        AdminRequest::Set { voters } => voters < roster.nodes.len(),
        _ => false,
    }
}

/// Why the roster forbids an operation that was accepted. Connectivity is not judged: it may change after the node has checked it.
fn overlooked(order: &AdminRequest, number: u64, [before, after]: &[View; 2]) -> Option<AdminRequestRefused> {
    let (old, new) = (before.roster.as_ref()?, after.roster.as_ref()?);
    let is_decided_on_old = new.version == old.version + 1 && new.operations.contains_key(&number);
    let mut reasons = Model(old, &before.connectivity).rejections(order).into_iter();
    reasons.find(|reason| match reason {
        AdminRequestRefused::Invalid(AdminRequestError::NoNewDirectory(_)) => false,
        AdminRequestRefused::Invalid(_) => is_decided_on_old,
        _ => false,
    })
}
