//! Judges mutants by a fixed budget of simulator runs.
//!
//! The budget first runs without a mutant. That baseline must pass, and records which mutants each run reaches. Runs are deterministic,
//! so a mutant is tried only in the runs that reach it. Every result is appended to a file, from which an interrupted call resumes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::budget::{Run, in_parallel};
use crate::shell::{Shell, word};

/// The result of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// The violated property. A crash or a timeout violates `run-completion`; an inconclusive check violates nothing.
    violated: Option<String>,
    /// The mutants whose switch the run tested.
    reached: BTreeSet<usize>,
}

/// The result of a mutant.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Killed {
        run: Run,
        property: String,
    },
    /// This many runs reach it, and all of them passed.
    Survived {
        runs: usize,
    },
    /// No run reaches it.
    Unreached,
}

/// The simulator that has the sample.
pub(super) struct Simulator {
    shell: Shell,
    program: PathBuf,
    timeout_s: u64,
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

impl Simulator {
    pub(super) fn new(shell: &Shell, program: PathBuf, timeout_s: u64) -> Self {
        Self {
            shell: shell.without("MUTANT"),
            program,
            timeout_s,
        }
    }

    /// A sweep of one seed, because a sweep reports a crash or a hang of its worker as a violation.
    pub(super) fn run(&self, run: &Run, mutant: Option<usize>) -> Result<Outcome> {
        let reached = tempfile::NamedTempFile::new()?;
        let shell = match mutant {
            Some(number) => self.shell.with("MUTANT", number.to_string()),
            None => self.shell.with("MUTANTS_REACHED", reached.path()),
        };
        let seeds = format!("--seeds={}..{}", run.seed, run.seed + 1);
        // CPU time, so that a busy machine does not kill mutants. The limit of the sweep itself only ends a deadlock.
        let limited = format!("ulimit -c 0 && ulimit -t {} && exec \"$@\"", self.timeout_s);
        let timeout = format!("--timeout={}", self.timeout_s * 30);
        let (status, output) = shell.capture(&[
            "sh",
            "-c",
            &limited,
            "sh",
            word(&self.program)?,
            "sweep",
            &run.scenario,
            &seeds,
            &timeout,
            "--jobs=1",
            "--json",
        ])?;
        // The exit code is 1 if the run failed.
        ensure!(
            matches!(status.code(), Some(0 | 1)),
            "the sweep of {run} failed ({status})"
        );
        let result: SeedResult = serde_json::from_str(output.lines().next().context("the sweep printed nothing")?)?;
        Ok(Outcome {
            violated: result
                .fails
                .filter(|failure| failure.is_violated)
                .map(|failure| failure.property),
            reached: fs::read_to_string(reached.path())?
                .lines()
                .map(str::parse)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Executes each pair of a run and a mutant at most once.
pub(super) struct Judge<F> {
    execute: F,
    earlier: BTreeMap<(Run, Option<usize>), Outcome>,
    log: Mutex<File>,
}

impl<F: Fn(&Run, Option<usize>) -> Result<Outcome> + Sync> Judge<F> {
    /// Reads the results of earlier calls from `log`.
    pub(super) fn open(log: &Path, execute: F) -> Result<Self> {
        let mut file = File::options().create(true).append(true).open(log)?;
        // An interrupted call may have left an incomplete line.
        let earlier = fs::read_to_string(log)?
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect();
        writeln!(file)?;
        Ok(Self {
            execute,
            earlier,
            log: Mutex::new(file),
        })
    }

    fn outcome(&self, run: &Run, mutant: Option<usize>) -> Result<Outcome> {
        if let Some(outcome) = self.earlier.get(&(run.clone(), mutant)) {
            return Ok(outcome.clone());
        }
        let outcome = (self.execute)(run, mutant)?;
        // A failed baseline is not kept: it may have needed a longer time limit.
        if mutant.is_some() || outcome.violated.is_none() {
            let line = serde_json::to_string(&((run, mutant), &outcome))?;
            writeln!(self.log.lock().unwrap_or_else(PoisonError::into_inner), "{line}")?;
        }
        Ok(outcome)
    }

    /// Runs the budget without a mutant. Returns the mutants that each run reaches.
    ///
    /// # Errors
    /// If a run violates a property: it would kill every mutant that it reaches.
    pub(super) fn baseline<'a>(&self, budget: &'a [Run], jobs: usize) -> Result<Vec<(&'a Run, BTreeSet<usize>)>> {
        in_parallel(budget.len(), jobs, |number| {
            let run = &budget[number];
            let outcome = self.outcome(run, None)?;
            if let Some(property) = outcome.violated {
                bail!("{run} violates {property} without a mutant; fix that first");
            }
            Ok((run, outcome.reached))
        })
    }

    /// Tries a mutant in the runs that reach it, until one kills it.
    pub(super) fn verdict(&self, mutant: usize, baseline: &[(&Run, BTreeSet<usize>)]) -> Result<Verdict> {
        let mut runs = 0;
        for (run, _) in baseline.iter().filter(|(_, reached)| reached.contains(&mutant)) {
            if let Some(property) = self.outcome(run, Some(mutant))?.violated {
                return Ok(Verdict::Killed {
                    run: (*run).clone(),
                    property,
                });
            }
            runs += 1;
        }
        Ok(if runs == 0 {
            Verdict::Unreached
        } else {
            Verdict::Survived { runs }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::budget::{Budget, SWARM};

    fn three_runs() -> Vec<Run> {
        let budget = Budget {
            swarm_seeds: 2,
            scenario_seeds: 1,
        };
        budget.runs_of(&["other".to_owned(), SWARM.to_owned()])
    }

    #[test]
    fn a_mutant_runs_only_where_it_is_reached_until_it_is_killed_and_never_twice() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let budget = three_runs();
        let executed = AtomicUsize::new(0);
        // All runs reach mutant 0, and the second one kills it. Two reach mutant 1. None reaches mutant 2.
        let execute = |run: &Run, mutant: Option<usize>| {
            executed.fetch_add(1, Ordering::Relaxed);
            Ok(Outcome {
                violated: (mutant == Some(0) && run.seed == 1).then(|| "durability".to_owned()),
                reached: (0..=usize::from(run.scenario == SWARM)).collect(),
            })
        };
        for _resumed in [false, true] {
            let judge = Judge::open(log.path(), execute).unwrap();
            let baseline = judge.baseline(&budget, 2).unwrap();
            let verdicts = in_parallel(3, 2, |mutant| judge.verdict(mutant, &baseline)).unwrap();
            let killed = Verdict::Killed {
                run: budget[1].clone(),
                property: "durability".into(),
            };
            assert_eq!(verdicts, [killed, Verdict::Survived { runs: 2 }, Verdict::Unreached]);
            assert_eq!(executed.load(Ordering::Relaxed), 3 + 2 + 2);
            write!(judge.log.lock().unwrap(), "[[{{\"scenario\"").unwrap();
        }
    }

    #[test]
    fn a_violation_without_a_mutant_is_an_error() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let execute = |run: &Run, _: Option<usize>| {
            let violated = (run.scenario == "other").then(|| "durability".to_owned());
            Ok(Outcome {
                violated,
                reached: BTreeSet::new(),
            })
        };
        let error = Judge::open(log.path(), execute)
            .unwrap()
            .baseline(&three_runs(), 2)
            .unwrap_err();
        assert!(
            error.to_string().starts_with("other --seed 0 violates durability"),
            "{error}"
        );
    }
}
