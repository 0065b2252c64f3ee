//! Chooses the trials of each mutant, in three stages: a fixed budget of simulator runs, further seeds of the scenarios that reach the
//! mutant most, and the tests that reach it most.
//!
//! The budget and the tests first run without a mutant. That baseline must pass, and records which mutants each trial reaches. Every result
//! is appended to a file, from which an interrupted call resumes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, bail};

use super::trial::{Outcome, Trial};
use crate::budget::{Run, in_parallel};

/// Among how many scenarios the further seeds of a survivor are divided.
const SCENARIOS: usize = 2;

/// The result of a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Killed {
        trial: Trial,
        failure: String,
    },
    /// It has passed this many trials.
    Survived {
        trials: usize,
    },
    /// No trial reaches it.
    Unreached,
}

/// Trials without a mutant, each with its hits by mutant.
pub(super) struct Baseline(Vec<(Trial, BTreeMap<usize, u64>)>);

impl Baseline {
    fn hits(&self, mutant: usize) -> impl Iterator<Item = (&Trial, u64)> {
        self.0
            .iter()
            .map(move |(trial, hits)| (trial, hits.get(&mutant).copied().unwrap_or(0)))
    }

    /// The trials that reach a mutant.
    pub(super) fn reaching(&self, mutant: usize) -> Vec<Trial> {
        self.hits(mutant)
            .filter(|(_, hits)| *hits > 0)
            .map(|(trial, _)| trial.clone())
            .collect()
    }

    /// Up to `count` trials that reach a mutant. Those that reach few others come first: they are the tests of its own code.
    pub(super) fn closest(&self, mutant: usize, count: usize) -> Vec<Trial> {
        let mut reaching: Vec<_> = self.0.iter().filter(|(_, hits)| hits.contains_key(&mutant)).collect();
        reaching.sort_by_key(|(_, hits)| (hits.len(), Reverse(hits[&mutant])));
        reaching
            .into_iter()
            .take(count)
            .map(|(trial, _)| trial.clone())
            .collect()
    }

    /// So many further runs of the scenarios that reach a mutant most often in an average run.
    pub(super) fn further_runs(&self, mutant: usize, count: u64) -> Vec<Trial> {
        // By scenario: its hits, and its runs, which have the seeds from 0.
        let mut scenarios: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (trial, hits) in self.hits(mutant) {
            if let Trial::Run(run) = trial {
                let (sum, runs) = scenarios.entry(&run.scenario).or_default();
                (*sum, *runs) = (*sum + hits, *runs + 1);
            }
        }
        let mut scenarios: Vec<_> = scenarios.into_iter().filter(|(_, (sum, _))| *sum > 0).collect();
        scenarios.sort_by_key(|(_, (sum, runs))| Reverse(1000 * sum / runs));
        scenarios.truncate(SCENARIOS);
        let turns = (0..count).flat_map(|turn| scenarios.iter().map(move |(name, (_, runs))| (name, runs + turn)));
        let run = |(name, seed): (&&str, u64)| {
            Trial::Run(Run {
                scenario: (*name).to_owned(),
                seed,
            })
        };
        turns.take(count as usize).map(run).collect()
    }
}

/// Executes each pair of a trial and a mutant at most once.
pub(super) struct Judge<F> {
    execute: F,
    earlier: BTreeMap<(Trial, Option<usize>), Outcome>,
    log: Mutex<File>,
}

impl<F: Fn(&Trial, Option<usize>) -> Result<Outcome> + Sync> Judge<F> {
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

    fn outcome(&self, trial: &Trial, mutant: Option<usize>) -> Result<Outcome> {
        if let Some(outcome) = self.earlier.get(&(trial.clone(), mutant)) {
            return Ok(outcome.clone());
        }
        let outcome = (self.execute)(trial, mutant)?;
        // A failed baseline is not kept: it may have needed a longer time limit.
        if mutant.is_some() || outcome.failure.is_none() {
            let line = serde_json::to_string(&((trial, mutant), &outcome))?;
            writeln!(self.log.lock().unwrap_or_else(PoisonError::into_inner), "{line}")?;
        }
        Ok(outcome)
    }

    /// The hits of a trial without a mutant. It must pass, or it would kill every mutant that it reaches.
    fn hits(&self, trial: &Trial) -> Result<BTreeMap<usize, u64>> {
        let Outcome { failure, hits } = self.outcome(trial, None)?;
        if let Some(failure) = failure {
            bail!("{trial} {failure} without a mutant; fix that first");
        }
        Ok(hits)
    }

