//! Nodes have access rules, and some requests come with the wrong token, or without one.

use jepsen::workload::{Workload, WorkloadKind};
use sim::cluster::{Shape, access};
use sim::fault::{Fault, Target};

use crate::nemesis::inject_and_heal;
use crate::scenario::Scenario;

pub(super) fn unauthorized_requests() -> Scenario {
    let kinds = [
        WorkloadKind::Appenders,
        WorkloadKind::Producers,
        WorkloadKind::Readers,
        WorkloadKind::Heads,
        WorkloadKind::Recreators,
        WorkloadKind::Forkers,
        WorkloadKind::Snapshotters,
        WorkloadKind::BucketChurn,
        WorkloadKind::Tailers,
    ];
    let mut scenario = Scenario {
        shape: Shape::of(3, 2),
        clients: kinds.map(|kind| Workload::new(kind, 1)).to_vec(),
        nemeses: vec![inject_and_heal(
            vec![Fault::Crash(Target::LeaderOf(0))],
            3000..6000,
            500..1500,
        )],
        ..Scenario::new("unauthorized-requests")
    };
    scenario.shape.config.access.rules = Some(access::rules());
    scenario
}
