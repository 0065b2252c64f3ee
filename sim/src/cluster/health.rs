//! What liveness checks need to know of a run: when each term began and had a leader, and when each node ran and had caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use node::Node;
use node::ids::NodeId;
use node::replication::GroupStatus;

use super::fault::Fault;
use super::machine::Machine;
use super::observation::leads;
use super::replicas::machine_of;
use super::{Cluster, Downtime};

/// A term of a group. Times are simulated nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term {
    /// When the first replica entered it.
    pub began_ns: u64,
    /// The id of its leader, and when that was elected.
    pub elected: Option<(u32, u64)>,
    /// When its leader had applied an entry of this term, and could therefore serve requests.
    pub serving_ns: Option<u64>,
}

/// The state of a node at a periodic observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// It is stopped, starting or shutting down.
    Down,
    /// It runs, but has not caught up.
    Lagging,
    /// It knows a leader of every group, and its replicas have applied what any had applied at the previous observation. Or
    /// it has left the cluster, and has nothing to catch up with.
    CaughtUp,
}

/// A state of a machine that faults or procedures leave it in for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// It is no full member: it is joining, is leaving or has left, or its data is lost.
    Absent,
    /// Its disk has stalled or was filled.
    DiskFault,
    /// Its Raft timeouts or its object store differ from those of the cluster.
    Misconfigured,
}

/// Terms and node states over time.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// By group and term. Terms may repeat after a rollback, so they are then counted on from the highest one before it.
    pub terms: BTreeMap<(u32, u64), Term>,
    /// By node id: the time of each observation in simulated nanoseconds, and the state.
    pub nodes: BTreeMap<u32, Vec<(u64, NodeState)>>,
    /// The sets of voters that groups had, by node id, each with the periods in which some replica had applied it.
    pub voters: BTreeMap<Vec<u32>, Vec<Range<u64>>>,
    /// When the voters of a group changed on its foremost replica, and the group; in the order of time.
    pub voter_changes: Vec<(u64, u32)>,
    /// In the order in which they began.
    pub downtimes: Vec<Downtime>,
    /// By node id and condition: the periods in which it was observed, each from the observation before.
    pub conditions: BTreeMap<(u32, Condition), Vec<Range<u64>>>,
    /// The faults that the operator has caused, and the repairs, each with its time.
    pub actions: Vec<(u64, Fault)>,
    /// The periods in which a restore or a forced recovery was observed, each from the observation before.
    pub rollbacks: Vec<Range<u64>>,
    /// What is added to the terms since the last rollback.
    pub(crate) term_base: u64,
    /// The machines whose nodes the cluster has forgotten, until they run again.
    retired: BTreeSet<u32>,
    /// By the id of a machine that was spare: from when on which node has received its requests.
    stand_ins: BTreeMap<u32, Vec<(u64, u32)>>,
    /// The time of the previous observation.
    observed_ns: u64,
    /// The highest applied entry of each group at the previous observation.
    applied: BTreeMap<u32, u64>,
}

/// Adds the time between two observations.
fn extend(periods: &mut Vec<Range<u64>>, between: Range<u64>) {
    match periods.last_mut() {
        Some(last) if last.end >= between.start => last.end = between.end,
        _ => periods.push(between),
    }
}

impl Health {
    /// The id of the node that received the requests for a machine at this time.
    #[must_use]
    pub fn receiver(&self, id: u32, at_ns: u64) -> u32 {
        let mut changes = self.stand_ins.get(&id).into_iter().flatten();
        changes
            .rfind(|(from_ns, _)| *from_ns <= at_ns)
            .map_or(id, |(_, to)| *to)
    }

    /// The cluster has ended, and a restore or a forced recovery begins.
    pub(crate) fn end_era(&mut self, now_ns: u64) {
        extend(&mut self.rollbacks, self.observed_ns..now_ns);
        self.term_base = self.terms.keys().map(|(_, term)| term + 1).max().unwrap_or(0);
    }

    /// Each set counts from the previous observation on.
    fn record_voters(&mut self, node: &Node, now_ns: u64) {
        let groups = node.groups();
        let sets = groups.ids().flat_map(|group| groups.applied_members(group).0);
        for set in sets.filter(|set| !set.is_empty()) {
            let periods = self.voters.entry(set.into_iter().map(machine_of).collect());
            extend(periods.or_default(), self.observed_ns..now_ns);
        }
    }
}

impl Cluster {
    /// Terms and node states so far.
    #[must_use]
    pub fn health(&self) -> Health {
        self.state().health.clone()
    }

    pub(crate) fn record_action(&self, fault: Fault) {
        self.state().health.actions.push((self.now_ns(), fault));
    }

