//! A scenario as data: a cluster, clients, nemeses, properties, and the length of the phases.

use std::collections::BTreeSet;
use std::time::Duration;

use jepsen::checker::PROPERTIES;
use jepsen::verdict::Property;
use jepsen::workload::Workload;
use net::rng::RngSource;
use serde::{Deserialize, Serialize};
use sim::cluster::Shape;
use sim::engine;
use sim::fault::Fault;
use sim::net::NetOptions;

use crate::actor::Actor;
use crate::nemesis::{Nemesis, Schedule, rng_of};

/// What a run is made from.
pub struct Scenario {
    /// Its name on the command line and in the corpus.
    pub name: &'static str,
    /// The rows of the [table](crate::table) that it was made from, for its report.
    pub rows: Vec<&'static str>,
    /// Whether recorded parameters have replaced its own, so that the [coverage](crate::coverage) of its name is not required.
    pub is_recorded: bool,
    /// Nodes, groups and their configuration.
    pub shape: Shape,
    /// How many streams the clients share.
    pub streams: u32,
    /// The clients.
    pub clients: Vec<Workload>,
    /// The sources of faults.
    pub nemeses: Vec<Box<dyn Nemesis>>,
    /// What must hold for the clients' history.
    pub properties: Vec<Property>,
    /// How long faults are injected.
    pub fault_phase: Duration,
    /// How long clients go on after the cluster has converged: longer than the grace of the property `availability-after-recovery`.
    pub recovery_phase: Duration,
    /// After how many calls a client stops; 0: at the end of the run.
    pub calls: u32,
    /// The turns that clients take, by client and number, both from 1; they skip all others. Empty: all.
    pub turns: Vec<(u32, u32)>,
    /// Kinds of faults that are not injected though a nemesis names them, see [`Fault::kind`](sim::fault::Fault::kind).
    pub without: Vec<String>,
    /// What is lost beyond what a majority can repair.
    pub loss: Option<Loss>,
    /// What runs beside the clients.
    pub actors: BTreeSet<Actor>,
    /// Settings of the simulated network.
    pub net: NetOptions,
    /// Settings of the executor.
    pub engine: engine::Options,
}

/// Simulation settings that can be left out like a fault: reads and writes of sockets that take only a part of the bytes, and ready tasks
/// that are deferred, or suspended where they take a lock.
pub const SIMULATION_SETTINGS: [&str; 3] = ["partial-io", "put-off", "suspend"];

impl Scenario {
    /// Whether the seed draws all of its rows.
    pub(crate) fn is_swarm(&self) -> bool {
        self.name.starts_with("swarm")
    }

    /// Adds faults that are injected once, each after its pause. The fault phase is extended beyond the last.
    pub(crate) fn add_steps(&mut self, steps: impl IntoIterator<Item = (Duration, Fault)>) {
        let (mut schedule, mut at) = (Vec::new(), Duration::ZERO);
        for (pause, fault) in steps {
            at += pause;
            schedule.push((at, fault));
        }
        if !schedule.is_empty() {
            self.fault_phase = self.fault_phase.max(Duration::from_millis(at.as_millis() as u64 + 500));
            self.nemeses.push(Box::new(Schedule::new(schedule).awaited()));
        }
    }

    /// The faults that the nemeses inject in a run with this seed, by their times in the fault phase. Roles are not resolved.
    #[must_use]
    pub fn planned_faults(self, seed: u64) -> Vec<(Duration, Fault)> {
        let (source, mut faults) = (&RngSource::from_seed(seed), Vec::new());
        for (number, mut nemesis) in (0..).zip(self.nemeses) {
            let (mut rng, mut at) = (rng_of(source, number), Duration::ZERO);
            while let Some(injection) = nemesis.next(&mut rng) {
                at += injection.after;
                if at >= self.fault_phase {
                    break;
                }
                faults.push((at, injection.fault));
            }
        }
        faults.sort_by_key(|(at, _)| *at);
        faults
    }

    /// Three nodes, two groups, two streams and all properties, without clients and nemeses.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            rows: Vec::new(),
            is_recorded: false,
            shape: Shape::of(3, 2),
            streams: 2,
            clients: Vec::new(),
            nemeses: Vec::new(),
            properties: PROPERTIES.to_vec(),
            fault_phase: Duration::from_secs(20),
            recovery_phase: Duration::from_secs(5),
            calls: 0,
            turns: Vec::new(),
            without: Vec::new(),
            loss: None,
            actors: BTreeSet::new(),
            net: NetOptions::default(),
            engine: engine::Options::default(),
        }
    }

    /// The same without these kinds of faults and [`SIMULATION_SETTINGS`].
    #[must_use]
    pub fn without(mut self, kinds: &[String]) -> Self {
        for kind in kinds {
            match kind.as_str() {
                "partial-io" => self.net.partial = 0.0,
                "put-off" => self.engine.defer = 0.0,
                "suspend" => self.engine.suspend = 0.0,
                "restore" if self.is_swarm() => self.loss = None,
                _ => {}
            }
        }
        self.without = kinds.to_vec();
        self
    }
}

/// A loss that a majority cannot repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// A majority of the disks is damaged at the end: all loss must be reported.
    MajorityOfDisks,
    /// All nodes with their disks are lost at the end, after a complete backup: everything must be restored.
    AllNodes,
    /// The same with two operators who restore at the same time: one must be refused.
    AllNodesAndTwoRestores,
    /// All nodes with their disks are lost during the fault phase: an earlier state must be restored.
    AllNodesUnderLoad,
    /// The cluster is stopped under load and restored to a wrong time, which a second restore corrects.
    WrongTime,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_simulation_setting_can_be_left_out() {
        let default = Scenario::new("any");
        assert!(default.net.partial > 0.0 && default.engine.defer > 0.0);
        let without = default.without(&SIMULATION_SETTINGS.map(str::to_owned));
        assert_eq!((without.net.partial, without.engine.defer), (0.0, 0.0));
    }
}
