//! A drill of the admin API: "Change the nodes of a cluster" in `docs/operations/clusters.md`. No other faults are
//! injected meanwhile, so the [model](crate::cluster::operator::model) determines every response.

use std::time::Duration;

use futures_util::future::join_all;
use node::Node;
use node::admin_api::{Accepted, AdminRequest, ClusterScrub, Operation, OperationState, Role, ScrubState};
use node::ids::{GroupId, MemberId, NodeId};
use rand::seq::SliceRandom;

use super::availability::SPACE_POLL;
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::operator::admin_http::{Reply, admin, admin_request, send_from};
use crate::cluster::operator::model::{Connectivity, Model, Roster};
use crate::cluster::operator::operations::OPERATION_CONTROL;
use crate::cluster::operator::submission::{
    ADMIN_GUARDS, NO_NEEDLESS_REJECTION, connectivity, has_filled_disks, read_roster, submit,
};
use crate::cluster::operator::{Operator, Outcome, POLL};
use crate::cluster::replicas::known_voters;
use crate::invariant::{Violation, ensure, violated};

/// How long an operation may take: a node gets no leadership for ten seconds after its disk was full, and balancing has pauses.
const COMPLETES_WITHIN: Duration = Duration::from_secs(30);

/// A connection to a node that has lost power looks open until its peer pings it.
const PING_WITHIN: Duration = Duration::from_secs(2);

/// How many requests are in flight at once.
const CONCURRENCY: usize = 8;

/// The id of no node, group or operation.
const UNKNOWN: u32 = 999;

type Checked<T = ()> = Result<T, Violation>;

/// Returns the body of a response that has the expected status.
fn expect_status(request: &str, reply: Reply, expected: u16) -> Checked<String> {
    let property = if expected < 400 {
        NO_NEEDLESS_REJECTION
    } else {
        ADMIN_GUARDS
    };
    let found = match reply {
        Some((status, body)) if status == expected => return Ok(body),
        Some((status, body)) => format!("{status} {body}"),
        None => "no response".to_owned(),
    };
    violated(property, format_args!("{request}: expected {expected}, got {found}"))
}

fn parse_scrub(body: &str) -> ClusterScrub {
    serde_json::from_str(body).expect("the response has its documented format")
}

fn to_json(order: &AdminRequest) -> String {
    serde_json::to_string(order).expect("an order can be written as JSON")
}

/// Checks the guards of the admin API on the healthy cluster, and then while a node is drained, stopped or made a leader.
pub(crate) async fn admin_drill(operator: Operator, target: Target) -> Outcome {
    operator.quiesce().await;
    operator.scrub().await;
    operator.sleep(PING_WITHIN).await;
    if has_filled_disks(&operator) {
        operator.sleep(SPACE_POLL + POLL).await;
    }
    operator.wait_for_connections(&operator.deployed()).await;
    let id = operator.one_of(&operator.storage_nodes(), &target);
    operator.record(drill(&operator, id).await);
    operator.repair_network();
    Ok(())
}

async fn drill(operator: &Operator, id: u32) -> Checked {
    check_malformed_requests(operator, id).await?;
    check_scrub(operator, id).await?;
    check_guards(operator).await?;
    // A self-repair would change the roster between its reading and the requests that are judged by it.
    let may_lose_node = operator.require_redundancy().is_ok() && !operator.repairs_itself();
    if may_lose_node && operator.chance(0.8) {
        let has_outage = operator.chance(0.5);
        drill_drain(operator, id).await?;
        if !has_outage {
            return Ok(());
        }
        operator.reach_placement().await;
    } else {
        drill_transfer(operator, id).await?;
    }
    if may_lose_node {
        drill_outage(operator, id).await?;
    }
    Ok(())
}

/// A random running node.
fn any_node(cluster: &Cluster, except: u32) -> u32 {
    let mut nodes = cluster.deployed_except(&[except]);
    nodes.retain(|id| cluster.machine(*id).node().is_some());
    cluster.choose(&nodes).unwrap_or(except)
}

async fn expect(cluster: &Cluster, id: u32, line: &str, body: &str, status: u16) -> Checked<String> {
    let reply = admin(cluster, id, line, body).await;
    expect_status(&format!("n{id}: {line} {body}"), reply, status)
}

