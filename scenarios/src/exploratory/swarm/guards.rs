//! Requests and starts that nodes must reject: tenants at their limits, invalid admin requests, older copies of a directory.

use net::rng::RngSource;
use rand::RngExt;

use crate::nemesis::{Schedule, faults, millis};
use crate::scenario::Scenario;

/// `has_operators`: other nemeses change the members, which rules out procedures.
pub(super) fn guards(scenario: &mut Scenario, source: &RngSource, has_operators: bool) {
    if !has_operators && !scenario.shape.begins_old && source.stream("swarm: guards").random_bool(0.05) {
        let procedures = faults(["clone-node anyone"]).map(|it| (millis(3000), it));
        scenario.nemeses.push(Box::new(Schedule::new(procedures)));
    }
}
