//! Values at the edge of what is allowed, for the swarm: each in some runs, and none in most.
//!
//! Every option has random numbers of its own, so that a new one doesn't change the others.

use std::time::Duration;

use net::rng::{RngSource, RngStream};
use node::config::WriteRouting;
use rand::RngExt;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

/// An option: its name, which also seeds its random numbers; in how many of a thousand runs it is used; and what it does.
type Extreme = (&'static str, u32, fn(&mut Scenario, &mut RngStream));

const EXTREMES: [Extreme; 16] = [
    // Seven busy nodes take many times the CPU time of three.
    ("seven nodes", 30, |scenario, _| {
        // A spread cluster has its size already.
        if !scenario.shape.is_spread() {
            scenario.shape.nodes = 7;
        }
        scenario.fault_phase /= 2;
    }),
    ("many groups", 50, |scenario, rng| {
        scenario.shape.groups = rng.random_range(5..=16);
    }),
    ("a crowd", 50, |scenario, rng| {
        let many = rng.random_range(0..scenario.clients.len());
        scenario.clients[many].clients *= 3;
    }),
    ("many logs", 50, |scenario, rng| {
        scenario.streams = rng.random_range(5..=20);
    }),
    ("nobody strikes", 30, |scenario, _| scenario.nemeses.clear()),
    ("quick elections", 150, quick_elections),
    ("slow elections", 80, |scenario, rng| {
        let raft = &mut scenario.shape.config.raft;
        raft.heartbeat = millis(rng.random_range(300..700));
        raft.election_min = millis(rng.random_range(1500..1800));
        raft.election_max = millis(rng.random_range(2000..2600));
    }),
    // Every read needs a round to a majority.
    ("no lease", 150, |scenario, _| {
        scenario.shape.config.raft.lease = Duration::ZERO
    }),
    // With more of them in flight: one per round trip would be less than clients write over a slow link.
    ("an entry at a time", 80, |scenario, _| {
        let is_slow = scenario.net.link.latency > SLOW_LINK;
        let raft = &mut scenario.shape.config.raft;
        raft.batch_entries = if is_slow { SEARCH_ENTRIES } else { 1 };
        raft.appends_in_flight = raft.appends_in_flight.max(16);
    }),
    ("small segments", 200, |scenario, rng| {
        let config = &mut scenario.shape.config;
        config.http.max_body = 128 << 10;
        config.journal.segment = rng.random_range(192..400) << 10;
        config.journal.queue = 192 << 10;
        config.raft.keep_bytes = config.journal.segment / 2;
    }),
    // Live readers read from the disk, too.
    ("no tail in memory", 120, |scenario, _| {
        scenario.shape.config.cache.tail = 0
    }),
    ("small answers", 100, |scenario, _| {
        scenario.shape.config.cache.read_piece = 4 << 10;
        scenario.shape.config.http.max_read = 128 << 10;
    }),
    // A heartbeat would wake a reader that was not told.
    ("rare heartbeats of events", 500, |scenario, _| {
        scenario.shape.config.http.sse_heartbeat = millis(5000);
    }),
    ("clients are redirected", 100, |scenario, _| {
        scenario.shape.config.http.write_routing = WriteRouting::Redirect;
    }),
    // Enough for all clients at once, and not for what is never given back, nor for an overload.
    ("tight limits", 150, |scenario, rng| {
        let http = &mut scenario.shape.config.http;
        http.max_waiters = rng.random_range(60..120);
        http.max_connections = rng.random_range(100..200);
        http.max_inflight = (http.max_body * 4).max(1 << 20);
        if !scenario.nemeses.is_empty() && rng.random_bool(0.3) {
            let overloads = faults(["overload anyone", "overload leader-of-0"]);
            scenario.nemeses.push(inject_and_heal(overloads, 1000..4000, 500..3000));
        }
    }),
    ("no habits of the world", 100, |scenario, _| {
        (scenario.net, scenario.engine) = Default::default();
    }),
];

/// Most links between nodes, counted once a group: each costs heartbeats, and CPU time.
const LINKS_MAX: u32 = 150;

/// A new leader looks up to so many entries back for the end of a follower's log. One at a time, that takes a round trip for each, and
/// over slow links longer than a request may.
const SEARCH_ENTRIES: u64 = 16;

/// A link is slow from this latency on.
const SLOW_LINK: Duration = Duration::from_millis(5);

/// Applies the options that the seed chooses.
pub(super) fn extremes(scenario: &mut Scenario, source: &RngSource) {
    for (name, of_a_thousand, change) in EXTREMES {
        let rng = &mut source.stream(&format!("swarm: {name}"));
        if rng.random_range(0..1000) < of_a_thousand {
            change(scenario, rng);
        }
    }
    let shape = &mut scenario.shape;
    shape.groups = shape.groups.min(LINKS_MAX / (shape.nodes * shape.nodes));
}

/// Elections as quick as the links allow: a packet may take eight times its jitter, which must not depose a leader.
fn quick_elections(scenario: &mut Scenario, rng: &mut RngStream) {
    let link = scenario.net.link;
    let slowest = (link.latency + link.jitter * 8) * 2;
    let raft = &mut scenario.shape.config.raft;
    raft.heartbeat = millis(rng.random_range(80..160));
    raft.election_min = raft.heartbeat * 3 + slowest;
    raft.election_max = raft.election_min * 2;
    raft.lease = raft.election_min / 2;
}

#[cfg(test)]
mod tests {
    use crate::exploratory::by_name;
    use crate::parameters::Parameters;

    #[test]
    fn every_option_is_used_in_some_runs_and_not_in_others() {
        let samples: Vec<Parameters> = (0..400)
            .map(|seed| Parameters::of(&by_name("swarm", seed).expect("there is a swarm")))
            .collect();
        let some = |what: &str, is_there: &dyn Fn(&Parameters) -> bool| {
            let runs = samples.iter().filter(|parameters| is_there(parameters)).count();
            assert!(
                (1..samples.len()).contains(&runs),
                "{what}: {runs} of {}",
                samples.len()
            );
        };
        for nodes in [1, 3, 5, 7] {
            some("nodes", &|parameters| parameters.nodes == nodes);
        }
        some("many groups", &|parameters| parameters.groups > 4);
        for key in [
            "raft.heartbeat",
            "raft.lease",
            "raft.log_format",
            "raft.batch_entries",
            "raft.keep_entries",
            "journal.segment",
            "cache.tail",
            "cache.read_piece",
            "index.flush_interval",
        ] {
            some(key, &|parameters| parameters.settings.contains_key(key));
        }
        some("extended readers", &|parameters| parameters.extended_readers);
        some("subscribers", &|parameters| parameters.subscribers);
        some("batches", &|parameters| parameters.batches_writes);
        some("tiering", &|parameters| parameters.tiering);
        some("simulation settings", &|parameters| parameters.simulation.is_some());
    }

    #[test]
    fn nodes_accept_every_setting_of_the_swarm() {
        for seed in 0..400 {
            let parameters = Parameters::of(&by_name("swarm", seed).expect("there is a swarm"));
            assert!(parameters.is_possible(), "{seed}: {parameters}");
        }
    }
}
