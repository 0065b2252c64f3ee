//! Documented behaviour that random faults leave unchecked, because it follows only from one known failure or from a known load.

use jepsen::workload::{Workload, producers, readers};
use net::rng::RngSource;
use rand::RngExt;
use rand::seq::SliceRandom;
use sim::cluster::Shape;
use sim::fault::Fault;

use crate::nemesis::{Schedule, faults, millis};
use crate::scenario::Scenario;

/// The procedures whose result depends on the settings and the history of the cluster, so that the swarm has them too.
pub(super) fn procedures() -> [Fault; 3] {
    faults(["stall-leader", "stop-majority", "inspect-journal anyone"])
}

pub(super) fn degraded_operation(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("degraded operation");
    let mut procedures = Vec::from(procedures());
    procedures.extend(faults(["deny-quarantine anyone"]));
    procedures.shuffle(rng);
    let shape = Shape::of([3, 5][rng.random_range(0..2)], 2);
    with_light_load("degraded-operation", shape, procedures)
}

pub(super) fn impaired_leader(source: &RngSource) -> Scenario {
    let nodes = source.stream("impaired leader").random_range(3..=4);
    let shape = Shape::of(nodes, 3).with_cold();
    Scenario {
        // Until the repair. If a slow disk has counted as stalled, its groups return only a minute after that.
        fault_phase: millis(65_000),
        ..with_light_load("impaired-leader", shape, vec![Fault::ImpairLeader])
    }
}

pub(super) fn index_corruption() -> Scenario {
    let procedures = faults(["corrupt-index anyone", "corrupt-index leader-of-0"]);
    with_light_load("index-corruption", Shape::of(3, 2), procedures.into())
}

pub(super) fn tiering_thresholds() -> Scenario {
    let mut shape = Shape::of(3, 1).with_cold();
    let cold = &mut shape.config.cold;
    cold.hot_age = millis(5000);
    cold.hot_group = 512 << 10;
    cold.reference = 0;
    with_light_load("tiering-thresholds", shape, vec![Fault::ExceedTieringLimits])
}

pub(super) fn with_light_load(name: &'static str, shape: Shape, procedures: Vec<Fault>) -> Scenario {
    let light = |workload: Workload| Workload {
        long_one_in: 0,
        ..workload.thinking(millis(100)..millis(700))
    };
    let schedule = (0..).map(|nth| millis(2000 + nth * 100)).zip(procedures);
    Scenario {
        shape,
        clients: vec![light(producers(2)), light(readers(1))],
        nemeses: vec![Box::new(Schedule::new(schedule))],
        fault_phase: millis(5000),
        ..Scenario::new(name)
    }
}
