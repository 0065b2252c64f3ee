//! The invariants that hold at any time. A node is observed right after each step that
//! changes its role, term, vote or applied entry, so that no state is missed, and at regular intervals for the rest.

use std::time::Duration;

use node::Node;
use node::config::ColdBackend;
use node::ids::GroupId;
use node::replication::GroupStatus;

use super::backup_history::record_group_state;
use super::clocks::check_group_times;
use super::cold::check_cold_store;
use super::compaction::check_relocations;
use super::durability::{check_disks, check_flushed};
use super::duties::check_duties;
use super::leases::check_leases;
use super::members::{check_directory, check_members_of_leaders, check_replica};
use crate::cluster::health::{end_node_states, record_node_state, record_terms};
use crate::cluster::levels::record_level;
use crate::cluster::machine::Machine;
use crate::cluster::observation::{leads, place};
use crate::cluster::{Cluster, Exemption, SpanKind};
use crate::invariant::{Ballot, Observation, Violation, ensure, garbage_collection_liveness, objects_are_reachable};

/// How often the cold store is checked, in simulated time.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Every how many checks the nodes are observed. Changes are observed at once, see [`follow`].
const NODE_CHECK_EVERY: u64 = 2;

/// Every how many checks the duties are sampled.
const DUTY_CHECK_EVERY: u64 = 5;

/// After how many checks the disks are first read, as a power loss would leave them. The interval then grows by a
/// factor of four, as each time reads all that was ever written. They are also read right before a power loss.
const FIRST_DISK_CHECK: u64 = 25;

/// How many entries at the end of each log are checked.
const TAIL: u64 = 64;

/// Checks invariants until the simulation ends. The first violation is kept, see [`Cluster::broken`].
pub async fn watch(cluster: &Cluster) {
    for check in 1_u64.. {
        cluster.sleep(CHECK_INTERVAL).await;
        if cluster.broken().is_some() {
            return;
        }
        if let Err(violation) = check_periodically(cluster, check).await {
            return cluster.record_violation(violation);
        }
    }
}

async fn check_periodically(cluster: &Cluster, check: u64) -> Result<(), Violation> {
    if check.is_multiple_of(NODE_CHECK_EVERY) {
        observe_all(cluster)?;
    }
    check_cold_store(cluster, CHECK_INTERVAL)?;
    if check.is_multiple_of(DUTY_CHECK_EVERY) {
        check_duties(cluster)?;
    }
    if is_disk_check(check) {
        check_disks(cluster).await?;
    }
    Ok(())
}

/// How many observations of replicas were checked, and how many committed entries were found on the disks of a
/// majority; without both, nothing was checked.
#[must_use]
pub fn observations(cluster: &Cluster) -> (u64, u64) {
    let state = cluster.checks();
    (state.invariants.observations(), state.confirmed_on_disks)
}

fn observe_all(cluster: &Cluster) -> Result<(), Violation> {
    let at_ns = cluster.now_ns();
    for machine in cluster.machines() {
        let Some(node) = machine.node() else {
            record_node_state(cluster, machine, None);
            continue;
        };
        let incarnation = machine.incarnation();
        let observe_span = |what| cluster.state().spans.observe(machine.id, what, at_ns);
        observe_span(SpanKind::Incarnation(incarnation));
        if let Some(first) = node.groups().journal().segments().first() {
            cluster.state().seen.journal((machine.id, incarnation), first.id);
        }
        check_node(cluster, machine, &node)?;
        check_relocations(cluster, machine, &node)?;
        let statuses = node.groups().status();
        record_node_state(cluster, machine, Some(&node));
        if !cluster.is_damaged(machine.id) {
            for status in &statuses {
                check_flushed(cluster, machine.id, status)?;
            }
            check_readiness_after_start(cluster, machine, &node, &statuses)?;
        }
        let groups = observe_groups(cluster, machine.id, incarnation, &node, statuses)?;
        record_level(&mut cluster.state().levels, machine.id, at_ns, &groups);
        check_leases(cluster, machine, &node)?;
        check_group_times(cluster, &node)?;
        for &Observation { group, term, .. } in groups.iter().filter(|seen| seen.leads) {
            observe_span(SpanKind::Leads { group, term });
        }
    }
    cluster.state().spans.end_observation(at_ns);
    end_node_states(cluster);
    check_members_of_leaders(cluster)
}

/// Observes one incarnation of a node: a group whenever its state has changed.
pub(crate) async fn follow(cluster: Cluster, id: u32, incarnation: u64, node: Node) {
    let mut changes = node.groups().changes();
    while cluster.state().violation.is_none() {
        let group = changes.changed().await;
        let status = node.groups().status_of(group);
        cluster.record(observe_groups(&cluster, id, incarnation, &node, vec![status]).map(drop));
    }
}

