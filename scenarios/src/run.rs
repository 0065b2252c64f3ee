//! The result of a run: check results, history, and all that is needed to reproduce it.

use std::collections::BTreeMap;
use std::time::Duration;

use jepsen::history::History;
use jepsen::report::{RunInfo, to_text};
use jepsen::verdict::{CheckResult, Verdict};
use sim::cluster::{Level, Span};
use sim::engine::HoldCoverage;
use sim::fault::Fault;
use sim::log_capture::LogEvent;

pub use crate::counts::Coverage;
use crate::engine::{EngineKind, ONLY_AS_A_TEST};
use crate::parameters::{Parameters, titled};
use crate::scenario::Scenario;

/// The result of a run.
pub struct Run {
    /// The scenario's name.
    pub name: &'static str,
    /// Its seed.
    pub seed: u64,
    /// The engine it ran under.
    pub engine: EngineKind,
    /// What the seed decided, but the faults.
    pub parameters: Parameters,
    /// What the nemeses did, in words, and which kinds of faults were left out.
    pub nemeses: Vec<String>,
    /// Kinds of faults that were left out.
    pub without: Vec<String>,
    /// The command that replays it, where that takes more than the seed and [`Run::without`].
    pub replay: Option<String>,
    /// The result of every checker, invariants included.
    pub results: Vec<CheckResult>,
    /// What the clients saw.
    pub history: History,
    /// The faults as injected, each with its time since the fault phase began.
    pub faults: Vec<(Duration, Fault)>,
    /// Faults that the engine doesn't have: why, and how many.
    pub unsupported: Vec<(&'static str, u64)>,
    /// When the fault phase began.
    pub faults_from: Duration,
    /// When something failed that no call shows: an invariant was violated, the cluster did not converge, or the simulation ended early.
    pub failed_at: Option<Duration>,
    /// When nodes ran and led.
    pub spans: Vec<Span>,
    /// The log positions of nodes over time.
    pub levels: Vec<Level>,
    /// Why nodes ended by themselves.
    pub exit_reasons: Vec<String>,
    /// Hash over every event of the simulation.
    pub hash: u64,
    /// Simulated time.
    pub lasted: Duration,
    /// How long the cluster took to converge after the fault phase; `None` if it did not.
    pub converged_after: Option<Duration>,
    /// How often the run met what it can't force.
    pub coverage: Coverage,
    /// How often rare events happened.
    pub rare_events: BTreeMap<String, u64>,
    /// The names of the procedures that the operator completed.
    pub procedures: Vec<&'static str>,
    /// How often checks or faults were skipped, by the name of the [exemption](crate::exemptions).
    pub exemptions: BTreeMap<&'static str, u64>,
    /// Named events in the nodes' logs.
    pub logged: Vec<LogEvent>,
    /// The [rows of decision tables](node::decision_row) that applied, by name.
    pub decision_rows: Vec<&'static str>,
    /// The lock sites at which tasks were held.
    pub holds: HoldCoverage,
    /// Steps of the executor.
    pub steps: u64,
}

impl Run {
    /// Whether every property holds.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.first_failure().is_none()
    }

    /// The first property that is violated, else the first that could not be decided.
    #[must_use]
    pub fn first_failure(&self) -> Option<&CheckResult> {
        let failed = self.results.iter().filter(|result| !result.verdict.passes());
        failed.min_by_key(|result| matches!(result.verdict, Verdict::Unknown { .. }))
    }

    /// Whether the property with this name is violated.
    #[must_use]
    pub fn violates(&self, property: &str) -> bool {
        let mut results = self.results.iter();
        results.any(|result| result.property == property && matches!(result.verdict, Verdict::Violated { .. }))
    }

    /// The calls by outcome and the result of each property, as text.
    #[must_use]
    pub fn report(&self) -> String {
        to_text(&self.history, &self.results, &self.circumstances())
    }

    /// Everything that the seed decided.
    #[must_use]
    pub fn describe_scenario(&self) -> String {
        self.parameters.to_string() + &titled("nemeses", self.nemeses.clone())
    }

    /// Injected faults, without those that heal others.
    #[must_use]
    pub fn harmful_faults(&self) -> usize {
        self.faults.iter().filter(|(_, fault)| !fault.is_repair()).count()
    }

    /// The faults, and the commands that go on from here, for a report.
    #[must_use]
    pub fn circumstances(&self) -> RunInfo {
        let (name, seed, command) = (self.name, self.seed, self.engine.command(self.name));
        let replay = self
            .replay
            .clone()
            .unwrap_or_else(|| format!("{command} run {name} --seed {seed}{}", without_option(&self.without)));
        let is_default = self.engine == EngineKind::Default;
        let (mut shrink, mut keep) = (String::new(), String::new());
        if !self.passes() {
            // The corpus holds what a seed does under the default engine, which replays it.
            let is_for_corpus = is_default && self.replay.is_none();
            shrink = replay.replacen(" run ", " shrink ", 1) + if is_for_corpus { "" } else { " --out FILE" };
            if self.replay.is_none() && self.without.is_empty() {
                keep = match is_default {
                    true => format!("{command} add-to-corpus {name} --seed {seed}"),
                    false => ONLY_AS_A_TEST.into(),
                };
            }
        }
        let faults = self.faults.iter();
        RunInfo {
            faults: faults
                .map(|(at, fault)| (at.as_secs_f64(), fault.to_string()))
                .collect(),
            again: replay,
            least: shrink,
            keep,
        }
    }
}

/// The option of `cargo sim` that leaves out these kinds of faults, with a space before it; nothing if there are none.
#[must_use]
pub fn without_option(kinds: &[String]) -> String {
    match kinds {
        [] => String::new(),
        kinds => format!(" --without {}", kinds.join(",")),
    }
}

/// Everything that the seed decides of a scenario, before it runs.
#[must_use]
pub fn describe(scenario: &Scenario) -> String {
    Parameters::of(scenario).to_string() + &titled("nemeses", describe_nemeses(scenario))
}

pub(crate) fn describe_nemeses(scenario: &Scenario) -> Vec<String> {
    let mut words: Vec<String> = scenario.nemeses.iter().map(|nemesis| nemesis.describe()).collect();
    if !scenario.rows.is_empty() {
        words.push(format!("from the rows {}", scenario.rows.join(", ")));
    }
    if !scenario.without.is_empty() {
        words.push(format!("without {}", scenario.without.join(", ")));
    }
    words
}

/// The reasons why nodes ended, without repetitions: a node that is started again and again gives the same one each time.
pub(crate) fn deduplicate(reasons: Vec<String>) -> Vec<String> {
    // `n1 incarnation 2: why`.
    let node_and_reason = |words: &str| {
        let (node, reason) = words.split_once(": ").unwrap_or(("", words));
        (node.split(' ').next().unwrap_or_default().to_owned(), reason.to_owned())
    };
    let runs = reasons.chunk_by(|one, next| node_and_reason(one) == node_and_reason(next));
    let words = runs.map(|run| match run.len() {
        1 => run[0].clone(),
        times => format!("{} ({times} times)", run[0]),
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_exit_reason_is_shown_once() {
        let reasons = [
            "n1 incarnation 2: full",
            "n1 incarnation 3: full",
            "n2 incarnation 3: full",
            "n2 incarnation 4: damaged",
        ];
        assert_eq!(
            deduplicate(reasons.map(str::to_owned).to_vec()),
            [
                "n1 incarnation 2: full (2 times)",
                "n2 incarnation 3: full",
                "n2 incarnation 4: damaged"
            ]
        );
    }
}
