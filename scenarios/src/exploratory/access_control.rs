//! Tenants with restricted tokens and small quotas, while leaders crash and are partitioned.

use jepsen::workload::{Workload, WorkloadKind};
use node::config::OnSnapshot;
use sim::fault::{Fault, Target};

use crate::nemesis::inject_and_heal;
use crate::scenario::Scenario;
use crate::tenants;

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
