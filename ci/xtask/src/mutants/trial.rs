//! Executes one run of the simulator, or one test, with or without a mutant.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::budget::Run;
use crate::shell::{Shell, word};
use crate::test_programs::TestProgram;

/// A mutant can block a test without using the CPU, so its wall time is limited to this multiple of the CPU limit.
/// Several tests share a core, and one that is only slow must not kill a mutant.
const WALL_TIME_FACTOR: u64 = 10;

/// Something that may kill a mutant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Trial {
    Run(Run),
    Test { program: String, name: String },
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(run) => run.fmt(f),
            Self::Test { program, name } => write!(f, "test {name} of {program}"),
        }
    }
}

/// The result of a trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// How it failed. A crash or a timeout of a run violates `run-completion`; an inconclusive check is no failure.
    pub(super) failure: Option<String>,
    /// How often it tested the switch of each mutant, rounded down to a power of two.
    pub(super) hits: BTreeMap<usize, u64>,
}

/// The programs that have the sample.
pub(super) struct Programs {
    pub(super) shell: Shell,
    pub(super) simulator: PathBuf,
    pub(super) tests: Vec<TestProgram>,
    /// The limit of CPU time for a trial, in seconds.
    pub(super) timeout_s: u64,
}

/// The first line of `sim sweep --json`.
#[derive(Deserialize)]
struct SeedResult {
    fails: Option<Failure>,
}

#[derive(Deserialize)]
struct Failure {
    property: String,
    #[serde(rename = "broken")]
    is_violated: bool,
}

impl Programs {
    /// All tests.
    ///
    /// # Errors
    /// If a program does not list them.
    pub(super) fn list_tests(&self) -> Result<Vec<Trial>> {
        let mut tests = Vec::new();
        for program in &self.tests {
            tests.extend(program.tests(&self.shell)?.into_iter().map(|name| Trial::Test {
                program: program.name.clone(),
                name,
            }));
        }
        Ok(tests)
    }

    /// # Errors
    /// If the trial cannot be executed.
    pub(super) fn execute(&self, trial: &Trial, mutant: Option<usize>) -> Result<Outcome> {
        let reached = tempfile::NamedTempFile::new()?;
        let shell = match mutant {
            Some(number) => self.shell.with("MUTANT", number.to_string()),
            None => self.shell.without("MUTANT").with("MUTANTS_REACHED", reached.path()),
        };
        let failure = match trial {
            Trial::Run(run) => self.simulate(&shell, run)?,
            Trial::Test { program, name } => self.test(&shell, program, name)?,
        };
        let hits = read_hits(reached.path())?;
        Ok(Outcome { failure, hits })
    }

    /// A sweep of one seed, because a sweep reports a crash or a hang of its worker as a violation.
    fn simulate(&self, shell: &Shell, run: &Run) -> Result<Option<String>> {
        let seeds = format!("--seeds={}..{}", run.seed, run.seed + 1);
        // The limit of the sweep itself only ends a deadlock.
        let timeout = format!("--timeout={}", self.timeout_s * 30);
        let sweep = [
            word(&self.simulator)?,
            "sweep",
            &run.scenario,
            &seeds,
            &timeout,
            "--jobs=1",
            "--json",
        ];
        let (status, output) = self.limited(shell, &sweep)?;
        // The exit code is 1 if the run failed.
        ensure!(
            matches!(status.code(), Some(0 | 1)),
            "the sweep of {run} failed ({status})"
        );
        let result: SeedResult = serde_json::from_str(output.lines().next().context("the sweep printed nothing")?)?;
        let violation = result.fails.filter(|failure| failure.is_violated);
        Ok(violation.map(|failure| format!("violates {}", failure.property)))
    }

    /// A test is not deterministic, so it must fail twice.
    fn test(&self, shell: &Shell, program: &str, name: &str) -> Result<Option<String>> {
        let program = self
            .tests
            .iter()
            .find(|it| it.name == program)
            .context("an unknown test program")?;
        let shell = shell.within(&program.directory);
        let timeout = (self.timeout_s * WALL_TIME_FACTOR).to_string();
        for _ in 0..2 {
            let (status, _) = self.limited(&shell, &["timeout", &timeout, word(&program.path)?, "--exact", name])?;
            if status.success() {
                return Ok(None);
            }
        }
        Ok(Some("fails".into()))
    }

    /// Limits CPU time, so that a busy machine does not kill mutants.
    fn limited(&self, shell: &Shell, command: &[&str]) -> Result<(ExitStatus, String)> {
        let script = format!("ulimit -c 0 && ulimit -t {} && exec \"$@\"", self.timeout_s);
        shell.capture(&[&["sh", "-c", &script, "sh"], command].concat())
    }
}

/// Each further line of a mutant doubles its hits.
fn read_hits(path: &Path) -> Result<BTreeMap<usize, u64>> {
    let mut hits = BTreeMap::new();
    for line in fs::read_to_string(path)?.lines() {
        hits.entry(line.parse()?)
            .and_modify(|hits: &mut u64| *hits = hits.saturating_mul(2))
            .or_insert(1);
    }
    Ok(hits)
}