    /// Executes trials without a mutant.
    ///
    /// # Errors
    /// If one fails.
    pub(super) fn baseline(&self, trials: Vec<Trial>, jobs: usize) -> Result<Baseline> {
        let hits = in_parallel(trials.len(), jobs, |number| self.hits(&trials[number]))?;
        Ok(Baseline(trials.into_iter().zip(hits).collect()))
    }

    /// Continues from an earlier verdict with these trials, until one kills the mutant. `is_baseline`: they have passed without it.
    pub(super) fn verdict(
        &self,
        mutant: usize,
        earlier: Verdict,
        trials: Vec<Trial>,
        is_baseline: bool,
    ) -> Result<Verdict> {
        let passed = match earlier {
            Verdict::Killed { .. } => return Ok(earlier),
            Verdict::Survived { trials } => trials,
            Verdict::Unreached => 0,
        };
        let all = passed + trials.len();
        for trial in trials {
            if let Some(failure) = self.outcome(&trial, Some(mutant))?.failure {
                if !is_baseline {
                    self.hits(&trial)?;
                }
                return Ok(Verdict::Killed { trial, failure });
            }
        }
        Ok(if all == 0 {
            Verdict::Unreached
        } else {
            Verdict::Survived { trials: all }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn run(scenario: &str, seed: u64) -> Trial {
        let scenario = scenario.to_owned();
        Trial::Run(Run { scenario, seed })
    }

    fn three_runs() -> Vec<Trial> {
        vec![run("swarm", 0), run("swarm", 1), run("other", 0)]
    }

    #[test]
    fn a_mutant_runs_only_where_it_is_reached_until_it_is_killed_and_never_twice() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let executed = AtomicUsize::new(0);
        // All runs reach mutant 0, and the second one kills it. Two reach mutant 1. None reaches mutant 2.
        let execute = |trial: &Trial, mutant: Option<usize>| {
            executed.fetch_add(1, Ordering::Relaxed);
            Ok(Outcome {
                failure: (mutant == Some(0) && *trial == run("swarm", 1)).then(|| "fails".to_owned()),
                hits: (0..=usize::from(*trial != run("other", 0)))
                    .map(|mutant| (mutant, 1))
                    .collect(),
            })
        };
        for _resumed in [false, true] {
            let judge = Judge::open(log.path(), execute).unwrap();
            let baseline = judge.baseline(three_runs(), 2).unwrap();
            let verdict = |mutant| judge.verdict(mutant, Verdict::Unreached, baseline.reaching(mutant), true);
            let (trial, failure) = (run("swarm", 1), "fails".into());
            let expected = [
                Verdict::Killed { trial, failure },
                Verdict::Survived { trials: 2 },
                Verdict::Unreached,
            ];
            assert_eq!(in_parallel(3, 2, verdict).unwrap(), expected);
            assert_eq!(executed.load(Ordering::Relaxed), 3 + 2 + 2);
            write!(judge.log.lock().unwrap(), "[[{{\"Run\"").unwrap();
        }
    }

    #[test]
    fn a_survivor_gets_new_seeds_of_the_two_scenarios_that_reach_it_most() {
        let hits = [("swarm", 0, 8), ("swarm", 1, 0), ("rare", 0, 2), ("often", 0, 16)];
        let hits = hits.map(|(name, seed, hits)| (run(name, seed), [(0, hits)].into()));
        let baseline = Baseline(hits.into());
        assert_eq!(
            baseline.further_runs(0, 3),
            [run("often", 1), run("swarm", 2), run("often", 2)]
        );
        assert_eq!(baseline.further_runs(1, 3), []);
    }

    #[test]
    fn the_closest_tests_are_those_that_reach_the_fewest_other_mutants() {
        let hits = [vec![(0, 8), (1, 1)], vec![(0, 1)], vec![(1, 1)], vec![(0, 2), (1, 1)]];
        let baseline = Baseline(
            (0..)
                .zip(hits)
                .map(|(seed, hits)| (run("any", seed), hits.into_iter().collect()))
                .collect(),
        );
        assert_eq!(baseline.closest(0, 2), [run("any", 1), run("any", 0)]);
    }

    #[test]
    fn a_failure_without_a_mutant_is_an_error() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let execute = |trial: &Trial, _: Option<usize>| {
            let failure = (*trial == run("other", 0)).then(|| "violates durability".to_owned());
            Ok(Outcome {
                failure,
                hits: BTreeMap::new(),
            })
        };
        let judge = Judge::open(log.path(), execute).unwrap();
        for error in [
            judge.baseline(three_runs(), 2).err(),
            judge.verdict(0, Verdict::Unreached, three_runs(), false).err(),
        ] {
            let error = error.expect("an error").to_string();
            assert!(
                error.starts_with("other --seed 0 violates durability without"),
                "{error}"
            );
        }
    }
}
