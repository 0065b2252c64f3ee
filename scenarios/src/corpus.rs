//! The corpus of failures, one small TOML file each.
//!
//! A seed reproduces a failure only together with the code it was found with. An entry therefore also records the faults. Later
//! changes shift their timing, so a replay may no longer reach the bug. `cargo xtask planted --reverts` detects that; only a
//! directed test guards a fix reliably.
#![expect(
    clippy::disallowed_methods,
    reason = "the corpus is files in the repository, outside of any simulation"
)]

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sim::fault::Fault;

use crate::exploratory;
use crate::nemesis::{Nemesis, Schedule};
use crate::parameters::Parameters;
use crate::run::Run;
use crate::scenario::Scenario;

/// A recorded failure.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The scenario's name.
    pub scenario: String,
    /// The seed of the run.
    pub seed: u64,
    /// The seed of the simulation when the recorded faults are injected, if it is not `seed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rng: Option<u64>,
    /// The commit it was found with, which the seed belongs to.
    pub commit: String,
    /// The violated property.
    pub violated: String,
    /// The cause in one sentence, once it is known.
    #[serde(default)]
    pub cause: String,
    /// The directed test for it, once there is one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub test: String,
    /// The rest of the scenario, so that the faults meet the same clients and nodes whatever the seed will mean.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameters: Option<Parameters>,
    /// The faults as injected.
    #[serde(default)]
    pub faults: Vec<TimedFault>,
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedFault {
    /// Milliseconds since the fault phase began.
    pub at_ms: u64,
    /// The fault in its written form.
    pub fault: Fault,
}

impl From<(Duration, Fault)> for TimedFault {
    fn from((at, fault): (Duration, Fault)) -> Self {
        let at_ms = at.as_millis() as u64;
        Self { at_ms, fault }
    }
}

impl Failure {
    /// What to record of a run. `None` if it passed.
    #[must_use]
    pub fn of(run: &Run, commit: String) -> Option<Self> {
        let violated = run.first_failure()?.property.clone();
        Some(Self {
            scenario: run.name.into(),
            seed: run.seed,
            commit,
            violated,
            parameters: Some(run.parameters.clone()),
            faults: run.faults.iter().cloned().map(TimedFault::from).collect(),
            ..Self::default()
        })
    }

    /// The scenario of the seed. `None` if there is none of this name any more.
    #[must_use]
    pub fn by_seed(&self) -> Option<Scenario> {
        exploratory::by_name(&self.scenario, self.seed)
    }

    /// The scenario with the recorded parameters, if there are any, and the recorded faults instead of its nemeses. To be run with
    /// [`Failure::rng`]. `None` if there is none of this name any more.
    ///
    /// # Panics
    /// When nodes refuse the recorded settings.
    #[must_use]
    pub fn by_faults(&self) -> Option<Scenario> {
        let seeded = self.by_seed()?;
        let scenario = match &self.parameters {
            // The loss of a swarm is one of the faults that the file replaces.
            None if seeded.is_swarm() => Scenario { loss: None, ..seeded },
            None => seeded,
            Some(parameters) => parameters
                .onto(seeded)
                .unwrap_or_else(|why| panic!("{}, seed {}: {why}", self.scenario, self.seed)),
        };
        let faults = self.faults.iter();
        let faults = faults.map(|timed| (Duration::from_millis(timed.at_ms), timed.fault.clone()));
        // A run with a nemesis must inject a fault to pass.
        let nemeses: Vec<Box<dyn Nemesis>> = match self.faults.is_empty() {
            true => Vec::new(),
            false => vec![Box::new(Schedule::new(faults))],
        };
        Some(Scenario {
            nemeses,
            is_recorded: self.parameters.is_some(),
            ..scenario
        })
    }

    /// The seed of the simulation in which the recorded faults are injected.
    #[must_use]
    pub fn rng(&self) -> u64 {
        self.rng.unwrap_or(self.seed)
    }

    /// Writes it to a file, if none is named into the corpus; returns where.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, path: Option<&Path>) -> io::Result<PathBuf> {
        let in_corpus = || corpus().join(format!("{}-{}.toml", self.scenario, self.seed));
        let path = path.map_or_else(in_corpus, Path::to_owned);
        std::fs::write(&path, toml::to_string(self).map_err(io::Error::other)?)?;
        Ok(path)
    }

    /// Reads one file.
    ///
    /// # Errors
    /// When it cannot be read, or is not what [`Failure::write`] writes.
    pub fn read(path: &Path) -> io::Result<Self> {
        let wrong = |error| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display()));
        toml::from_str(&std::fs::read_to_string(path)?).map_err(wrong)
    }

    /// Reads a fault file: a corpus file in which every key is optional. Without `scenario` that name is empty, and the default seed is 1.
    ///
    /// # Errors
    /// If it cannot be read, or is malformed.
    pub fn read_fault_file(path: &Path) -> io::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        Self::parse_fault_file(&text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    pub(crate) fn parse_fault_file(text: &str) -> Result<Self, toml::de::Error> {
        let mut table: toml::Table = toml::from_str(text)?;
        for key in ["scenario", "commit", "violated"] {
            table.entry(key).or_insert("".into());
        }
        table.entry("seed").or_insert(1.into());
        table.try_into()
    }

    /// The whole corpus, in the order of the files' names.
    ///
    /// # Errors
    /// When the folder or a file in it cannot be read.
    pub fn all() -> io::Result<Vec<Self>> {
        let paths = std::fs::read_dir(corpus())?.map(|entry| Ok(entry?.path()));
        let mut paths: Vec<PathBuf> = paths.collect::<io::Result<_>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
        paths.sort();
        paths.iter().map(|path| Self::read(path)).collect()
    }
}

fn corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITTEN_BY_HAND: &str = r#"
        scenario = "leader-churn"
        seed     = 8114
        commit   = "3f2c91d"
        violated = "append-durability"
        cause    = "the producer's row was written in a second batch; the node crashed between the two"
        test     = "a_retry_after_a_crash_stores_once"

        [[faults]]
        at_ms = 40811
        fault = "power-loss n3"
    "#;

    #[test]
    fn a_file_written_by_hand_is_read() {
        let failure: Failure = toml::from_str(WRITTEN_BY_HAND).expect("it is well-formed");
        assert_eq!(failure.faults[0].fault, Fault::PowerLoss(sim::fault::Target::node(3)));
        assert!(failure.by_seed().is_some() && failure.by_faults().is_some());
        assert_eq!((failure.rng(), &failure.parameters), (8114, &None));
        let with_parameters = Failure {
            rng: Some(3),
            parameters: failure.by_seed().as_ref().map(Parameters::of),
            ..failure.clone()
        };
        for failure in [failure, with_parameters] {
            let written = toml::to_string(&failure).expect("it can be written as TOML");
            assert_eq!(toml::from_str(&written), Ok(failure));
        }
    }
}
