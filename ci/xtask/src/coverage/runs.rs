//! Runs seeds of the instrumented simulator, and keeps the result and the profile of each until the simulator changes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::profile::{Llvm, Profile};
use crate::budget::Run;
use crate::shell::{Shell, word};

/// Runs the seed `$2` of the scenario `$1` in a worker of the simulator `$0`.
///
/// A sweep cannot be used: it kills its workers, which then write no profile, and they would add up several seeds.
/// The limit is in wall time, and generous because the gate gives these runs the lowest priority.
const WORKER: &str = r#"echo "$1 $2" | timeout 1800 "$0" work"#;

/// What a run has left.
pub(super) struct Outcome {
    pub(super) run: Run,
    /// A line of JSON. Empty if the process crashed.
    pub(super) result: String,
    pub(super) failure: Option<String>,
    /// `None` if the process crashed.
    pub(super) profile: Option<Profile>,
}

/// The runs of one simulator.
pub(super) struct Runs<'a> {
    shell: &'a Shell,
    llvm: &'a Llvm,
    simulator: &'a Path,
    directory: PathBuf,
}

impl<'a> Runs<'a> {
    /// Removes the runs of other simulators from `parent`.
    pub(super) fn open(shell: &'a Shell, llvm: &'a Llvm, simulator: &'a Path, parent: &Path) -> Result<Self> {
        let output = shell.read(&["cksum", word(simulator)?])?;
        let checksum = output.split_whitespace().next().context("cksum printed nothing")?;
        let directory = parent.join(checksum);
        if parent.exists() && !directory.exists() {
            fs::remove_dir_all(parent)?;
        }
        fs::create_dir_all(&directory)?;
        Ok(Self {
            shell,
            llvm,
            simulator,
            directory,
        })
    }

    /// Executes a run, unless its outcome is stored. A run that fails is no error, so that the others are not lost.
    pub(super) fn outcome(&self, run: &Run) -> Result<Outcome> {
        let seed = run.seed.to_string();
        let file = |extension| self.directory.join(format!("{}-{seed}.{extension}", run.scenario));
        let (raw, profile, stored) = (file("profraw"), file("profdata"), file("json"));
        if !stored.exists() {
            let shell = self.shell.with("LLVM_PROFILE_FILE", &raw);
            let (status, result) = shell.capture(&["sh", "-c", WORKER, word(self.simulator)?, &run.scenario, &seed])?;
            if !status.success() {
                return Ok(Outcome {
                    run: run.clone(),
                    result: String::new(),
                    failure: Some(format!("`cargo sim run {run}` crashed or timed out ({status})")),
                    profile: None,
                });
            }
            // A raw profile also has the names and counters of all code that was not executed.
            self.llvm.merge([raw.as_path()], &profile)?;
            // Renamed last, so that the next command repeats an interrupted run.
            fs::write(&raw, result)?;
            fs::rename(&raw, &stored)?;
        }
        let result = fs::read_to_string(&stored)?;
        Ok(Outcome {
            run: run.clone(),
            failure: failure(run, &result)?,
            result,
            profile: Some(self.llvm.read(&profile)?),
        })
    }
}

/// Why a run has failed, according to the result of its worker.
fn failure(run: &Run, result: &str) -> Result<Option<String>> {
    let invalid = || format!("invalid result of {run}: `{result}`");
    let result: Value = serde_json::from_str(result).with_context(invalid)?;
    let failed = result.get("failed").with_context(invalid)?;
    if failed.is_null() {
        return Ok(None);
    }
    let cause = failed["because"].as_str().with_context(invalid)?;
    Ok(Some(format!("`cargo sim run {run}` failed: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_result_that_says_so_has_passed() {
        let run = Run {
            scenario: "swarm".into(),
            seed: 7,
        };
        assert_eq!(failure(&run, r#"{"failed":null}"#).unwrap(), None);
        let failed = failure(&run, r#"{"failed":{"because":"node 2 lags"}}"#);
        let expected = "`cargo sim run swarm --seed 7` failed: node 2 lags";
        assert_eq!(failed.unwrap().as_deref(), Some(expected));
        for invalid in ["", "{}", r#"{"failed":true}"#] {
            assert!(failure(&run, invalid).is_err(), "{invalid}");
        }
    }
}
