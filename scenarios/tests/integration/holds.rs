//! Holds recognize their events by the labels of locks in the product. A lost label would only make the simulator weaker.

use scenarios::{exploratory, runner};
use sim::engine::HoldCoverage;

#[test]
fn each_kind_of_event_ends_a_hold() {
    let mut coverage = HoldCoverage::default();
    for seed in 0..40 {
        for name in ["snapshot-catch-up", "lock-interleaving"] {
            let scenario = exploratory::by_name(name, seed).expect("the scenario exists");
            if !scenario.engine.hold_max.is_zero() {
                coverage.add(&runner::run(scenario, seed, None).holds);
            }
            if coverage.events.values().filter(|ended| **ended > 0).count() == 5 {
                return;
            }
        }
    }
    panic!("not all five events have ended a hold: {coverage}");
}
