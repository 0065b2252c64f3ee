//! Holds at lock sites in the swarm.

use jepsen::workload::{WorkloadKind, tailers};
use net::rng::RngSource;
use rand::RngExt;

use crate::exploratory::lock_interleaving::hold_at_locks;
use crate::nemesis::millis;
use crate::scenario::Scenario;

/// In most runs that suspend tasks, tasks are also held until an event. Call it when the election timeout is final.
pub(super) fn holds(scenario: &mut Scenario, source: &RngSource) {
    if scenario.engine.suspend == 0.0 || !source.stream("swarm: holds").random_bool(0.8) {
        return;
    }
    hold_at_locks(scenario);
    // Only live readers reach the locks of topics.
    if scenario
        .clients
        .iter()
        .all(|workload| workload.kind != WorkloadKind::Tailers)
    {
        scenario.clients.push(tailers(2).thinking(millis(10)..millis(200)));
    }
}
