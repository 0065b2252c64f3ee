//! A single, long fault of a minority before all other faults. Those overlap and are brief, so that they rarely leave a failover alone
//! until its time limit, or a quorum healthy for long.

use std::time::Duration;

use futures_util::future::BoxFuture;
use jepsen::workload::RunState;
use net::rng::RngSource;
use rand::{Rng, RngExt};
use sim::cluster::Cluster;
use sim::fault::Fault;

use super::FAULT_PHASE_MIN;
use crate::nemesis::{Injection, Nemesis, Schedule, faults, millis};
use crate::scenario::Scenario;

/// In some runs the fault phase begins with such a fault.
pub(super) fn single_fault(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: single fault");
    let shape = &scenario.shape;
    if shape.nodes < 3 || shape.begins_alone || scenario.nemeses.is_empty() || !rng.random_bool(0.35) {
        return;
    }
    let raft = &shape.config.raft;
    let (choices, failover) = match rng.random_range(0..6) {
        0 | 1 => (
            faults(["crash leader-of-0", "crash leader-of-0", "stop leader-of-0"]).to_vec(),
            raft.election_min,
        ),
        2 => (
            faults(["power-loss leader-of-0", "freeze leader-of-0", "isolate leader-of-0"]).to_vec(),
            raft.election_max * 2,
        ),
        _ => (
            faults([
                "crash follower-of-0",
                "freeze follower-of-0",
                "isolate follower-of-0",
                "one-way everyone to follower-of-0",
                "slow-link follower-of-0 by 300ms jitter 300ms",
                "slow-disk follower-of-0 by 900ms",
                "fill-disk follower-of-0 to 100MiB",
                "fill-disk follower-of-0 to 1MiB",
            ])
            .to_vec(),
            raft.election_max,
        ),
    };
    let fault = choices[rng.random_range(0..choices.len())].clone();
    let at = millis(rng.random_range(200..700));
    let healed = at + failover + millis(1500);
    let repairs = fault.healed_by().iter().map(|repair| (healed, repair.clone()));
    let schedule = Schedule::new(std::iter::once((at, fault)).chain(repairs));
    let delay = |nemesis| -> Box<dyn Nemesis> { Box::new(Delayed { nemesis, by: healed }) };
    scenario.nemeses = scenario.nemeses.drain(..).map(delay).collect();
    scenario.nemeses.push(Box::new(schedule));
    // The other faults keep at least the shortest fault phase.
    scenario.fault_phase = scenario.fault_phase.max(healed + FAULT_PHASE_MIN);
}

/// A nemesis that begins later.
struct Delayed {
    nemesis: Box<dyn Nemesis>,
    by: Duration,
}

impl Nemesis for Delayed {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        let mut injection = self.nemesis.next(rng)?;
        injection.after += std::mem::take(&mut self.by);
        Some(injection)
    }

    fn aim<'a>(&'a self, fault: Fault, cluster: &'a Cluster, clients: &'a RunState) -> BoxFuture<'a, Fault> {
        self.nemesis.aim(fault, cluster, clients)
    }

    fn describe(&self) -> String {
        format!("after {} ms: {}", self.by.as_millis(), self.nemesis.describe())
    }
}
