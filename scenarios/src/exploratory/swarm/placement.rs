//! Clusters with more nodes than replicas in the swarm.

use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::{Placement, Shape};

use crate::exploratory::placement::moves;
use crate::nemesis::{faults, inject_and_heal};
use crate::scenario::Scenario;

/// Four to seven machines, of which three or five vote in each group.
pub(super) fn spread_shape(groups: u32, source: &RngSource) -> Shape {
    let rng = &mut source.stream("swarm: placement");
    let (storage, voters) = [(3, 3), (4, 3), (4, 3), (4, 3), (5, 3), (5, 3), (6, 3), (6, 5)][rng.random_range(0..8)];
    let mut one_in = |count: u32| u32::from(rng.random_range(0..count) == 0);
    let learners = one_in(6);
    let edges = if storage + learners == voters {
        1
    } else {
        one_in(4) * u32::from(storage + learners < 7)
    };
    let placement = Placement {
        voters,
        learners,
        edges,
        spare: one_in(4) * u32::from(storage > voters),
        zones: [0, 0, 2, 3, 3][rng.random_range(0..5)],
        repair_after_ms: [0, 2000, 5000][rng.random_range(0..3)],
    };
    Shape {
        placement,
        ..Shape::of(storage + learners + edges, groups)
    }
}

/// Whether the procedures of `lifecycle` apply: they expect that all nodes are alike, and lose their replicas only by an order.
pub(super) fn allows_procedures(shape: &Shape) -> bool {
    let Placement {
        spare,
        learners,
        edges,
        repair_after_ms,
        ..
    } = shape.placement;
    spare + learners + edges == 0 && repair_after_ms == 0
}

/// Moves of replicas, unless there are procedures; the loss of zones; stale rosters.
pub(super) fn placement_faults(scenario: &mut Scenario, source: &RngSource, has_procedures: bool) {
    let rng = &mut source.stream("swarm: placement faults");
    if scenario.nemeses.is_empty() {
        return;
    }
    if rng.random_bool(0.7) && !has_procedures {
        scenario.nemeses.push(inject_and_heal(moves(), 300..3000, 0..1));
    }
    if rng.random_bool(0.35) {
        let outages = faults(["lose-zone anyone", "stale-roster anyone", "stale-roster leader-of-1"]);
        scenario.nemeses.push(inject_and_heal(outages, 1000..4000, 500..7000));
    }
}
