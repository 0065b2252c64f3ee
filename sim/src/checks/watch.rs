//! Observation of a running cluster: invariants, leaders, convergence. A node is observed right after each step that
//! changes its role, term, vote or applied entry, so that no state is missed, and at regular intervals for the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use node::Node;
use node::config::ColdBackend;
use node::ids::GroupId;
use node::replication::{EntryId, GroupStatus};

use super::Exemption;
use super::machine::Machine;
use super::spans::{Span, SpanKind};
use super::{Cluster, Level, Rare};
use crate::engine::HostId;
use crate::invariant::{Ballot, Observation, Violation, garbage_collection_liveness, objects_are_reachable};

/// How often the cold store is checked, in simulated time.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Every how many checks the nodes are observed. Changes are observed at once, see [`Cluster::follow`].
const NODE_CHECK_EVERY: u64 = 2;

/// Every how many checks the duties are sampled.
const DUTY_CHECK_EVERY: u64 = 5;

/// After how many checks the disks are first read, as a power loss would leave them. The interval then grows by a
/// factor of four, as each time reads all that was ever written. They are also read right before a power loss.
const FIRST_DISK_CHECK: u64 = 25;

/// How many entries at the end of each log are checked.
const TAIL: u64 = 64;

impl Cluster {
    /// Checks invariants until the simulation ends. The first violation is kept, see [`Cluster::broken`].
    pub async fn watch(&self) {
        for check in 1_u64.. {
            self.0.control.sleep(CHECK_INTERVAL).await;
            if self.state().violation.is_some() {
                return;
            }
            let mut checked = Ok(());
            if check.is_multiple_of(NODE_CHECK_EVERY) {
                checked = self.observe_all();
            }
            if checked.is_ok() {
                checked = self.check_cold_store(CHECK_INTERVAL);
            }
            if checked.is_ok() && check.is_multiple_of(DUTY_CHECK_EVERY) {
                checked = self.check_duties();
            }
            let is_due = is_disk_check(check);
            let restoring = self.state().restoring;
            if checked.is_ok() && is_due && !self.exempt_if(restoring, Exemption::DurabilityDuringRestore) {
                checked = self.check_disks().await;
            }
            if let Err(broken) = checked {
                self.record_violation(broken);
                return;
            }
        }
    }

    /// The first violated invariant.
    #[must_use]
    pub fn broken(&self) -> Option<Violation> {
        self.state().violation.as_ref().map(|(_, broken)| broken.clone())
    }

    /// When it was violated, in simulated nanoseconds.
    #[must_use]
    pub fn broken_at_ns(&self) -> Option<u64> {
        self.state().violation.as_ref().map(|(at_ns, _)| *at_ns)
    }

    /// How many observations of replicas were checked, and how many committed entries were found on the disks of a
    /// majority; without both, nothing was checked.
    #[must_use]
    pub fn observations(&self) -> (u64, u64) {
        let state = self.state();
        (state.invariants.observations(), state.confirmed_on_disks)
    }

    /// How many snapshots nodes have installed.
    #[must_use]
    pub fn snapshots(&self) -> u64 {
        self.state().snapshots.values().sum()
    }

    /// Counters of rare events, and how often the cold store was read.
    #[must_use]
    pub fn rare(&self) -> (Rare, u64) {
        (self.state().seen.rare, self.0.cold.reads())
    }

    /// How many disk reads returned a flipped bit.
    #[must_use]
    pub fn flipped(&self) -> u64 {
        self.0.machines.iter().map(|machine| machine.disk.flipped()).sum()
    }

    /// How many disk syncs failed.
    #[must_use]
    pub fn failed_syncs(&self) -> u64 {
        self.0.machines.iter().map(|machine| machine.disk.failed_syncs()).sum()
    }

