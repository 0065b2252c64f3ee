//! The engines that run a simulation. Nodes, clients, nemeses, invariants and checkers are the same under each.

use std::str::FromStr;

use sim::cluster::Cluster;
use sim::engine::{Engine, Halt, HoldCoverage};
use sim::environment::EngineHandle;

use crate::exploratory;
use crate::scenario::Scenario;

/// An engine by its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// The simulator's own: seeded random order, time in nanoseconds.
    #[default]
    Default,
    /// [`sim::turmoil`]: tokio's order, time in milliseconds.
    Turmoil,
    /// [`sim::madsim`]: random order of its own, and simulated system calls.
    #[cfg(madsim)]
    Madsim,
}

impl EngineKind {
    /// Those besides the default that this program was built with.
    #[must_use]
    pub fn others() -> &'static [Self] {
        &[
            Self::Turmoil,
            #[cfg(madsim)]
            Self::Madsim,
        ]
    }

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Turmoil => "turmoil",
            #[cfg(madsim)]
            Self::Madsim => "madsim",
        }
    }

    /// The command that runs a scenario under it.
    #[must_use]
    pub fn command(self, scenario: &str) -> &'static str {
        match self {
            Self::Default => exploratory::command(scenario),
            Self::Turmoil => "cargo sim-turmoil",
            #[cfg(madsim)]
            Self::Madsim => "cargo sim-madsim",
        }
    }

    /// Why it cannot run a scenario, if it cannot.
    #[must_use]
    pub fn refuses(self, scenario: &str) -> Option<&'static str> {
        let refused = self != Self::Default && scenario.ends_with(exploratory::OVER_SDK);
        refused.then_some("the simulated S3 requires the default engine")
    }
}

/// What to do with a failure that only another engine reproduces.
pub const ONLY_AS_A_TEST: &str =
    "as a test in scenarios/tests/integration/directed.rs, because only the default engine replays the corpus";

/// A name that selects no engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseEngineError {
    /// The engine exists, but needs a compiler flag.
    #[error("this binary was built without {0}; unset RUSTC_WRAPPER, or add `--cfg {0}` to RUSTFLAGS")]
    NotBuilt(String),
    /// No engine has this name.
    #[error("expected default, turmoil or madsim")]
    Unknown,
}

impl FromStr for EngineKind {
    type Err = ParseEngineError;

    fn from_str(name: &str) -> Result<Self, ParseEngineError> {
        match name {
            "default" => Ok(Self::Default),
            "turmoil" => Ok(Self::Turmoil),
            #[cfg(madsim)]
            "madsim" => Ok(Self::Madsim),
            #[cfg(not(madsim))]
            "madsim" => Err(ParseEngineError::NotBuilt(name.into())),
            _ => Err(ParseEngineError::Unknown),
        }
    }
}

/// An engine with a simulation in it.
pub(crate) enum Simulation {
    Default(Engine),
    Turmoil(Box<sim::turmoil::Engine>),
    #[cfg(madsim)]
    Madsim(Box<sim::madsim::Engine>),
}

impl Simulation {
    /// An empty one, with those settings of the scenario that the engine has.
    pub(crate) fn new(kind: EngineKind, seed: u64, scenario: &Scenario) -> Self {
        match kind {
            EngineKind::Default => Self::Default(Engine::new(seed, scenario.engine.clone())),
            EngineKind::Turmoil => Self::Turmoil(Box::new(sim::turmoil::Engine::new(seed, scenario.net.link))),
            #[cfg(madsim)]
            EngineKind::Madsim => Self::Madsim(Box::new(sim::madsim::Engine::new(seed, scenario.net.link))),
        }
    }

    pub(crate) fn handle(&self) -> EngineHandle {
        match self {
            Self::Default(engine) => (&engine.control()).into(),
            Self::Turmoil(engine) => engine.handle(),
            #[cfg(madsim)]
            Self::Madsim(engine) => engine.handle(),
        }
    }

    /// Says, once the simulation is dropped, whether all its memory was freed. Engines of others can't say, and pass.
    pub(crate) fn freed(&self) -> Box<dyn Fn() -> bool> {
        match self {
            Self::Default(engine) => Box::new(engine.freed()),
            _ => Box::new(|| true),
        }
    }

    /// What holds at lock sites have covered. Only the default engine has them.
    pub(crate) fn hold_coverage(&self) -> HoldCoverage {
        match self {
            Self::Default(engine) => engine.hold_coverage(),
            _ => HoldCoverage::default(),
        }
    }

    /// The events of [`net::rt::note`]. Only the default engine records them.
    pub(crate) fn notes(&self) -> Vec<&'static str> {
        match self {
            Self::Default(engine) => engine.control().notes(),
            _ => Vec::new(),
        }
    }

    /// The cluster of a scenario.
    pub(crate) fn cluster(&self, scenario: &Scenario) -> Cluster {
        let shape = scenario.shape.clone();
        match self {
            Self::Default(engine) => Cluster::new(&engine.control(), shape, scenario.net.clone()),
            Self::Turmoil(engine) => Cluster::within(engine.handle(), engine.links(), shape),
            #[cfg(madsim)]
            Self::Madsim(engine) => Cluster::within(engine.handle(), engine.links(), shape),
        }
    }

    /// Runs until a future is done.
    pub(crate) fn run_until(&mut self, future: impl Future<Output = ()> + Send + 'static) -> Result<(), Halt> {
        match self {
            Self::Default(engine) => engine.run_until(future),
            Self::Turmoil(engine) => engine.run_until(future),
            #[cfg(madsim)]
            Self::Madsim(engine) => engine.run_until(future),
        }
    }
}
