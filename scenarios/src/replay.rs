//! Replays of failures as tests: all parameters are written out, so that they don't depend on what a seed means.
//!
//! A replay uses the same runner as a scenario. Once the failure is understood, a [`DirectedTest`](crate::directed::DirectedTest) may
//! show it better, step by step.

use jepsen::checker::minimum_activity;
use jepsen::verdict::Verdict;

use crate::corpus::Failure;
use crate::page;
use crate::runner::run;

/// Runs the text of a [fault file](Failure::read_fault_file): no property may be violated. That little happens in so
/// small a run doesn't matter.
///
/// # Panics
/// When one is, or the text is malformed or names no scenario.
pub fn holds(fault_file: &str) {
    let failure = Failure::parse_fault_file(fault_file).unwrap_or_else(|why| panic!("{why}"));
    let scenario = failure.by_faults();
    let mut scenario = scenario.unwrap_or_else(|| panic!("unknown scenario `{}`", failure.scenario));
    scenario
        .properties
        .retain(|property| property.name != minimum_activity::PROPERTY.name);
    let mut run = run(scenario, failure.rng(), None);
    run.replay = Some("this test".into());
    let mut verdicts = run.results.iter().map(|result| &result.verdict);
    let violated = verdicts.any(|verdict| matches!(verdict, Verdict::Violated { .. }));
    assert!(!violated, "{}", page::report(&run));
}

/// The source of a test that replays a failure.
///
/// # Errors
/// When the failure cannot be written as TOML.
pub fn source(failure: &Failure) -> Result<String, toml::ser::Error> {
    let (scenario, seed, violated) = (&failure.scenario, failure.seed, &failure.violated);
    let name = format!("{scenario}_{seed}_satisfies_{violated}").replace('-', "_");
    let comment = format!("/// Minimised from `{scenario}` {seed}, which violated {violated}.");
    let body = format!("scenarios::replay::holds(r##\"\n{}\"##)", toml::to_string(failure)?);
    Ok(format!("{comment}\n#[test]\nfn {name}() {{\n    {body};\n}}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL_RUN: &str = r#"
        scenario = "no-faults"
        faults = [{ at_ms = 50, fault = "crash n1" }]

        [parameters]
        nodes = 1
        groups = 1
        streams = 1
        fault_phase_ms = 100
        recovery_phase_ms = 5000
        calls = 3
        clients = ["1 appenders every 20..40ms", "1 readers every 20..40ms"]
    "#;

    const LYING_DISK: &str = r#"
        scenario = "no-faults"
        faults = [{ at_ms = 10, fault = "lying-sync n1" }]

        [parameters]
        nodes = 1
        groups = 1
        streams = 1
        fault_phase_ms = 6000
        recovery_phase_ms = 5000
        clients = ["2 appenders every 10..50ms"]
    "#;

    #[test]
    fn the_source_of_a_test_contains_its_failure() {
        let failure = Failure {
            seed: 61050,
            rng: Some(5),
            violated: "log-order".into(),
            ..Failure::parse_fault_file(SMALL_RUN).expect("it is well-formed")
        };
        let source = source(&failure).expect("it can be written as TOML");
        assert!(
            source.contains("fn no_faults_61050_satisfies_log_order() {"),
            "{source}"
        );
        let literal = source.split("##").nth(1).expect("it has a raw string");
        assert_eq!(Failure::parse_fault_file(literal.trim_matches('"')), Ok(failure));
    }

    #[test]
    fn a_small_run_holds() {
        holds(SMALL_RUN);
    }

    #[test]
    #[should_panic(expected = "commit-durability")]
    fn a_run_with_a_lying_disk_does_not_hold() {
        holds(LYING_DISK);
    }
}
