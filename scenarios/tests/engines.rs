//! The scenarios under the other engines that this was built with: the same properties, and one trace for a seed.

use std::ops::Range;
use std::process::Command;

use jepsen::history::Ending;
use scenarios::corpus::{Failure, TimedFault};
use scenarios::engine::EngineKind;
use scenarios::exploratory::{ALL, LONG, by_name};
use scenarios::page;
use scenarios::parameters::Parameters;
use scenarios::runner::run_under;
use scenarios::shrink::{Limits, shrink};

/// Every property holds in these seeds of a scenario; the number of calls and of faults.
fn holds(engine: EngineKind, name: &str, seeds: Range<u64>) -> (usize, usize) {
    let (mut calls, mut faults) = (0, 0);
    for seed in seeds {
        let scenario = by_name(name, seed).expect("it is in the list");
        let run = run_under(engine, scenario, seed, None);
        let report = page::report(&run);
        assert!(run.passes(), "{} {name} {seed}:\n{report}", engine.name());
        calls += run.history.events.len();
        faults += run.faults.len();
    }
    (calls, faults)
}

#[test]
fn every_property_holds_without_faults() {
    for engine in EngineKind::others() {
        let (calls, faults) = holds(*engine, "no-faults", 0..1);
        assert!(calls > 200 && faults == 0, "{calls} calls, {faults} faults");
    }
}

#[test]
fn every_property_holds_under_faults() {
    for engine in EngineKind::others() {
        for name in ["leader-churn", "power-loss-all", "swarm"] {
            let (calls, faults) = holds(*engine, name, 0..2);
            assert!(calls > 200 && faults > 0, "{name}: {calls} calls, {faults} faults");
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
            holds(*engine, name, 3..4);
        }
    }
}

#[test]
fn every_property_holds_in_one_half_of_the_scenarios() {
    half(0);
}

#[test]
fn every_property_holds_in_the_other_half() {
    half(1);
}

#[expect(
    clippy::disallowed_methods,
    reason = "only separate processes show that the seed alone decides"
)]
#[test]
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
