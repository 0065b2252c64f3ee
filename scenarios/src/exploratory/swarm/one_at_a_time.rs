//! Runs with one fault at a time. Other runs have overlapping, brief faults, which rarely leave a failover alone until its time limit, or
//! a quorum healthy for long.

use std::time::Duration;

use net::rng::RngSource;
use node::config::Raft;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use sim::fault::Fault;

use crate::nemesis::{Schedule, faults, millis};
use crate::scenario::Scenario;

/// The share of runs that are converted. Upgrades and runs without faults never are, which leaves a third of all.
const SHARE: f64 = 0.37;

/// How many faults such a run has.
const FAULTS: usize = 3;

/// Replaces the nemeses of some runs by a sequence of their own faults and of long failures of one node, each healed and settled before
/// the next.
pub(super) fn one_at_a_time(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: one fault at a time");
    if scenario.shape.begins_old || scenario.nemeses.is_empty() || !rng.random_bool(SHARE) {
        return;
    }
    let mut planned = scenario.take_planned_faults(source);
    planned.retain(|(_, fault)| !fault.is_repair());
    // Procedures wait for each other, and depend on their order.
    if planned.iter().any(|(_, fault)| fault.is_procedure()) {
        planned.retain(|(_, fault)| fault.is_procedure());
        return scenario.nemeses.push(Box::new(Schedule::new(planned)));
    }
    let (mut schedule, mut at) = (Vec::new(), millis(rng.random_range(200..700)));
    for _ in 0..FAULTS {
        let (fault, lasts) = match planned.choose(rng) {
            Some((_, fault)) if scenario.shape.nodes < 3 || rng.random_bool(0.6) => {
                (fault.clone(), millis(rng.random_range(300..3000)))
            }
            _ => long_failure(&scenario.shape.config.raft, rng),
        };
        let repairs = fault.healed_by().iter().map(|repair| (at + lasts, repair.clone()));
        schedule.extend(std::iter::once((at, fault)).chain(repairs));
        scenario.fault_phase = at + lasts + millis(500);
        at += lasts + millis(rng.random_range(3000..4500));
    }
    scenario.nemeses.push(Box::new(Schedule::new(schedule)));
}

/// A failure of one node, and a duration that exceeds the time limit of its failover.
fn long_failure(raft: &Raft, rng: &mut impl Rng) -> (Fault, Duration) {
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
    (
        choices[rng.random_range(0..choices.len())].clone(),
        failover + millis(1500),
    )
}