    /// How often a group got another leader.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.state().leader_changes
    }

    /// Incarnations and leaderships, in the order in which they began.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.state().spans.all.clone()
    }

    /// The progress of each node, in the order of observation.
    #[must_use]
    pub fn levels(&self) -> Vec<Level> {
        self.state().levels.all.clone()
    }

    /// Whether no wall clock has been wrong so far.
    #[must_use]
    pub fn has_right_clocks(&self) -> bool {
        self.clocks().into_iter().flatten().all(|(_, offset_ms)| offset_ms == 0)
    }

    /// How far the wall clock of each machine was off, in milliseconds, by simulated time in nanoseconds. It ran evenly
    /// between two entries.
    #[must_use]
    pub fn clocks(&self) -> Vec<Vec<(u64, i64)>> {
        self.0.machines.iter().map(|machine| machine.clock.track()).collect()
    }

    fn observe_all(&self) -> Result<(), Violation> {
        let at_ns = self.0.control.now_ns();
        for machine in &self.0.machines {
            let Some(node) = machine.node() else {
                self.record_node_state(machine, None);
                continue;
            };
            let incarnation = machine.incarnation();
            self.state()
                .spans
                .observe(machine.id, SpanKind::Incarnation(incarnation), at_ns);
            if let Some(first) = node.groups().journal().segments().first() {
                self.state().seen.journal((machine.id, incarnation), first.id);
            }
            self.check_node(machine, &node)?;
            self.check_relocations(machine, &node)?;
            let statuses = node.groups().status();
            self.record_node_state(machine, Some(&node));
            if !self.is_damaged(machine.id) {
                statuses
                    .iter()
                    .try_for_each(|status| self.check_flushed(machine.id, status))?;
                self.check_readiness_after_start(machine, &node, &statuses)?;
            }
            let groups = self.observe_groups(machine.id, incarnation, &node, statuses)?;
            self.state().levels.observe(machine.id, at_ns, &groups);
            self.check_leases(machine, &node)?;
            for seen in groups {
                if seen.leads {
                    let (group, term) = (seen.group, seen.term);
                    self.state()
                        .spans
                        .observe(machine.id, SpanKind::Leads { group, term }, at_ns);
                }
            }
        }
        self.state().spans.end_observation(at_ns);
        self.end_node_states();
        self.check_members_of_leaders()
    }

    /// Observes one incarnation of a node: a group whenever its state has changed.
    pub(super) async fn follow(self, id: u32, incarnation: u64, node: Node) {
        let mut changes = node.groups().changes();
        while self.state().violation.is_none() {
            let group = changes.changed().await;
            if let Err(broken) = self.observe_groups(id, incarnation, &node, vec![node.groups().status_of(group)]) {
                self.record_violation(broken);
            }
        }
    }

    /// Checks the invariants on a node's groups, and returns the observations. Nodes with damaged disks are exempt:
    /// they may have forgotten everything.
    fn observe_groups(
        &self,
        id: u32,
        incarnation: u64,
        node: &Node,
        groups: Vec<GroupStatus>,
    ) -> Result<Vec<Observation>, Violation> {
        // No client sees what a forced recovery commits before it is complete, and after a power loss it is repeated in a higher term.
        if self.state().lifecycle.is_recovering && !node.status().membership.bootstrapped {
            self.exempt(Exemption::ForcedRecovery);
            return Ok(Vec::new());
        }
        self.check_directory(id, node, &groups)?;
        self.mark_applied(&groups);
        self.record_terms(id, &groups);
        if self.exempts_replicas(id) {
            return Ok(Vec::new());
        }
        let at_ns = self.0.control.now_ns();
        let mut all = Vec::new();
        for status in groups {
            self.check_replica(id, node, &status)?;
            self.record_group_state(node, status.group);
            let seen = observe(node, &status, at_ns, incarnation);
            let mut state = self.state();
            let snapshots = state
                .snapshots
                .insert((id, incarnation, status.group.0), status.snapshots);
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
                state.seen.log((id, incarnation, status.group.0), end, at);
            }
            state.invariants.observe(&seen)?;
            if let Some(vote) = seen.saved {
                state.leases.vote(seen.group, seen.node, vote.term, at_ns);
            }
            let has_new_leader = state.leader_changes > leader_changes;
            drop(state);
            if has_installed || has_new_leader {
                self.announce_change(seen.group, has_installed.then_some(id));
            }
            all.push(seen);
        }
        Ok(all)
    }

    fn mark_applied(&self, groups: &[GroupStatus]) {
        for status in groups {
            let mut state = self.state();
            let mark = state.applied_marks.get(&status.group.0).copied();
            if let Some(entry) = status.applied.filter(|entry| Some(entry.index) > mark) {
                state.applied_marks.insert(status.group.0, entry.index);
                state.applied_terms.insert((status.group.0, entry.index), entry.term);
                let voters = state.voters.entry(status.group.0).or_default();
                if !voters.iter().eq(status.voters.iter().map(|voter| &voter.0)) {
                    *voters = status.voters.iter().map(|voter| voter.0).collect();
                    state
                        .health
                        .voter_changes
                        .push((self.engine().now_ns(), status.group.0));
                    drop(state);
                    self.announce_change(status.group.0, None);
                }
            }
        }
    }

    /// Checks which cluster a node belongs to, that it has an object store if it needs one, and that it collects its garbage.
    fn check_node(&self, machine: &Machine, node: &Node) -> Result<(), Violation> {
        // After the loss of every disk, nothing is left to tell a new cluster from a second one.
        if let Some(cluster) = node.status().membership.cluster
            && !self.exempts_majority_corruption()
        {
            self.state().clusters.observe(machine.id, cluster.0)?;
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
        &self,
        machine: &Machine,
        node: &Node,
        groups: &[GroupStatus],
    ) -> Result<(), Violation> {
        let lacks_entries = |status: &GroupStatus| {
            let mark = machine.state().applied_at_start.get(&status.group.0).copied();
            // A replica may be moved to a node that is ready already.
            let is_its_own = || !self.is_spread() || self.voters_of(status.group.0).contains(&machine.id);
            // A new member reads from other replicas until its own has reached the floor.
            let floor = node.groups().read_floor(status.group).checked_sub(1);
            status.is_local && status.applied.map(|entry| entry.index).max(floor) < mark && is_its_own()
        };
        let is_reachable = |group: &GroupId| {
            let mut is_out_of_reach = false;
            self.engine().as_host(machine.host, &mut || {
                is_out_of_reach = node.service().leaders.is_out_of_reach(*group)
            });
            !is_out_of_reach
        };
        match groups
            .iter()
            .filter(|it| lacks_entries(it))
            .map(|it| it.group)
            .find(is_reachable)
        {
            Some(group)
                if self
                    .unready_reasons(machine.id)
                    .is_some_and(|reasons| reasons.is_empty()) =>
            {
                let because = format!(
                    "n{} is ready, but has not caught up with group {group} since it started",
                    machine.id
                );
                Err(Violation::new("readiness-accuracy", because))
            }
            _ => Ok(()),
        }
    }

    /// Keeps the first violation.
    pub(super) fn record_violation(&self, broken: Violation) {
        self.0.control.tell(HostId::WORLD, 0xbad, format_args!("{broken}"));
        let at_ns = self.0.control.now_ns();
        self.state().violation.get_or_insert((at_ns, broken));
    }

    /// The leader of each group, as the running nodes report it: of several, the one with the highest term.
    #[must_use]
    pub fn leaders(&self) -> Vec<Option<u32>> {
        let mut leaders = vec![None; self.0.shape.groups as usize];
        for machine in &self.0.machines {
            let Some(node) = machine.node() else { continue };
            for status in node.groups().status().iter().filter(|status| leads(status)) {
                let known: &mut Option<(u64, u32)> = &mut leaders[status.group.index()];
                if known.is_none_or(|(term, _)| term < status.term) {
                    *known = Some((status.term, machine.id));
                }
            }
        }
        leaders.into_iter().map(|leader| leader.map(|(_, id)| id)).collect()
    }

    /// The highest applied entry of each group.
    #[must_use]
    pub fn highest_applied(&self) -> BTreeMap<u32, u64> {
        let mut highest_applied: BTreeMap<u32, u64> = BTreeMap::new();
        for node in self.0.machines.iter().filter_map(|machine| machine.node()) {
            for status in node.groups().status() {
                let applied = status.applied.map_or(0, |at| at.index);
                let known = highest_applied.entry(status.group.0).or_default();
                *known = applied.max(*known);
            }
        }
        highest_applied
    }

    /// Why the cluster has not converged while clients are active: as [`Cluster::pending`], but replicas need only have
    /// applied up to these entries. Under load, one replica is always a little behind another.
    #[must_use]
    pub fn pending_up_to(&self, marks: &BTreeMap<u32, u64>) -> Option<String> {
        self.first_unavailable().or_else(|| {
            for machine in self.members() {
                for status in self.replicas_on(&machine.node()?) {
                    let (mark, at) = (marks.get(&status.group.0), status.applied.map_or(0, |at| at.index));
                    if mark.is_none_or(|mark| at < *mark) {
                        let (id, group) = (machine.id, status.group);
                        return Some(format!(
                            "group {group}: n{id} has applied up to entry {at}, but another replica had already applied entry {}",
                            mark.map_or("none".to_owned(), ToString::to_string)
                        ));
                    }
                }
            }
            None
        })
    }

    /// Why the cluster has not converged; `None` once every node runs, every group has one leader, and all replicas
    /// have applied the same.
    #[must_use]
    pub fn pending(&self) -> Option<String> {
        /// A node, its last applied entry, and its digest.
        type Applied = (u32, Option<(u64, u64)>, u64);
        let mut applied: BTreeMap<u32, Applied> = BTreeMap::new();
        if let Some(pending) = self.first_unavailable() {
            return Some(pending);
        }
        for machine in self.members() {
            for status in self.replicas_on(&machine.node()?) {
                let (group, at, digest) = (status.group, status.applied.map(place), status.digest);
                let (first, there, theirs) = *applied.entry(group.0).or_insert((machine.id, at, digest));
                if (there, theirs) != (at, digest) {
                    return Some(format!(
                        "group {group}: n{first} has applied {} and n{} has applied {}",
                        up_to(there),
                        machine.id,
                        up_to(at)
                    ));
                }
            }
        }
        None
    }

    /// The deployed machines that were not removed, nor stopped for good after a node had forgotten acknowledged entries.
    pub(super) fn members(&self) -> impl Iterator<Item = &Machine> {
        let has_forgotten = self.state().has_forgotten;
        let is_in = move |machine: &&Machine| {
            let is_out = machine.state().removed || has_forgotten && machine.is_permanently_stopped();
            !is_out && !machine.state().is_spare
        };
        self.0.machines.iter().filter(is_in)
    }

    /// The first node that doesn't run, group without a leader, or unfinished change of members. If a majority has stopped
    /// for good because histories diverged, no group needs a leader.
    fn first_unavailable(&self) -> Option<String> {
        if self.has_reported_divergence() && self.members().count() <= self.0.machines.len() / 2 {
            return None;
        }
        if let Some(procedure) = self.unfinished_procedure() {
            return Some(procedure);
        }
        for machine in self.members() {
            let Some(node) = machine.node() else {
                return Some(format!("n{} is not running", machine.id));
            };
            if node.groups().status().len() < self.0.shape.groups as usize {
                return Some(format!("n{} has not started all groups", machine.id));
            }
        }
        let leaders = self.leaders();
        let leaderless = leaders.iter().position(Option::is_none);
        leaderless
            .map(|group| format!("group {group} has no leader"))
            .or_else(|| self.unfinished_order())
            .or_else(|| self.first_misplaced())
    }
}

