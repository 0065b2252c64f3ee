//! The cost of each kind of request, in clusters of several shapes.

use std::time::Duration;

use jepsen::workload::{appenders, readers};
use net::rng::RngSource;
use node::config::{ColdBackend, WriteRouting};
use rand::RngExt;
use sim::cluster::{Placement, Shape};
use sim::engine::Options;
use sim::net::NetOptions;

use crate::scenario::Scenario;

pub(super) fn request_costs(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("request costs");
    let (nodes, voters, edges) = [(1, 0, 0), (3, 0, 0), (3, 0, 0), (5, 0, 0), (5, 3, 1)][rng.random_range(0..5)];
    let mut shape = Shape::of(nodes, rng.random_range(1..=4));
    if edges > 0 {
        shape.placement = Placement {
            voters,
            edges,
            ..shape.placement
        };
    }
    if rng.random_bool(0.2) {
        shape.config.raft.lease = Duration::ZERO;
    }
    // The budgets include no background work.
    shape.config.journal.join_after = Duration::from_secs(3600);
    Scenario {
        shape,
        clients: vec![appenders(2), readers(1)],
        fault_phase: Duration::from_secs(1),
        measures_costs: true,
        ..Scenario::new("request-costs")
    }
}

/// Whether the budgets apply to a scenario: they assume default links and quanta, and no tiering, quotas or redirects.
pub(super) fn budgets_apply_to(Scenario { shape, net, engine, .. }: &Scenario) -> bool {
    let (link, config) = (NetOptions::default().link, &shape.config);
    (net.link.latency, net.link.jitter) == (link.latency, link.jitter)
        && engine.defer <= Options::default().defer
        && engine.tick.is_zero()
        && engine.suspend + engine.small_quanta == 0.0
        && config.cold.backend == ColdBackend::None
        && config.http.write_routing == WriteRouting::Forward
        && !config.access.has_rules()
        && !shape.begins_old
        && !shape.begins_alone
}
