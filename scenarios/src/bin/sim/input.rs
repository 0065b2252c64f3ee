//! What to run: a scenario by its seed, or with the faults of a file; without some kinds of faults.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use scenarios::corpus::Failure;
use scenarios::engine::EngineKind;
use scenarios::exploratory;
use scenarios::run::without_option;
use scenarios::scenario::{SIMULATION_SETTINGS, Scenario};
use sim::fault::KINDS;

use super::list;

/// Kinds of faults and simulation settings that are left out.
#[derive(clap::Args, Clone, Default)]
pub(crate) struct Without {
    /// Skip these kinds of faults (see `list`); all other faults are unchanged
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = kind)]
    without: Vec<String>,
}

impl Without {
    /// A scenario without them.
    pub(crate) fn of(&self, scenario: Scenario) -> Scenario {
        scenario.without(&self.without)
    }

    /// The option with a space before it, or nothing.
    pub(crate) fn option(&self) -> String {
        without_option(&self.without)
    }
}

fn kind(text: &str) -> Result<String, String> {
    let text = text.trim();
    if KINDS.contains(&text) || SIMULATION_SETTINGS.contains(&text) {
        return Ok(text.into());
    }
    let (kinds, settings) = (KINDS.join(", "), SIMULATION_SETTINGS.join(", "));
    Err(format!("expected one of: {kinds}, {settings}"))
}

/// A scenario by its name.
///
/// # Errors
/// When there is none of this name.
pub(crate) fn scenario(name: &str, seed: u64) -> Result<Scenario> {
    exploratory::by_name(name, seed).with_context(|| list::no_such_scenario(name))
}

/// A scenario and its seeds.
pub(crate) struct Input {
    pub(crate) scenario: Scenario,
    /// The seed of the scenario.
    pub(crate) seed: u64,
    /// The seed of the simulation: the same, unless a file says otherwise.
    pub(crate) rng: u64,
    /// The file whose faults are injected.
    faults: Option<PathBuf>,
}

impl Input {
    /// A scenario by its name. The default seed is that of the file, or 1.
    ///
    /// # Errors
    /// When there is no such scenario, or the file can't be read or belongs to another one.
    pub(crate) fn new(name: &str, seed: Option<u64>, faults: Option<PathBuf>) -> Result<Self> {
        let Some(path) = faults else {
            let seed = seed.unwrap_or(1);
            return Ok(Self {
                scenario: scenario(name, seed)?,
                seed,
                rng: seed,
                faults: None,
            });
        };
        let file = path.display();
        let failure = Failure::read_fault_file(&path).with_context(|| format!("cannot read {file}"))?;
        // With RocksDB it is the same scenario.
        let plain = name.strip_suffix(exploratory::BESIDE_ROCKS).unwrap_or(name);
        let recorded = &failure.scenario;
        ensure!(
            recorded.is_empty() || recorded == name || recorded == plain,
            "{file} was recorded for scenario `{recorded}`, not `{name}`"
        );
        let seed = seed.unwrap_or(failure.seed);
        if let Some(parameters) = &failure.parameters {
            parameters
                .onto(scenario(name, seed)?)
                .with_context(|| format!("cannot use {file}"))?;
        }
        let failure = Failure {
            scenario: name.into(),
            seed,
            // With another seed, the faults are injected into its simulation.
            rng: failure.rng.filter(|_| failure.seed == seed),
            ..failure
        };
        Ok(Self {
            scenario: failure.by_faults().with_context(|| list::no_such_scenario(name))?,
            seed,
            rng: failure.rng(),
            faults: Some(path),
        })
    }

    /// The command that replays it, if that takes more than a seed.
    pub(crate) fn replay_command(&self, engine: EngineKind, name: &str, without: &Without) -> Option<String> {
        let (command, seed, without) = (engine.command(name), self.seed, without.option());
        let faults = self.faults.as_ref()?.display();
        Some(format!("{command} run {name} --seed {seed}{without} --faults {faults}"))
    }
}

/// How all seeds of a sweep differ from their scenarios.
#[derive(clap::Args, Clone)]
pub(crate) struct Changes {
    /// Inject the faults listed in this file instead of those of the scenario; an empty file injects none
    #[arg(long, value_name = "FILE")]
    pub(crate) faults: Option<PathBuf>,
    #[command(flatten)]
    without: Without,
}

impl Changes {
    /// A seed of a scenario with these changes.
    ///
    /// # Errors
    /// As [`Input::new`].
    pub(crate) fn input(&self, name: &str, seed: u64) -> Result<Input> {
        let input = Input::new(name, Some(seed), self.faults.clone())?;
        let scenario = self.without.of(input.scenario);
        Ok(Input { scenario, ..input })
    }

    /// The options for a printed command, each with a space before it.
    pub(crate) fn options(&self) -> String {
        let faults = self.faults.as_ref().map(|path| format!(" --faults {}", path.display()));
        self.without.option() + &faults.unwrap_or_default()
    }

    /// The options for a child process.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = self.without.option().split_whitespace().map(Into::into).collect();
        if let Some(path) = &self.faults {
            arguments.extend(["--faults".into(), path.into()]);
        }
        arguments
    }
}

/// The commit that is checked out.
pub(crate) fn commit() -> String {
    git(&["describe", "--always", "--dirty"]).unwrap_or_else(|| "unknown".into())
}

/// The output of git, if it succeeds.
pub(crate) fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
