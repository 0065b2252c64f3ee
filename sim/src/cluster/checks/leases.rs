//! Leases, seen from inside: what leaders have confirmed, and what their voters had promised.

use std::time::Duration;

use net::rt::Instant;
use node::Node;
use node::ids::GroupId;

use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::cluster::observation::leads;
use crate::engine::nanos;
use crate::invariant::{Confirmed, Violation};

/// By how many of a hundred the clocks of two machines may differ in speed, and a little more.
const DRIFT_PERCENT: u32 = 3;

/// Checks the last reads that each group has confirmed here. Nodes that forgot votes with their disks are exempt.
pub(super) fn check_leases(cluster: &Cluster, machine: &Machine, node: &Node) -> Result<(), Violation> {
    if cluster.exempts_majority_corruption() || cluster.is_damaged(machine.id) {
        return Ok(());
    }
    let groups = node.groups();
    for status in &groups.status() {
        // A sole voter, and a node that has never voted, have promised nothing.
        if status.voters.len() > 1 && status.saved_vote.is_some() {
            check_promise(cluster, machine, node, status.group)?;
        }
        let Some((term, asked)) = groups.last_confirmed(status.group).filter(|_| leads(status)) else {
            continue;
        };
        let ago = elapsed_on(cluster, machine, asked) * (100 + DRIFT_PERCENT) / 100;
        let mut unbound = unbound_for(cluster, status.group.0, ago);
        unbound.retain(|member| *member != node.member_id().0);
        let check = |voters: Vec<u64>| {
            cluster.checks().leases.confirmed(&Confirmed {
                group: status.group.0,
                leader: node.member_id().0,
                term,
                asked_ns: cluster.now_ns().saturating_sub(nanos(ago)),
                voters: &voters,
                unbound: &unbound,
            })
        };
        // While the voters change, the read may have been confirmed before or after the joint configuration.
        let applied = groups.applied_members(status.group).0.into_iter();
        let applied = applied.map(|set| check(set.iter().map(|voter| voter.0).collect()));
        applied.fold(check(status.voters.iter().map(|voter| voter.0).collect()), Result::or)?;
    }
    Ok(())
}

/// Checks that a node keeps the promises of its earlier processes, whether or not a leader relies on them now.
fn check_promise(cluster: &Cluster, machine: &Machine, node: &Node, group: GroupId) -> Result<(), Violation> {
    let until = node.groups().promised_until(group);
    let left = until.saturating_duration_since(now_on(cluster, machine));
    // After a start, it withholds its vote for longer than it has promised.
    let promised = left.min(node.service().config.raft.election_min) * (100 - 2 * DRIFT_PERCENT) / 100;
    let [kept_ns, promised_ns] = [left, promised].map(|time| cluster.now_ns() + time.as_nanos() as u64);
    let leases = &mut cluster.checks().leases;
    leases.promise(group.0, node.member_id().0, promised_ns, kept_ns)
}

/// The running members whose last promise in a group ended more than this time ago.
fn unbound_for(cluster: &Cluster, group: u32, time: Duration) -> Vec<u64> {
    let nodes = cluster.machines().iter().filter_map(|it| Some((it, it.node()?)));
    let is_unbound = |(machine, node): &(&Machine, Node)| {
        let has_group = group < node.groups().count() && !cluster.is_damaged(machine.id);
        has_group && elapsed_on(cluster, machine, node.groups().promised_until(GroupId(group))) > time
    };
    nodes.filter(is_unbound).map(|(_, node)| node.member_id().0).collect()
}

/// How long ago a time of a machine's clock was; zero if it is yet to come.
fn elapsed_on(cluster: &Cluster, machine: &Machine, at: Instant) -> Duration {
    now_on(cluster, machine).saturating_duration_since(at)
}

fn now_on(cluster: &Cluster, machine: &Machine) -> Instant {
    cluster.engine().run_as(machine.host, Instant::now)
}