/// An applied entry, in words.
fn up_to(at: Option<(u64, u64)>) -> String {
    at.map_or("nothing".into(), |(index, term)| {
        format!("up to entry {index} of term {term}")
    })
}

/// Whether the disks are read at this check.
fn is_disk_check(check: u64) -> bool {
    let times = check / FIRST_DISK_CHECK;
    check.is_multiple_of(FIRST_DISK_CHECK) && times.is_power_of_two() && times.trailing_zeros().is_multiple_of(2)
}

/// The state of a replica, as its node reports it.
fn observe(node: &Node, status: &GroupStatus, at_ns: u64, incarnation: u64) -> Observation {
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
        term_regression: term_regression(node, status.group.0),
        committed: status.committed.map(place),
        applied: status.applied.map(place),
        digest: status.digest,
    }
}

pub(super) fn leads(status: &GroupStatus) -> bool {
    status.role == "Leader" && status.vote_committed
}

pub(super) fn place(entry: EntryId) -> (u64, u64) {
    (entry.index, entry.term)
}

/// The first decrease of the term among the last entries of a log: index, the term before, the term there.
fn term_regression(node: &Node, group: u32) -> Option<(u64, u64, u64)> {
    let falls = node.groups().term_regression(GroupId(group), TAIL);
    falls.map(|(before, after)| (after.index, before.term, after.term))
}
