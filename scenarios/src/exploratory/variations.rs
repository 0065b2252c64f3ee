//! Variations that suit any scenario: small quanta, aiming clients, and equivalent forms of requests.

use std::time::Duration;

use net::rng::RngSource;
use rand::RngExt;

use crate::scenario::Scenario;

/// The longest delay of a packet with which quanta may be small. Each page of a remote read takes a round trip.
const FAST_LINK: Duration = Duration::from_millis(3);

/// The least `cold.reference` with which quanta may be small. Otherwise a read fetches hundreds of objects, a few at a time.
const OBJECT_MIN: u64 = 1000;

/// Applies those that the seed chooses. Call it when the limits and the links are final.
pub(super) fn varied(mut scenario: Scenario, source: &RngSource) -> Scenario {
    let rng = &mut source.stream("variations");
    let (link, tick) = (scenario.net.link, scenario.engine.tick);
    let small_quanta = [0.0, 0.0, 0.3, 0.9][rng.random_range(0..4)];
    let has_tiny_objects = (1..OBJECT_MIN).contains(&scenario.shape.config.cold.reference);
    if link.latency + link.jitter + tick <= FAST_LINK && !has_tiny_objects {
        scenario.engine.small_quanta = small_quanta;
    }
    scenario.aims = rng.random_bool(0.5);
    scenario.varies_requests = rng.random_bool(0.4);
    // Both use further connections.
    let http = &mut scenario.shape.config.http;
    if http.max_connections < 1000 && (scenario.aims || scenario.varies_requests) {
        http.max_connections += 30;
    }
    scenario
}
