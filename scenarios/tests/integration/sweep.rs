//! `cargo sim sweep` with fault files, and the names and counts in its JSON output.

#![expect(clippy::disallowed_methods, reason = "the command is tested as a process")]

use std::process::Command;

use serde_json::Value;

/// A small run, and a fault that no node can detect.
const IGNORED_SYNCS: &str = r#"
scenario = "no-faults"
faults = [{ at_ms = 0, fault = "lying-sync n1" }]

[parameters]
nodes = 1
groups = 1
streams = 1
fault_phase_ms = 6000
recovery_phase_ms = 0
clients = ["1 appenders every 100..200ms"]
"#;

/// Sweeps one seed with this fault file. Returns the exit code, the result of the seed, and the totals.
fn sweep(scenario: &[&str], faults: &str) -> (Option<i32>, Value, Value) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("some faults.toml");
    std::fs::write(&path, faults).expect("it is writable");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["sweep", "--seeds=2..3", "--jobs=1", "--json", "--until-failure"])
        .args(scenario)
        .arg("--faults")
        .arg(&path)
        .output()
        .expect("the binary exists");
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let lines: Vec<Value> = lines.map(|line| line.expect("it is JSON")).collect();
    let [result, totals] = lines.try_into().unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.code(), result, totals)
}

#[test]
fn a_sweep_with_an_empty_fault_file_injects_nothing_and_passes() {
    let (code, result, _) = sweep(&["steady-state"], "");
    assert_eq!(
        (code, &result["harmful_faults"]),
        (Some(0), &Value::from(0)),
        "{result}"
    );
    assert_eq!(result["name"], "steady-state");
}

#[test]
fn a_sweep_takes_its_scenario_and_faults_from_the_file() {
    let (code, result, totals) = sweep(&[], IGNORED_SYNCS);
    assert_eq!(code, Some(1), "{result}");
    assert_eq!(result["faults"]["lying-sync"], 1, "{result}");
    let first = &totals["first_failure"];
    assert_eq!(first["failed"]["property"], "commit-durability");
    assert_eq!(first["violations"][0], "commit-durability");
    assert_eq!(totals["scenarios"]["no-faults"]["seeds"], 1);
}

#[test]
fn a_sweep_counts_exemptions_and_inconclusive_properties() {
    let (code, _, totals) = sweep(&["truncated-journal"], "");
    assert_eq!(code, Some(1), "no journal is cut without faults");
    assert_eq!(totals["inconclusive"]["required-coverage"], 1, "{totals}");

    let (_, _, totals) = sweep(&[], &IGNORED_SYNCS.replace("lying-sync", "crash"));
    assert!(
        totals["exemptions"]["request-to-impaired-node"].as_u64() > Some(1),
        "{totals}"
    );
    assert_eq!(totals["exemption_seeds"]["request-to-impaired-node"], 1);
}
