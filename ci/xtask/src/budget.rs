//! A fixed list of simulator runs, by which coverage is measured.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::shell::{Shell, word};

/// The scenario that gets most of a budget.
pub const SWARM: &str = "swarm";

/// A scenario that is too slow with instrumentation.
const LONG: &str = "one-to-thirty";

/// One seed of one scenario.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    /// Its name.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} --seed {}", self.scenario, self.seed)
    }
}

/// How many seeds are run.
#[derive(clap::Args)]
pub struct Budget {
    /// The number of swarm seeds.
    #[arg(long, default_value_t = 150)]
    pub swarm_seeds: u64,
    /// The number of seeds of every other scenario.
    #[arg(long, default_value_t = 2)]
    pub scenario_seeds: u64,
}

impl Budget {
    /// The runs for the scenarios of a simulator, in their order.
    ///
    /// # Errors
    /// If it does not list its scenarios.
    pub fn runs(&self, shell: &Shell, simulator: &Path) -> Result<Vec<Run>> {
        let list = shell.read(&[word(simulator)?, "list"])?;
        let names = list.lines().skip(1).map_while(|line| line.split_whitespace().next());
        let names: Vec<String> = names.filter(|name| *name != LONG).map(str::to_owned).collect();
        ensure!(
            names.iter().any(|name| name == SWARM),
            "`sim list` does not begin with the scenarios"
        );
        Ok(self.runs_of(&names))
    }

    pub(crate) fn runs_of(&self, scenarios: &[String]) -> Vec<Run> {
        let run = |scenario: &str, seed| Run {
            scenario: scenario.to_owned(),
            seed,
        };
        let others = |seed| {
            scenarios
                .iter()
                .filter(|name| *name != SWARM)
                .map(move |name| run(name, seed))
        };
        let swarm = (0..self.swarm_seeds).map(|seed| run(SWARM, seed));
        swarm.chain((0..self.scenario_seeds).flat_map(others)).collect()
    }
}

/// Calls `task` for `0..count` on `jobs` threads, until one fails. Returns the results in that order.
///
/// # Errors
/// The first error of `task`.
pub fn in_parallel<T: Send>(count: usize, jobs: usize, task: impl Fn(usize) -> Result<T> + Sync) -> Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    let work = || {
        while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count) {
            let result = task(number);
            if result.is_err() {
                next.store(count, Ordering::Relaxed);
            }
            results
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(number, result);
        }
    };
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(work);
        }
    });
    results
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner)
        .into_values()
        .collect()
}
