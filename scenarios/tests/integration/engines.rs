//! The scenarios on turmoil and madsim: the same properties, and one trace for a seed. `cargo xtask engines` also runs the
//! ignored tests.

use std::process::Command;

use jepsen::history::Ending;
use scenarios::corpus::{Failure, TimedFault};
use scenarios::coverage::observations;
use scenarios::engine::EngineKind;
use scenarios::exploratory::{ALL, LONG, by_name};
use scenarios::names::PROPERTY_NAMES;
use scenarios::page;
use scenarios::parameters::Parameters;
use scenarios::run::Run;
use scenarios::runner::run_under;
use scenarios::shrink::{Limits, shrink};

/// Runs a seed in which every property must hold.
fn holds(engine: EngineKind, name: &str, seed: u64) -> Run {
    let scenario = by_name(name, seed).expect("it is in the list");
    let run = run_under(engine, scenario, seed, None);
    assert!(run.passes(), "{} {name} {seed}:\n{}", engine.name(), page::report(&run));
    run
}

/// Every property holds in each seed of a scenario, up to the first that puts `property` to the test by `observation`.
fn check(engine: &str, name: &str, property: &str, observation: &str) {
    // By its name, so that a build without the engine fails here.
    let engine: EngineKind = engine.parse().unwrap_or_else(|error| panic!("{error}"));
    let mut runs = (0..5).map(|seed| holds(engine, name, seed));
    let run = runs.find(|run| observations(run).contains(observation));
    let run = run.unwrap_or_else(|| panic!("no seed of {name} has {observation}"));
    let mut results = run.results.iter();
    assert!(results.any(|result| PROPERTY_NAMES.same(&result.law, property)));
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
                super::check(stringify!($engine), "power-loss-one", "append-durability", "rare:duplicate append of a producer");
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

#[expect(
    clippy::disallowed_methods,
    reason = "only separate processes show that the seed alone decides"
)]
#[test]
#[ignore = "slow"]
fn a_seed_gives_one_trace_in_two_processes() {
    for engine in EngineKind::others() {
        for name in ["leader-churn", "power-loss-all"] {
            let output = Command::new(env!("CARGO_BIN_EXE_sim"))
                .args(["--engine", engine.name(), "check-determinism", name, "--seed", "7"])
                .output()
                .expect("the program is there");
            let said = String::from_utf8_lossy(&output.stdout);
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{said}{errors}");
            assert!(said.contains("two identical traces"), "{said}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_failure_is_minimised_under_its_engine() {
    let parameters = Parameters {
        nodes: 1,
        groups: 1,
        fault_phase_ms: 2500,
        recovery_phase_ms: 200,
        ..Parameters::of(&by_name("no-faults", 1).expect("it is in the list"))
    };
    let words = ["clock-jump n1 by 5ms", "crash n1", "slow-index-flush n1 by 1ms"];
    let faults = (1..).zip(words).map(|(at, words)| TimedFault {
        at_ms: at * 500,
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
    for engine in EngineKind::others() {
        // A property that no server has.
        let still_fails = |failure: &Failure| {
            let scenario = failure.by_faults().expect("it is in the list");
            let run = run_under(*engine, scenario, failure.rng(), None);
            let mut events = run.history.events.iter();
            events.any(|event| event.writes() && matches!(event.ending, Ending::Unknown(_)))
        };
        let limits = Limits {
            rng: 3,
            runs: 24,
            ..Limits::default()
        };
        let shrunk = shrink(&found, limits, &still_fails, &mut |_| {}).expect("it fails");
        let smallest = shrunk.smallest;
        let left: Vec<String> = smallest.faults.iter().map(|timed| timed.fault.to_string()).collect();
        assert!(
            left.len() < words.len() && left.iter().any(|fault| fault == "crash n1"),
            "{left:?}"
        );
        assert!(still_fails(&smallest), "what is recorded is what was run");
    }
}