    /// A request for the machine `id` goes to the node `to`.
    pub(super) fn record_stand_in(&self, id: u32, to: u32) {
        let (health, now_ns) = (&mut self.state().health, self.now_ns());
        if health.receiver(id, now_ns) != to {
            health.stand_ins.entry(id).or_default().push((now_ns, to));
        }
    }
}

pub(crate) fn record_terms(cluster: &Cluster, id: u32, groups: &[GroupStatus]) {
    let now_ns = cluster.now_ns();
    let Health { terms, term_base, .. } = &mut cluster.state().health;
    for status in groups {
        let term = terms.entry((status.group.0, *term_base + status.term)).or_insert(Term {
            began_ns: now_ns,
            elected: None,
            serving_ns: None,
        });
        if leads(status) {
            term.elected.get_or_insert((id, now_ns));
            if status.applied.is_some_and(|entry| entry.term == status.term) {
                term.serving_ns.get_or_insert(now_ns);
            }
        }
    }
}

fn record_conditions(cluster: &Cluster, machine: &Machine, now_ns: u64) {
    let (id, own, mut state) = (machine.id, machine.state(), cluster.state());
    let is_absent = own.is_spare && own.incarnation > 0
        || own.removed
        || state.health.retired.contains(&id)
        || state.replaced_disks.contains_key(&id)
        || state.lost_disks.contains(&id)
        || state.lifecycle.may_exit.contains(&id)
        || state.rejoining.contains(&id) && !state.draining.contains(&id)
        || state.damaged.contains(&id) && own.node.is_none();
    let has_disk_fault = machine.disk.is_frozen() || machine.disk.is_filled();
    let is_misconfigured = own.other_store.is_some() || own.has_long_timeouts;
    let conditions = [
        (Condition::Absent, is_absent),
        (Condition::DiskFault, has_disk_fault),
        (Condition::Misconfigured, is_misconfigured),
    ];
    let since_ns = state.health.observed_ns;
    for (condition, _) in conditions.into_iter().filter(|(_, applies)| *applies) {
        let periods = state.health.conditions.entry((id, condition));
        extend(periods.or_default(), since_ns..now_ns);
    }
}

/// Whether a machine is spare again, and every member has forgotten its node.
fn has_retired(cluster: &Cluster, machine: &Machine) -> bool {
    let has_forgotten = |node: Node| !node.status().membership.members.contains(&NodeId(machine.id.into()));
    let was_retired = cluster.state().health.retired.contains(&machine.id);
    let (has_run, is_spare) = (machine.incarnation() > 0, machine.state().is_spare);
    is_spare && has_run && (was_retired || cluster.members().all(|it| it.node().is_some_and(has_forgotten)))
}

/// Records the state of a node at a periodic observation; `None` if it does not run.
pub(crate) fn record_node_state(cluster: &Cluster, machine: &Machine, node: Option<&Node>) {
    let now_ns = cluster.now_ns();
    if node.is_none() && has_retired(cluster, machine) {
        // Its downtime ends here, or it would excuse every delay in the rest of the run.
        cluster.record_start(machine.id);
        let health = &mut cluster.state().health;
        health.retired.insert(machine.id);
        let states = health.nodes.entry(machine.id).or_default();
        return states.push((now_ns, NodeState::CaughtUp));
    }
    record_conditions(cluster, machine, now_ns);
    let is_stopping = machine.state().is_stopping;
    let health = &mut cluster.state().health;
    let is_current =
        |status: &GroupStatus| status.applied.map(|entry| entry.index) >= health.applied.get(&status.group.0).copied();
    let has_caught_up = |node: &Node| {
        let has_leader = |group| cluster.leader_known_on(machine.id, node, group).is_some();
        node.groups().ids().all(has_leader) && cluster.replicas_on(node).iter().all(is_current)
    };
    let state = match node.filter(|_| !is_stopping) {
        None => NodeState::Down,
        Some(node) if has_caught_up(node) => NodeState::CaughtUp,
        Some(_) => NodeState::Lagging,
    };
    health.nodes.entry(machine.id).or_default().push((now_ns, state));
    if let Some(node) = node {
        health.retired.remove(&machine.id);
        health.record_voters(node, now_ns);
    }
}

/// Ends a periodic observation of all nodes.
pub(crate) fn end_node_states(cluster: &Cluster) {
    let mut state = cluster.state();
    state.health.applied = state.applied_marks.clone();
    let between = state.health.observed_ns..cluster.now_ns();
    state.health.observed_ns = between.end;
    if state.restoring {
        extend(&mut state.health.rollbacks, between);
    }
}