async fn check_malformed_requests(cluster: &Cluster, id: u32) -> Checked {
    let oversized = " ".repeat(5000);
    let table = [
        ("POST operations", "", 400),
        ("POST operations", r#"{"do":"drain"}"#, 400),
        ("POST operations", r#"{"do":"dissolve","node":1}"#, 400),
        ("POST operations", r#"{"do":"remove","node":1,"lots":true}"#, 400),
        ("POST operations/check", oversized.as_str(), 413),
        ("GET operations/999", "", 404),
        ("POST operations/999/pause", "", 404),
        ("POST operations/999/cancel", "", 404),
        ("GET operations/999/resume", "", 405),
        ("DELETE operations", "", 405),
        ("POST nodes", "", 405),
        ("GET operations", "", 200),
        ("GET nodes", "", 200),
        ("POST purge-log", "", 200),
    ];
    for (line, body, status) in table {
        expect(cluster, id, line, body, status).await?;
    }
    // Without access rules, neither another machine nor a web page may change the cluster.
    let has_rules = cluster.settings().access.has_rules();
    let status = if has_rules { 404 } else { 403 };
    let head = || admin_request(cluster, id, "POST operations/999/cancel");
    let remote = send_from(cluster, cluster.clients()[0], head(), "").await;
    expect_status("an admin request from another machine", remote, status)?;
    let page = head().header("origin", "http://page.example");
    let page = send_from(cluster, cluster.machine(id).host, page, "").await;
    expect_status("an admin request from a web page", page, status).map(drop)
}

/// A scrub that one node starts must finish on all of them. All journals have just been repaired.
async fn check_scrub(operator: &Operator, id: u32) -> Checked {
    let (mut body, mut has_started) = (String::new(), false);
    for _ in 0..COMPLETES_WITHIN.as_millis() / POLL.as_millis() {
        // A connection may not be restored yet after a partition. The response then names the node as unreachable.
        if !has_started {
            let started = parse_scrub(&expect(operator, id, "POST scrub", "", 202).await?);
            let is_unreachable = |state: &ScrubState| matches!(state, ScrubState::Unreachable { .. });
            has_started = !started.nodes.iter().any(|node| is_unreachable(&node.state));
        }
        operator.wait_for("the requested scrub has not finished").await;
        body = expect(operator, any_node(operator, 0), "GET scrub", "", 200).await?;
        let scrub = parse_scrub(&body);
        let is_intact = |state: &ScrubState| matches!(state, ScrubState::Finished(report) if report.corrupt == 0);
        let intact = scrub.nodes.iter().filter(|node| is_intact(&node.state));
        if intact.map(|node| node.node.0 as u32).eq(operator.deployed()) {
            return Ok(());
        }
    }
    let because = format!("a scrub has not verified every journal after {COMPLETES_WITHIN:?}: {body}");
    Err(Violation::new(OPERATION_CONTROL, because))
}

/// What a node decides on: the newest roster, and its connectivity.
async fn state_on(cluster: &Cluster, id: u32) -> Checked<(Roster, Connectivity)> {
    let read = |node: Node| async move { Some((read_roster(&node, false).await?, connectivity(&node))) };
    let state = cluster.on_node(id, "roster", read).await.flatten();
    state.ok_or_else(|| Violation::new(NO_NEEDLESS_REJECTION, format!("n{id} cannot read the roster")))
}

/// Every kind of operation on every node, and on one that does not exist.
fn all_orders(operator: &Operator) -> Vec<AdminRequest> {
    let restart = |nodes| AdminRequest::Restart { nodes, version: None };
    let (group, unknown) = (GroupId(operator.shape().groups), NodeId(UNKNOWN.into()));
    let mut orders = vec![
        restart(Vec::new()),
        restart(vec![unknown]),
        AdminRequest::Add { node: unknown },
    ];
    let node = NodeId(any_node(operator, 0).into());
    orders.push(AdminRequest::Transfer { group, node });
    for node in operator.deployed().into_iter().chain([UNKNOWN]) {
        let node = NodeId(node.into());
        let group = GroupId(operator.any_group());
        orders.extend([
            AdminRequest::Replace { node },
            AdminRequest::Remove { node, lost: false },
            AdminRequest::Remove { node, lost: true },
            AdminRequest::Drain { node },
            AdminRequest::Activate { node },
            AdminRequest::Transfer { group, node },
        ]);
        if operator.is_spread() {
            let from = NodeId(any_node(operator, 0).into());
            orders.push(AdminRequest::Move { group, from, to: node });
        }
    }
    orders.shuffle(&mut *operator.rng());
    orders
}

/// Sends a dry run of every operation to a random node, and submits those that must be rejected. None may leave a trace.
async fn check_guards(operator: &Operator) -> Checked {
    let id = any_node(operator, 0);
    let (roster, connectivity) = state_on(operator, id).await?;
    let model = Model(&roster, &connectivity);
    for orders in all_orders(operator).chunks(CONCURRENCY) {
        let checks = join_all(orders.iter().map(|order| check_guard(operator, id, model, order))).await;
        checks.into_iter().collect::<Checked>()?;
    }
    let (after, _) = state_on(operator, id).await?;
    let is_unchanged = after.operations.keys().eq(roster.operations.keys());
    let because = format_args!("a dry run or a rejected request started an operation");
    ensure(is_unchanged, OPERATION_CONTROL, because)
}

async fn check_guard(cluster: &Cluster, id: u32, model: Model<'_>, order: &AdminRequest) -> Checked {
    let (is_forbidden, body) = (!model.rejections(order).is_empty(), to_json(order));
    let status = if is_forbidden { 409 } else { 200 };
    expect(cluster, id, "POST operations/check", &body, status).await?;
    let is_accepted = is_forbidden && submit(cluster, id, order).await.is_some();
    let because = format_args!("n{id} accepted `{order}`, but rejected its dry run");
    ensure(!is_accepted, ADMIN_GUARDS, because)
}

/// Starts an operation that must be accepted, and returns its number.
async fn start_operation(cluster: &Cluster, order: &AdminRequest) -> Checked<u64> {
    let body = expect(cluster, any_node(cluster, 0), "POST operations", &to_json(order), 202).await?;
    let accepted: Accepted = serde_json::from_str(&body).expect("the response has its documented format");
    Ok(accepted.operation)
}

/// Waits until an operation is done. `observe` is called at each poll.
async fn complete(operator: &Operator, number: u64, mut observe: impl FnMut() + Send) -> Checked {
    let mut reply = None;
    for _ in 0..COMPLETES_WITHIN.as_millis() / POLL.as_millis() {
        reply = admin(operator, any_node(operator, 0), &format!("GET operations/{number}"), "").await;
        observe();
        let body = reply.as_ref().map_or("", |(_, body)| body);
        let operation = serde_json::from_str::<Operation>(body).ok();
        if operation.is_some_and(|operation| operation.state == OperationState::Done) {
            return Ok(());
        }
        operator.wait_for(format!("operation {number} is not done")).await;
    }
    let because = format!("operation {number} is not done after {COMPLETES_WITHIN:?}: {reply:?}");
    Err(Violation::new(OPERATION_CONTROL, because))
}

/// Checks that some node has applied such voters in each group, as it must have once an operation is done.
fn ensure_voters(cluster: &Cluster, order: &AdminRequest, are_wanted: impl Fn(&[NodeId]) -> bool) -> Checked {
    (0..cluster.shape().groups).try_for_each(|group| {
        let has_them = cluster.others(0).iter().any(|(_, node)| {
            let (voters, _) = node.groups().applied_members(GroupId(group));
            let nodes: Vec<NodeId> = voters.iter().flatten().copied().map(MemberId::node).collect();
            voters.len() == 1 && are_wanted(&nodes)
        });
        let because = format_args!("`{order}` is done, but group {group} has other voters");
        ensure(has_them, OPERATION_CONTROL, because)
    })
}

/// A node is drained. Its activation is paused, and then resumed or cancelled.
async fn drill_drain(operator: &Operator, id: u32) -> Checked {
    let node = NodeId(id.into());
    let (drain, activate) = (AdminRequest::Drain { node }, AdminRequest::Activate { node });
    let number = start_operation(operator, &drain).await?;
    complete(operator, number, || ()).await?;
    ensure_voters(operator, &drain, |voters| !voters.contains(&node))?;
    for action in ["pause", "resume", "cancel"] {
        let line = format!("POST operations/{number}/{action}");
        expect(operator, any_node(operator, 0), &line, "", 409).await?;
    }
    check_guards(operator).await?;

    // No leader promotes a node that has missed three heartbeats, so the pause precedes every promotion. The node still counts as
    // connected for some seconds.
    // With a placement the request asks the node for its free space, so the partition follows it.
    if !operator.is_spread() {
        operator.isolate(id);
        operator.sleep(operator.settings().raft.heartbeat * 3).await;
    }
    let paused = submit(operator, any_node(operator, id), &activate).await;
    operator.isolate(id);
    let number = match paused {
        Some(number) if drill_pause(operator, id, number).await? => number,
        _ => {
            operator.repair_network();
            operator.wait_for_connections(&operator.deployed()).await;
            start_operation(operator, &activate).await?
        }
    };
    complete(operator, number, || ()).await?;
    // An odd number of voters is not increased by one.
    ensure_voters(operator, &activate, |voters| {
        voters.contains(&node) || voters.len() % 2 == 1
    })
}

/// Pauses the activation of a partitioned node, and heals the partition. Returns whether it is then resumed or done, and not
/// cancelled.
async fn drill_pause(operator: &Operator, id: u32, number: u64) -> Checked<bool> {
    let node = NodeId(id.into());
    let control = |action: &str| format!("POST operations/{number}/{action}");
    let reply = admin(operator, any_node(operator, id), &control("pause"), "").await;
    // A leader acts on the pause in the step after it has applied it.
    for other in operator.deployed_except(&[id]) {
        state_on(operator, other).await?;
    }
    let step = operator.settings().raft.heartbeat;
    operator.sleep(step * 2).await;
    let without_vote = groups_without_voter(operator, node);
    let marks = operator.highest_applied();
    operator.repair_network();
    let has_caught_up = || {
        let groups = operator.machine(id).node().map(|node| operator.replicas_on(&node));
        let mut groups = groups.into_iter().flatten();
        groups.all(|status| status.applied.map(|entry| entry.index) >= marks.get(&status.group.0).copied())
    };
    while !has_caught_up() {
        operator.wait_for(format!("n{id} has not caught up")).await;
    }
    operator.wait_for_connections(&operator.deployed()).await;
    operator.sleep(step * 3).await;
    let (mut roster, _) = state_on(operator, any_node(operator, 0)).await?;
    let state = roster.operations.remove(&number).unwrap_or_default().state;
    if state == OperationState::Done {
        // No group had anything left to begin, which the caller checks.
        return Ok(true);
    }
    expect_status(&control("pause"), reply, 200)?;
    let because = format_args!("operation {number} was paused, but is {state}");
    ensure(state == OperationState::Paused, OPERATION_CONTROL, because)?;
    let now = groups_without_voter(operator, node);
    let because =
        format_args!("n{id} was promoted in some of the groups {without_vote:?} while operation {number} was paused");
    let has_stayed = without_vote.iter().all(|group| now.contains(group));
    ensure(has_stayed, OPERATION_CONTROL, because)?;
    check_guards(operator).await?;
    let resumes = operator.chance(0.5);
    let action = if resumes { "resume" } else { "cancel" };
    expect(operator, any_node(operator, 0), &control(action), "", 200).await?;
    let (roster, _) = state_on(operator, any_node(operator, 0)).await?;
    let role = roster.nodes.get(&node).map(|node| node.role);
    let expected = if resumes { Role::Active } else { Role::Drained };
    let because = format_args!("after the {action} of its activation, n{id} has the role {role:?}");
    ensure(role == Some(expected), OPERATION_CONTROL, because)?;
    Ok(resumes)
}

/// The groups in which no replica has this node as a voter, not even in a joint configuration.
fn groups_without_voter(cluster: &Cluster, node: NodeId) -> Vec<u32> {
    let nodes = cluster.others(node.0 as u32);
    let lacks_it = |group: &u32| {
        let mut voters = nodes.iter().flat_map(|(_, it)| known_voters(it, GroupId(*group)));
        voters.all(|voter| voter.node() != node)
    };
    (0..cluster.shape().groups).filter(lacks_it).collect()
}

/// A voter becomes the leader of a random group, and is then asked to give up its leadership.
async fn drill_transfer(operator: &Operator, id: u32) -> Checked {
    let group = operator.any_group();
    let voters = operator.voters_of(group);
    let id = voters[id as usize % voters.len()];
    let (group, node) = (GroupId(group), NodeId(id.into()));
    let leads = || operator.leaders()[group.0 as usize] == Some(id);
    let mut has_led = leads();
    let number = start_operation(operator, &AdminRequest::Transfer { group, node }).await?;
    complete(operator, number, || has_led |= leads()).await?;
    let because = format_args!("operation {number} is done, but n{id} has not led group {group}");
    ensure(has_led, OPERATION_CONTROL, because)?;
    expect(operator, id, "POST transfer-leader", "", 200).await.map(drop)
}

/// The guards are checked while a node is down.
async fn drill_outage(operator: &Operator, id: u32) -> Checked {
    operator.machine(id).state().is_held = true;
    operator.kill_somehow(id);
    operator.wait_for_connections(&operator.deployed_except(&[id])).await;
    let checked = check_guards(operator).await;
    operator.release(id);
    checked
}
