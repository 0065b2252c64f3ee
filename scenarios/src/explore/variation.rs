//! Variations of a run: a fault that is aimed at one of its events, other random numbers, other moments, and faults of another run.

use std::ops::Range;

use net::rng::RngStream;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use sim::fault::{Fault, Target};

use super::features::Role;
use crate::corpus::{Failure, TimedFault};
use crate::nemesis::{any_fault, log_uniform};

/// Faults that need a certain cluster: one of an earlier version, or one of today's.
const OF_OPERATORS: [&str; 10] = [
    "add-node",
    "move-replica",
    "set-voters",
    "corrupt-record",
    "old-index",
    "leave-and-rejoin",
    "drain-and-activate",
    "restart-in-turn",
    "change-address",
    "cancel-operation",
];

/// A fault for this run, and the role that it is meant to hit.
pub(super) fn fault_for(run: &Failure, rng: &mut RngStream) -> (Fault, Role) {
    let groups = run.parameters.as_ref().map_or(1, |parameters| parameters.groups);
    let group = rng.random_range(0..groups);
    let (target, role) = match rng.random_range(0..5) {
        0 | 1 => (Target::LeaderOf(group), Role::Leader),
        2 | 3 => (Target::FollowerOf(group), Role::Follower),
        _ => return (Fault::PowerLoss(Target::Everyone), Role::Other),
    };
    (any_fault(rng, || target.clone()), role)
}

/// The same run up to this moment, which a fault then hits.
pub(super) fn aim(run: &Failure, moment: &Range<u64>, fault: Fault, rng: &mut RngStream) -> Failure {
    let mut run = run.clone();
    let at_ms = moment.start + log_uniform(rng, 1, moment.end - moment.start + 1) - 1;
    add(&mut run, TimedFault { at_ms, fault }, rng);
    run.faults.sort_by_key(|timed| timed.at_ms);
    run
}

/// A run with other random numbers, whose faults differ in up to two ways.
pub(super) fn vary(run: &Failure, other: &Failure, rng: &mut RngStream) -> Failure {
    let mut run = run.clone();
    run.rng = Some(rng.next_u64() >> 32);
    for _ in 0..rng.random_range(0..=2) {
        change(&mut run, other, rng);
    }
    run.faults.sort_by_key(|timed| timed.at_ms);
    run
}

/// Adds a fault with its repair.
fn add(run: &mut Failure, timed: TimedFault, rng: &mut RngStream) {
    let at_ms = timed.at_ms + log_uniform(rng, 50, 5000);
    let repairs = timed.fault.healed_by().iter().cloned();
    run.faults.push(timed);
    run.faults.extend(repairs.map(|fault| TimedFault { at_ms, fault }));
}

fn change(run: &mut Failure, other: &Failure, rng: &mut RngStream) {
    let Some(parameters) = &run.parameters else { return };
    let (phase_ms, nodes) = (parameters.fault_phase_ms.max(1), parameters.nodes);
    let own: Vec<usize> = (0..run.faults.len())
        .filter(|at| !run.faults[*at].fault.is_repair())
        .collect();
    let theirs: Vec<&TimedFault> = other.faults.iter().filter(|timed| fits(&timed.fault, nodes)).collect();
    match (rng.random_range(0..5), own.choose(rng).copied()) {
        // A fault comes at another moment.
        (0, Some(at)) => {
            let (timed, by) = (&mut run.faults[at], log_uniform(rng, 1, 2000));
            timed.at_ms = match rng.random_bool(0.5) {
                true => timed.at_ms + by,
                false => timed.at_ms.saturating_sub(by),
            };
        }
        // It comes once more.
        (1, Some(at)) if fits(&run.faults[at].fault, nodes) => {
            let (at_ms, fault) = (rng.random_range(0..phase_ms), run.faults[at].fault.clone());
            add(run, TimedFault { at_ms, fault }, rng);
        }
        (2, Some(at)) if own.len() > 1 => drop(run.faults.remove(at)),
        // The faults of the other run join its own, from a moment on.
        _ => {
            let later = rng.random_range(0..phase_ms)..phase_ms;
            run.faults
                .extend(theirs.into_iter().filter(|timed| later.contains(&timed.at_ms)).cloned());
        }
    }
}

/// Whether a fault may be added to any run of so many nodes. Damage can only be told from a torn write where clients write short records.
fn fits(fault: &Fault, nodes: u32) -> bool {
    let mut copy = fault.clone();
    let has_its_nodes = copy.targets_mut().iter().flat_map(|it| it.ids()).all(|id| *id <= nodes);
    has_its_nodes && !fault.damages() && !fault.is_procedure() && !OF_OPERATORS.contains(&fault.kind().as_str())
}