/// Checks the invariants on a node's groups, and returns the observations. Nodes with damaged disks are exempt:
/// they may have forgotten everything.
fn observe_groups(
    cluster: &Cluster,
    id: u32,
    incarnation: u64,
    node: &Node,
    groups: Vec<GroupStatus>,
) -> Result<Vec<Observation>, Violation> {
    cluster.checks().has_had_sole_voter |= groups.iter().any(|it| leads(it) && it.voters.len() == 1);
    // No client sees what a forced recovery commits before it is complete, and after a power loss it is repeated in a higher term.
    if cluster.state().lifecycle.is_recovering && !node.status().membership.bootstrapped {
        cluster.exempt(Exemption::ForcedRecovery);
        return Ok(Vec::new());
    }
    check_directory(cluster, id, node, &groups)?;
    mark_applied(cluster, &groups);
    record_terms(cluster, id, &groups);
    if cluster.exempts_replicas(id) {
        return Ok(Vec::new());
    }
    let at_ns = cluster.now_ns();
    let mut all = Vec::new();
    for status in groups {
        check_replica(cluster, id, node, &status)?;
        record_group_state(cluster, node, status.group);
        let seen = observe(node, &status, at_ns, incarnation);
        let mut state = cluster.state();
        let replica = (id, incarnation, status.group.0);
        let snapshots = state.snapshots.insert(replica, status.snapshots);
        let (has_installed, leader_changes) = (snapshots.unwrap_or(0) < status.snapshots, state.leader_changes);
        if seen.leads {
            let term = state.health.term_base + seen.term;
            let before = *state.leader_terms.entry(status.group.0).or_insert((term, id));
            if before.0 < term {
                state.leader_terms.insert(status.group.0, (term, id));
                state.leader_changes += u64::from(before.1 != id);
            }
        }
        if let Some(end) = status.last_log {
            let at = |index| node.groups().log_entry(status.group, index);
            state.seen.log(replica, end, at);
        }
        cluster.checks().invariants.observe(&seen)?;
        if let Some(vote) = seen.saved {
            cluster.checks().leases.vote(seen.group, seen.node, vote.term, at_ns);
        }
        let has_new_leader = state.leader_changes > leader_changes;
        drop(state);
        if has_installed || has_new_leader {
            cluster.announce_change(seen.group, has_installed.then_some(id));
        }
        all.push(seen);
    }
    Ok(all)
}

fn mark_applied(cluster: &Cluster, groups: &[GroupStatus]) {
    for status in groups {
        let mut state = cluster.state();
        let mark = state.applied_marks.get(&status.group.0).copied();
        if let Some(entry) = status.applied.filter(|entry| Some(entry.index) > mark) {
            state.applied_marks.insert(status.group.0, entry.index);
            state.applied_terms.insert((status.group.0, entry.index), entry.term);
            let voters = state.voters.entry(status.group.0).or_default();
            if !voters.iter().eq(status.voters.iter().map(|voter| &voter.0)) {
                *voters = status.voters.iter().map(|voter| voter.0).collect();
                state.health.voter_changes.push((cluster.now_ns(), status.group.0));
                drop(state);
                cluster.announce_change(status.group.0, None);
            }
        }
    }
}

/// Checks which cluster a node belongs to, that it has an object store if it needs one, and that it collects its garbage.
fn check_node(cluster: &Cluster, machine: &Machine, node: &Node) -> Result<(), Violation> {
    // After the loss of every disk, nothing is left to tell a new cluster from a second one.
    if let Some(cluster_id) = node.status().membership.cluster
        && !cluster.exempts_majority_corruption()
    {
        cluster.state().clusters.observe(machine.id, cluster_id.0)?;
    }
    let has_store = machine.state().backend != Some(ColdBackend::None);
    (0..node.groups().count()).try_for_each(|group| {
        let objects = node.groups().view(GroupId(group)).tier_sizes().objects;
        objects_are_reachable(machine.id, group, objects, has_store)?;
        garbage_collection_liveness(machine.id, group, node.groups().has_unscheduled_garbage(GroupId(group)))
    })
}

/// Checks that a node is not ready while a replica lacks what its group had applied when the node started.
fn check_readiness_after_start(
    cluster: &Cluster,
    machine: &Machine,
    node: &Node,
    groups: &[GroupStatus],
) -> Result<(), Violation> {
    let lacks_entries = |status: &GroupStatus| {
        let mark = machine.state().applied_at_start.get(&status.group.0).copied();
        // A replica may be moved to a node that is ready already.
        let is_its_own = || !cluster.is_spread() || cluster.voters_of(status.group.0).contains(&machine.id);
        // A new member reads from other replicas until its own has reached the floor.
        let floor = node.groups().read_floor(status.group).checked_sub(1);
        status.is_local && status.applied.map(|entry| entry.index).max(floor) < mark && is_its_own()
    };
    let is_reachable = |group: &GroupId| {
        let is_out_of_reach = || node.service().leaders.is_out_of_reach(*group);
        !cluster.engine().run_as(machine.host, is_out_of_reach)
    };
    let lagging = groups.iter().filter(|it| lacks_entries(it));
    let (id, Some(group)) = (machine.id, lagging.map(|it| it.group).find(is_reachable)) else {
        return Ok(());
    };
    let is_ready = cluster.unready_reasons(id).is_some_and(|reasons| reasons.is_empty());
    let because = format_args!("n{id} is ready, but has not caught up with group {group} since it started");
    ensure(!is_ready, "readiness-accuracy", because)
}

/// Whether the disks are read at this check.
fn is_disk_check(check: u64) -> bool {
    let times = check / FIRST_DISK_CHECK;
    check.is_multiple_of(FIRST_DISK_CHECK) && times.is_power_of_two() && times.trailing_zeros().is_multiple_of(2)
}

/// The state of a replica, as its node reports it.
fn observe(node: &Node, status: &GroupStatus, at_ns: u64, incarnation: u64) -> Observation {
    let falls = node.groups().term_regression(status.group, TAIL);
    Observation {
        at_ns,
        // A node that lost its disk comes back as another member.
        node: node.member_id().0,
        incarnation,
        group: status.group.0,
        term: status.term,
        saved: status.saved_vote.map(|vote| Ballot {
            term: vote.term,
            voted_for: vote.voted_for.0,
            elected: vote.committed,
        }),
        leads: leads(status),
        last_log: status.last_log.map(place),
        term_regression: falls.map(|(before, after)| (after.index, before.term, after.term)),
        committed: status.committed.map(place),
        applied: status.applied.map(place),
        digest: status.digest,
    }
}
