//! Fault injection: resolves targets, records the fault, and offers what the [table](crate::cluster::fault) of faults builds on.
//!
//! The trace and a replay have the resolved form, in which targets are ids.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use fragile::Fragile;
use net::rng::RngStream;
use net::rt::JoinHandle;
use node::stream::{StreamName, group_of};
use rand::RngExt;
use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::seq::IndexedRandom;

use super::damage::DiskFault;
use super::fault::{Fault, Target};
use super::links::Links;
use super::machine::Machine;
use super::{Cluster, Exemption};
use crate::actor::Actor;
use crate::engine::{Down, HostId};
use crate::environment::EngineHandle;
use crate::net::Link;

/// How often a deferred fault is tried again.
const DEFERRAL_POLL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Why a procedure would have this fault skipped now.
    fn obstacle(&self, fault: &Fault) -> Option<Exemption> {
        let is_busy = self.operator().unfinished_procedure().is_some();
        let state = self.state();
        let needs_copies = fault.damages() || matches!(fault, Fault::CorruptRecord(_)) && state.corruption.is_suspended;
        if fault.is_repair() || fault.is_procedure() {
            None
        } else if state.lifecycle.deferred_repairs.is_some() {
            Some(Exemption::FaultDuringCheck)
        } else if is_busy && fault.is_operation() {
            Some(Exemption::ProcedureSkipped)
        } else {
            (is_busy && needs_copies && !state.may_damage_all).then_some(Exemption::DamageWithoutRedundancy)
        }
    }

    /// Waits until no procedure is in the way of a fault. If the wait is abandoned, the fault counts as skipped.
    pub async fn defer(&self, fault: &Fault) {
        let Some(exemption) = self.obstacle(fault) else { return };
        self.state().planned_faults += 1;
        self.exempt(exemption);
        while self.obstacle(fault).is_some() {
            self.sleep(DEFERRAL_POLL).await;
        }
        let mut state = self.state();
        state.planned_faults -= 1;
        state.exemptions.entry(exemption).and_modify(|times| *times -= 1);
        state.exemptions.retain(|_, times| *times > 0);
    }

    /// How many faults were injected or skipped, without repairs.
    #[must_use]
    pub fn planned_faults(&self) -> u64 {
        self.state().planned_faults
    }

    /// Injects a fault, and records it with its targets resolved. One that this engine doesn't support is skipped, see
    /// [`Cluster::left_out`]. So is one that a procedure is in the way of, see [`Cluster::defer`].
    pub fn inject(&self, mut fault: Fault) {
        if let Some(why) = self.links().lacks(&fault) {
            *self.state().skipped_faults.entry(why).or_default() += 1;
            self.tell(0x1ef7, format_args!("skips unsupported fault: {fault}"));
            return;
        }
        if fault.is_repair()
            && let Some(repairs) = &mut self.state().lifecycle.deferred_repairs
        {
            repairs.push(fault);
            return;
        }
        self.state().planned_faults += u64::from(!fault.is_repair());
        let is_impossible = fault.is_operation() && !self.is_operable();
        let impossible = is_impossible.then_some(Exemption::ProcedureSkipped);
        if let Some(exemption) = self.obstacle(&fault).or(impossible) {
            self.exempt(exemption);
            return;
        }
        let damages = fault.damages();
        let is_disk_fault = fault.may_stop_node() && !damages;
        let hits_zones = matches!(fault, Fault::LoseZone(_));
        for target in fault.targets_mut() {
            let is_role = !matches!(target, Target::Nodes(_));
            let mut ids = self.resolve(target);
            if is_role {
                let deployed: BTreeSet<u32> = ids.into_iter().map(|id| self.or_deployed(id)).collect();
                ids = deployed.into_iter().collect();
            }
            if hits_zones {
                ids = self.in_zones_of(&ids);
            }
            if damages {
                ids.retain(|id| self.may_damage(*id));
            }
            *target = Target::Nodes(ids);
            if is_disk_fault {
                self.each(target, |it| it.state().disk_fault = Some(DiskFault::Active));
            }
        }
        let at_ns = self.now_ns();
        self.tell(0xb10, format_args!("injects: {fault}"));
        self.state().injected_faults.push((at_ns, fault.clone()));
        fault.inject(self);
    }

    /// The operator causes a fault, whose targets are ids.
    pub(crate) fn perform(&self, fault: Fault) {
        self.record_action(fault.clone());
        fault.inject(self);
    }

    /// The operator cuts the link between two nodes.
    pub(crate) fn cut_link(&self, one: u32, other: u32) {
        for (from, to) in [(one, other), (other, one)] {
            let (from, to) = (Target::node(from), Target::node(to));
            self.perform(Fault::OneWay { from, to });
        }
    }

    /// The ids of the nodes that a target means now.
    fn resolve(&self, target: &Target) -> Vec<u32> {
        let nodes = self.0.shape.nodes;
        let leaders = self.leaders();
        let followers: Vec<u32> = match target {
            Target::FollowerOf(group) if self.is_spread() => self.voters_of(group % self.0.shape.groups),
            _ => (1..=nodes).collect(),
        };
        let mut state = self.state();
        for (last, now) in state.last_leaders.iter_mut().zip(leaders) {
            *last = now.or(*last);
        }
        let (last_leaders, mut rng) = (&state.last_leaders, self.rng());
        let leader_of = |group: u32| {
            let group = group as usize % last_leaders.len().max(1);
            last_leaders.get(group).copied().flatten()
        };
        match target {
            Target::Nodes(ids) => ids.iter().copied().filter(|id| (1..=nodes).contains(id)).collect(),
            Target::LeaderOf(group) => vec![leader_of(*group).unwrap_or_else(|| rng.random_range(1..=nodes))],
            Target::FollowerOf(group) => {
                let leader = leader_of(*group);
                let others: Vec<u32> = followers.into_iter().filter(|id| Some(*id) != leader).collect();
                if others.is_empty() {
                    return vec![1];
                }
                vec![others[rng.random_range(1..=nodes) as usize % others.len()]]
            }
            Target::Anyone => vec![rng.random_range(1..=nodes)],
            Target::AMinority => {
                let most = ((nodes - 1) / 2).max(1);
                let count = rng.random_range(1..=most);
                let mut ids: Vec<u32> = (1..=nodes).collect();
                while ids.len() > count as usize {
                    let at = rng.random_range(0..ids.len());
                    ids.remove(at);
                }
                ids
            }
            Target::Everyone => (1..=nodes).collect(),
        }
    }

    /// These nodes, and the deployed nodes that share a zone with one of them.
    fn in_zones_of(&self, ids: &[u32]) -> Vec<u32> {
        let shape = &self.0.shape;
        let zones: Vec<u32> = ids.iter().filter_map(|id| shape.zone_of(*id)).collect();
        let mut nodes = self.deployed();
        nodes.retain(|id| ids.contains(id) || shape.zone_of(*id).is_some_and(|zone| zones.contains(&zone)));
        nodes
    }

    /// Partitions these nodes from the voters of the roster's group.
    pub(super) fn cut_from_roster(&self, target: &Target) {
        let voters = self.voters_of(group_of(&StreamName::roster(), self.0.shape.groups).0);
        self.cut(target, &self.hosts_of(&voters));
    }

    pub(crate) fn engine(&self) -> &EngineHandle {
        &self.0.control
    }

    pub(crate) fn links(&self) -> &dyn Links {
        &*self.0.net
    }

    pub(crate) fn machine(&self, id: u32) -> &Machine {
        &self.0.machines[id as usize - 1]
    }

    /// Does something to each machine of a resolved target.
    pub(super) fn each(&self, target: &Target, mut act: impl FnMut(&Machine)) {
        target.ids().iter().for_each(|id| act(self.machine(*id)));
    }

    /// Does something to the hosts of each two different nodes of two targets.
    pub(super) fn each_pair(&self, from: &Target, to: &Target, act: impl Fn(HostId, HostId)) {
        for a in self.hosts_of(from.ids()) {
            let others = self.hosts_of(to.ids()).into_iter().filter(|b| *b != a);
            others.for_each(|b| act(a, b));
        }
    }

    fn hosts_of(&self, ids: &[u32]) -> Vec<HostId> {
        ids.iter().map(|id| self.machine(*id).host).collect()
    }

    pub(super) fn node_hosts(&self) -> Vec<HostId> {
        self.0.machines.iter().map(|machine| machine.host).collect()
    }

    /// The hosts of nodes, clients and the simulated S3, if there is one.
    pub(crate) fn all_hosts(&self) -> Vec<HostId> {
        let mut hosts = self.node_hosts();
        hosts.extend(&self.0.clients);
        #[cfg(feature = "sdk")]
        hosts.extend(self.0.s3.as_ref().map(crate::s3::SimulatedS3::host));
        hosts
    }

    /// Partitions each of these nodes from these hosts.
    pub(super) fn cut(&self, target: &Target, others: &[HostId]) {
        self.each(target, |it| {
            let others = others.iter().filter(|other| **other != it.host);
            others.for_each(|other| self.links().cut(it.host, *other));
        });
    }

    /// Partitions these nodes from the other nodes.
    pub(super) fn split(&self, target: &Target) {
        let is_here = |machine: &&Machine| target.ids().contains(&machine.id);
        let (here, there): (Vec<&Machine>, Vec<&Machine>) = self.0.machines.iter().partition(is_here);
        for a in here {
            there.iter().for_each(|b| self.links().cut(a.host, b.host));
        }
    }

    /// Changes both directions of each link between these nodes and all other hosts, or only those nodes.
    pub(super) fn change_links(&self, target: &Target, to: Option<&Target>, change: impl Fn(&mut Link)) {
        let others = to.map_or_else(|| self.all_hosts(), |to| self.hosts_of(to.ids()));
        let mut directions = BTreeSet::new();
        for host in self.hosts_of(target.ids()) {
            for other in others.iter().filter(|other| **other != host) {
                directions.extend([(host, *other), (*other, host)]);
            }
        }
        for (from, to) in directions {
            let mut link = self.links().link(from, to);
            change(&mut link);
            self.links().set_link_one_way(from, to, link);
        }
    }

    /// A node loses power in the middle of a disk operation, after so many others.
    pub(super) fn lose_power_in_operation(&self, id: u32, after: u32) {
        let (cluster, disk) = (self.clone(), self.machine(id).disk.clone());
        disk.change(|faults| faults.hang_after = Some(after));
        let power_loss = async move {
            if disk.hangs().await {
                cluster.kill(id, Down::PowerLoss);
                disk.thaw();
            }
        };
        drop(self.engine().spawn_on(HostId::WORLD, "power", power_loss));
    }

    pub(super) fn repair_clock(&self, machine: &Machine) {
        machine.clock.repair();
        self.engine().set_drift(machine.host, 0);
    }

    pub(crate) fn repair_network(&self) {
        self.record_action(Fault::Heal);
        self.links().heal_all();
        self.load().end();
    }

    /// Ends every fault, and starts every node. The order, node by node, is part of what a seed means.
    pub(crate) fn repair_all(&self) {
        self.record_action(Fault::Mend);
        self.repair_network();
        self.repair_cold();
        for machine in &self.0.machines {
            self.repair_disk(machine);
            self.repair_clock(machine);
            machine.thaw(self.engine());
            self.boot(machine.id);
        }
    }

    /// Runs an actor on a host, and records its violation.
    pub(crate) fn spawn_actor(
        &self,
        host: HostId,
        name: &'static str,
        mut actor: impl Actor + 'static,
    ) -> JoinHandle<()> {
        let cluster = self.clone();
        let life = async move {
            let result = match actor.run().await {
                Ok(()) => actor.finish().await,
                violated => violated,
            };
            cluster.record(result);
        };
        // An actor is not `Send`, and a simulation has one thread.
        self.engine().spawn_on(host, name, Fragile::new(Box::pin(life)))
    }

    /// The random numbers of this name in the run.
    #[must_use]
    pub fn random_stream(&self, name: &str) -> RngStream {
        self.engine().rng().stream(name)
    }

    pub(crate) fn draw<T: SampleUniform>(&self, range: impl SampleRange<T>) -> T {
        self.rng().random_range(range)
    }

    pub(crate) fn draw_ms(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.draw(range))
    }

    pub(crate) fn chance(&self, probability: f64) -> bool {
        self.rng().random_bool(probability)
    }

    pub(crate) fn choose<T: Copy>(&self, items: &[T]) -> Option<T> {
        items.choose(&mut *self.rng()).copied()
    }

    /// Records an event of the simulation itself. `word` goes into the hash of the run.
    pub(crate) fn tell(&self, word: u64, what: std::fmt::Arguments<'_>) {
        self.engine().tell(HostId::WORLD, word, what);
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.engine().now_ns()
    }

    /// The simulated time since this one.
    pub(crate) fn since(&self, began_ns: u64) -> Duration {
        Duration::from_nanos(self.now_ns() - began_ns)
    }

    /// Lets simulated time pass.
    pub async fn sleep(&self, time: Duration) {
        self.engine().sleep(time).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Shape;
    use crate::engine::{Engine, Options};
    use crate::net::NetOptions;

    #[test]
    fn a_slow_link_is_slower_by_its_delay_and_no_other_link_is() {
        let ms = Duration::from_millis;
        let usual = NetOptions::default().link;
        let engine = Engine::new(1, Options::default());
        let cluster = Cluster::new(&engine.control(), Shape::of(3, 1), NetOptions::default());
        let slower = |from: u32, to: u32| {
            let link = cluster.links().link(HostId(from), HostId(to));
            (link.latency - usual.latency, link.jitter - usual.jitter)
        };
        let slow = |target, to| Fault::SlowLink {
            target,
            to,
            delay: ms(20),
            jitter: ms(7),
        };
        cluster.inject(slow(Target::node(1), Some(Target::node(2))));
        assert_eq!([slower(1, 2), slower(2, 1)], [(ms(20), ms(7)); 2]);
        assert_eq!([slower(1, 3), slower(2, 3)], [(ms(0), ms(0)); 2]);
        cluster.inject(slow(Target::Everyone, None));
        assert_eq!([slower(1, 2), slower(3, 2)], [(ms(40), ms(14)), (ms(20), ms(7))]);
        cluster.inject(Fault::Heal);
        assert_eq!(slower(1, 2), (ms(0), ms(0)));
    }
}
