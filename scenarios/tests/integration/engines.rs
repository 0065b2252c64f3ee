//! The scenarios on turmoil and madsim: the same properties, and one trace for a seed. `cargo xtask engines` also runs the
//! ignored tests.

use jepsen::history::Ending;
use scenarios::corpus::{Failure, TimedFault};
use scenarios::coverage::observations;
use scenarios::engine::EngineKind;
use scenarios::exploratory::{ALL, LONG, by_name};
use scenarios::parameters::Parameters;
use scenarios::runner::run_under;
use scenarios::shrink::{Limits, shrink};

use crate::every::{holds, is_deterministic};

/// Every property holds in each seed of a scenario, up to the first that puts `property` to the test by `observation`.
fn check(engine: &str, name: &str, property: &str, observation: &str) {
    // By its name, so that a build without the engine fails here.
    let engine: EngineKind = engine.parse().unwrap_or_else(|error| panic!("{error}"));
    let mut runs = (0..5).map(|seed| holds(engine, name, seed));
    let run = runs.find(|run| observations(run).contains(observation));
    let run = run.unwrap_or_else(|| panic!("no seed of {name} has {observation}"));
    let mut results = run.results.iter();
    assert!(results.any(|result| result.property == property));
}

/// The same tests for each engine. `smoke.rs` runs these scenarios, and all others, on the default engine.
macro_rules! on_engines {
    ($($engine:ident)*) => {$(
        mod $engine {
            #[test]
            fn appends_are_linearizable_while_leaders_change() {
                super::check(stringify!($engine), "leader-churn", "linearizability", "count:leader_changes");
            }

            #[test]
            fn retried_appends_are_deduplicated() {
                super::check(stringify!($engine), "power-loss-one", "append-durability", "rare:duplicate producer append");
            }

            #[test]
            fn acknowledged_appends_survive_a_crash_of_all_nodes() {
                super::check(stringify!($engine), "power-loss-all", "append-durability", "fault:power-loss");
            }
        }
    )*};
}

on_engines!(turmoil madsim);

#[test]
#[ignore = "slow"]
fn every_property_holds_without_faults_and_in_the_swarm() {
    for engine in EngineKind::others() {
        assert_eq!(holds(*engine, "no-faults", 0).faults, []);
        for seed in 0..2 {
            assert_ne!(holds(*engine, "swarm", seed).faults, []);
        }
    }
}

/// Runs each scenario under one of the engines, in two halves that run in parallel. `cargo sim-turmoil sweep` and `cargo sim-madsim
/// sweep` run all of them.
fn half(which: usize) {
    let engines = EngineKind::others();
    for (at, engine) in engines.iter().enumerate() {
        let names = ALL.iter().map(|entry| entry.name);
        let half = names.skip(2 * at + which).step_by(2 * engines.len());
        for name in half.filter(|name| *name != LONG && engine.refuses(name).is_none()) {
            holds(*engine, name, 3);
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_property_holds_in_one_half_of_the_scenarios() {
    half(0);
}

#[test]
#[ignore = "slow"]
fn every_property_holds_in_the_other_half() {
    half(1);
}

#[test]
#[ignore = "slow"]
fn a_seed_gives_one_trace_in_two_processes() {
    for engine in EngineKind::others() {
        is_deterministic(*engine, &["leader-churn", "power-loss-all"], &["7"]);
    }
}

#[test]
fn a_simulated_failure_is_minimised_to_the_fault_that_causes_it() {
    let faults = [
        "clock-jump n1 by 5ms",
        "slow-disk n1 by 20ms",
        "crash n1",
        "slow-index-flush n1 by 1ms",
    ];
    minimise_to_crash(EngineKind::Default, &faults, 400, 40);
}

#[test]
#[ignore = "slow"]
fn a_failure_is_minimised_under_its_engine() {
    let faults = ["clock-jump n1 by 5ms", "crash n1", "slow-index-flush n1 by 1ms"];
    for engine in EngineKind::others() {
        minimise_to_crash(*engine, &faults, 500, 24);
    }
}

/// Minimises a run of one node with these faults in so many runs. The property is one that no server has: every write
/// is answered.
fn minimise_to_crash(engine: EngineKind, words: &[&str], every_ms: u64, runs: usize) {
    let parameters = Parameters {
        nodes: 1,
        groups: 1,
        fault_phase_ms: 2500,
        recovery_phase_ms: 200,
        ..Parameters::of(&by_name("no-faults", 1).expect("it is in the list"))
    };
    let faults = (1..).zip(words).map(|(at, words)| TimedFault {
        at_ms: at * every_ms,
        fault: words.parse().expect("a fault in words"),
    });
    let found = Failure {
        scenario: "no-faults".into(),
        seed: 1,
        violated: "every-write-is-answered".into(),
        parameters: Some(parameters),
        faults: faults.collect(),
        ..Failure::default()
    };
    let still_fails = |failure: &Failure| {
        let scenario = failure.by_faults().expect("it is in the list");
        let run = run_under(engine, scenario, failure.rng(), None);
        let mut events = run.history.events.iter();
        events.any(|event| event.writes() && matches!(event.ending, Ending::Unknown(_)))
    };
    let limits = Limits { jobs: 2, rng: 3, runs };
    let shrunk = shrink(&found, limits, &still_fails, &mut |_| {}).expect("it fails");
    let left = Vec::from_iter(shrunk.smallest.faults.iter().map(|timed| timed.fault.to_string()));
    assert!(
        left.len() < words.len() && left.contains(&"crash n1".into()),
        "{left:?}"
    );
    assert!(still_fails(&shrunk.smallest), "what is recorded is what was run");
}
