//! Requests and starts that nodes must reject: tenants at their limits, invalid admin requests, older copies of a directory, writes
//! without a quorum, misconfigured nodes, clients of a node that serves less than another.

use net::rng::RngSource;
use rand::RngExt;
use sim::fault::{Fault, Target};

use crate::exploratory::members::pauses_and_transfers;
use crate::exploratory::{degraded_operation, load_balancer, misconfiguration};
use crate::nemesis::{Schedule, millis};
use crate::scenario::Scenario;
use crate::tenants;

/// `has_operators`: other nemeses change the members. Returns whether a procedure was added.
pub(super) fn guards(
    scenario: &mut Scenario,
    source: &RngSource,
    has_operators: bool,
    may_have_procedures: bool,
) -> bool {
    if scenario.shape.begins_old {
        return false;
    }
    let rng = &mut source.stream("swarm: guards");
    if rng.random_bool(0.5) && scenario.shape.config.access.has_rules() {
        tenants::configure(&mut scenario.shape.config);
        scenario.has_tenants = true;
    }
    if has_operators {
        scenario.nemeses.extend(rng.random_bool(0.5).then(pauses_and_transfers));
    }
    if !may_have_procedures {
        return false;
    }
    let procedure = match rng.random_range(0..100) {
        0..8 => Fault::AdminDrill(Target::Anyone),
        8..18 if scenario.shape.nodes > 1 => Fault::StartOlderCopy(Target::Anyone),
        nth @ 18..24 => degraded_operation::procedures()[nth % 3].clone(),
        nth @ 24..42 => misconfiguration::procedures()[nth % 6].clone(),
        _ => match source.stream("swarm: readiness").random_range(0..12) {
            nth @ 0..2 if scenario.shape.nodes > 1 => load_balancer::procedures()[nth].clone(),
            _ => return false,
        },
    };
    // Late, since it pauses the other faults.
    let at = scenario.fault_phase.mul_f64(rng.random_range(0.5..0.9)).as_millis() as u64;
    scenario
        .nemeses
        .push(Box::new(Schedule::new([(millis(at), procedure)])));
    true
}
