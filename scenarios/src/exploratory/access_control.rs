//! Tenants with restricted tokens and small quotas, while leaders crash and are partitioned.

use jepsen::workload::{Workload, WorkloadKind};
use node::config::OnSnapshot;
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use crate::nemesis::{faults, inject_and_heal};
use crate::scenario::Scenario;
use crate::{revocations, tenants};

pub(super) fn access_control() -> Scenario {
    let kinds = [WorkloadKind::Producers, WorkloadKind::Tailers];
    let faults = vec![Fault::Crash(Target::LeaderOf(0)), Fault::Isolate(Target::LeaderOf(1))];
    let mut scenario = Scenario {
        clients: kinds.map(|kind| Workload::new(kind, 1)).to_vec(),
        nemeses: vec![inject_and_heal(faults, 3000..6000, 500..1500)],
        has_tenants: true,
        ..Scenario::new("access-control")
    };
    tenants::configure(&mut scenario.shape.config);
    scenario.shape.config.http.on_snapshot = OnSnapshot::Trim;
    scenario
}

/// Tokens are revoked while nodes are down or cut off, and nodes restart without a quorum or with an empty disk.
pub(super) fn token_revocation() -> Scenario {
    let outages = faults([
        "crash anyone",
        "stop anyone",
        "crash leader-of-0",
        "power-loss anyone",
        "power-loss everyone",
        "replace-disk anyone",
    ]);
    let mut scenario = Scenario {
        shape: Shape::of(3, 2),
        clients: vec![Workload::new(WorkloadKind::Producers, 1)],
        nemeses: vec![
            inject_and_heal(outages, 1000..3000, 2000..5000),
            inject_and_heal(faults(["isolate anyone"]), 5000..10_000, 2000..4000),
        ],
        ..Scenario::new("token-revocation")
    };
    revocations::configure(&mut scenario.shape.config);
    scenario
}
