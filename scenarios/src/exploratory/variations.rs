//! Variations that suit any scenario: small quanta and socket windows, early joining, aiming clients, and equivalent
//! forms of requests.

use std::time::Duration;

use net::rng::RngSource;
use rand::RngExt;

use crate::scenario::Scenario;

/// The longest delay of a packet with which quanta may be small. Each page of a remote read takes a round trip.
const FAST_LINK: Duration = Duration::from_millis(3);

/// The least `cold.reference` with which quanta may be small. Otherwise a read fetches hundreds of objects, a few at a time.
const OBJECT_MIN: u64 = 1000;

/// The limit of `defer` times `defer_max` if quanta are small. A long read then takes tens of thousands of steps, and each may be
/// deferred.
const DEFERRAL_PER_STEP: Duration = Duration::from_micros(40);

/// Applies those that the seed chooses. Call it when the limits and the links are final.
pub(super) fn varied(mut scenario: Scenario, source: &RngSource) -> Scenario {
    let rng = &mut source.stream("variations");
    let (link, tick) = (scenario.net.link, scenario.engine.tick);
    let small_quanta = [0.0, 0.0, 0.3, 0.9][rng.random_range(0..4)];
    let has_tiny_objects = (1..OBJECT_MIN).contains(&scenario.shape.config.cold.reference);
    if link.latency + link.jitter + tick <= FAST_LINK && !has_tiny_objects {
        scenario.engine.small_quanta = small_quanta;
    }
    // Each blocked write waits for a packet to arrive.
    if link.latency + link.jitter + tick <= FAST_LINK {
        scenario.net.small_windows = [0.0, 0.0, 0.03, 0.2][source.stream("variations: windows").random_range(0..4)];
    }
    let engine = &mut scenario.engine;
    if engine.small_quanta > 0.0 {
        engine.defer = engine.defer.min(DEFERRAL_PER_STEP.div_duration_f64(engine.defer_max));
    }
    scenario.aims = rng.random_bool(0.5);
    scenario.varies_requests = rng.random_bool(0.4);
    let joining = &mut source.stream("variations: joining");
    if joining.random_bool(0.8) {
        let journal = &mut scenario.shape.config.journal;
        journal.join_after = Duration::from_millis(joining.random_range(50..400));
        journal.join_min = joining.random_range(2..5);
    }
    // Both use further connections.
    let http = &mut scenario.shape.config.http;
    if http.max_connections < 1000 && (scenario.aims || scenario.varies_requests) {
        http.max_connections += 30;
    }
    scenario
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exploratory::by_name;

    #[test]
    fn only_runs_with_large_quanta_have_frequent_long_deferrals() {
        let longest = |has_small_quanta: bool| {
            let engines = (0..200).map(|seed| by_name("swarm", seed).expect("it is in the list").engine);
            let engines = engines.filter(|engine| (engine.small_quanta > 0.0) == has_small_quanta);
            engines.map(|engine| engine.defer_max.mul_f64(engine.defer)).max()
        };
        assert_eq!(longest(true), Some(DEFERRAL_PER_STEP));
        assert!(longest(false) > Some(DEFERRAL_PER_STEP * 10));
    }
}
