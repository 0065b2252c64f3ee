//! Worker processes of a sweep: a panic or a run that never ends costs one seed, not the sweep.
//!
//! The parent writes `NAME SEED`, the worker answers with one JSON line. A worker that dies or exceeds the timeout is replaced, and its
//! seed counts as failed.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use jepsen::report::Tally;
use jepsen::verdict::{CheckResult, Verdict};
use scenarios::engine::EngineKind;
use scenarios::run::{Coverage, describe};
use scenarios::runner::run_under;
use serde::{Deserialize, Serialize};
use sim::engine::HoldCoverage;

use super::input::Changes;

/// Makes a [`Tally`] readable.
#[derive(Deserialize)]
#[serde(remote = "Tally")]
struct TallyKeys {
    writes_done: usize,
    writes_refused: usize,
    writes_unknown: usize,
    reads_done: usize,
    reads_failed: usize,
}

/// A property that does not hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failed {
    pub(crate) property: String,
    pub(crate) because: String,
    /// Whether it is violated; else it is inconclusive.
    pub(crate) violated: bool,
}

impl Failed {
    fn of(result: &CheckResult) -> Self {
        let (violated, because) = match &result.verdict {
            Verdict::Violated { because, .. } => (true, because.clone()),
            Verdict::Unknown { because } => (false, because.clone()),
            Verdict::Holds => (false, String::new()),
        };
        Self {
            property: result.property.clone(),
            because,
            violated,
        }
    }
}

/// The result of one seed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SeedResult {
    /// The name of the scenario.
    pub(crate) name: String,
    pub(crate) seed: u64,
    /// The first property that does not hold.
    pub(crate) failed: Option<Failed>,
    /// What the seed decided, if a property does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scenario: Option<String>,
    pub(crate) calls: usize,
    #[serde(flatten, deserialize_with = "TallyKeys::deserialize")]
    pub(crate) by_outcome: Tally,
    pub(crate) harmful_faults: usize,
    /// Faults by kind.
    pub(crate) faults: BTreeMap<String, u64>,
    /// Faults that the engine doesn't have: why, and how many.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unsupported: BTreeMap<String, u64>,
    pub(crate) coverage: Coverage,
    /// Rare events, and how often they happened.
    pub(crate) rare_events: BTreeMap<String, u64>,
    /// The rows of decision tables that applied.
    pub(crate) decision_rows: Vec<String>,
    /// Holds at lock sites.
    #[serde(default, skip_serializing_if = "HoldCoverage::is_empty")]
    pub(crate) holds: HoldCoverage,
    /// Exemptions, and how often they applied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) exemptions: BTreeMap<String, u64>,
    /// The properties that are inconclusive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) inconclusive: Vec<String>,
    /// The properties that are violated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) violations: Vec<String>,
    /// How long the cluster took to converge after the fault phase.
    pub(crate) converged_s: f64,
    pub(crate) lasted_s: f64,
    pub(crate) spent_s: f64,
    /// Which run of its process it was, from 1, and the memory of the process after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) memory_mib: Option<(u64, f64)>,
    /// Empty if the run did not end.
    pub(crate) hash: String,
}

/// A process that runs seeds.
pub(crate) struct Process {
    child: Child,
    orders: ChildStdin,
    answers: Receiver<String>,
}

impl Process {
    fn start(engine: EngineKind, changes: &Changes) -> io::Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["--engine", engine.name(), "work"])
            .args(changes.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let orders = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let out = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let (send, answers) = channel();
        thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                if send.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self { child, orders, answers })
    }

    /// # Errors
    /// Why it will never answer again.
    fn run(&mut self, name: &str, seed: u64, timeout: Duration) -> Result<SeedResult> {
        writeln!(self.orders, "{name} {seed}")
            .and_then(|()| self.orders.flush())
            .context("cannot write to the worker process")?;
        let answer = self.answers.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => anyhow!("the run did not finish within {timeout:?}"),
            RecvTimeoutError::Disconnected => anyhow!("the worker process crashed; replay the seed to see the error"),
        })?;
        serde_json::from_str(&answer).with_context(|| format!("invalid result `{answer}`"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs seeds in a process, and replaces it when that fails.
pub(crate) struct Worker {
    pub(crate) engine: EngineKind,
    pub(crate) changes: Changes,
    pub(crate) timeout: Duration,
    pub(crate) process: Option<Process>,
}

impl Worker {
    pub(crate) fn run(&mut self, name: &str, seed: u64) -> SeedResult {
        let process = self.process.take();
        let process = process.map_or_else(|| Process::start(self.engine, &self.changes), Ok);
        let result = process
            .context("cannot start a worker process")
            .and_then(|mut process| {
                let result = process.run(name, seed, self.timeout)?;
                // Without a result it is dropped, which kills it.
                self.process = Some(process);
                Ok(result)
            });
        let scenario = || self.changes.input(name, seed).ok().map(|it| describe(&it.scenario));
        result.unwrap_or_else(|error| SeedResult {
            name: name.into(),
            seed,
            failed: Some(Failed {
                property: "run-completion".into(),
                because: format!("{error:#}"),
                violated: true,
            }),
            scenario: scenario(),
            spent_s: self.timeout.as_secs_f64(),
            ..SeedResult::default()
        })
    }
}

fn by_name(counts: impl IntoIterator<Item = (&'static str, u64)>) -> BTreeMap<String, u64> {
    counts.into_iter().map(|(name, times)| (name.into(), times)).collect()
}

/// The worker process: runs the seeds from stdin until there are no more. Always `true`.
///
/// # Errors
/// When a line is malformed or names no scenario.
pub(crate) fn work(engine: EngineKind, changes: &Changes) -> Result<bool> {
    for (nth, order) in (1..).zip(io::stdin().lines().map_while(Result::ok)) {
        let (name, seed) = order
            .split_once(' ')
            .and_then(|(name, seed)| Some((name, seed.parse::<u64>().ok()?)))
            .context("expected a line of the form NAME SEED")?;
        let input = changes.input(name, seed)?;
        let started = Instant::now();
        let run = run_under(engine, input.scenario, input.rng, None);
        let mut faults: BTreeMap<String, u64> = BTreeMap::new();
        for (_, fault) in &run.faults {
            *faults.entry(fault.kind()).or_default() += 1;
        }
        let properties = |has: fn(&Verdict) -> bool| {
            let results = run.results.iter().filter(|result| has(&result.verdict));
            results.map(|result| result.property.clone()).collect()
        };
        let result = SeedResult {
            name: name.into(),
            seed,
            failed: run.first_failure().map(Failed::of),
            scenario: (!run.passes()).then(|| run.describe_scenario()),
            calls: run.history.events.len(),
            by_outcome: Tally::of(&run.history),
            harmful_faults: run.harmful_faults(),
            faults,
            unsupported: by_name(run.unsupported.iter().copied()),
            coverage: run.coverage,
            inconclusive: properties(|verdict| matches!(verdict, Verdict::Unknown { .. })),
            violations: properties(|verdict| matches!(verdict, Verdict::Violated { .. })),
            converged_s: run.converged_after.unwrap_or_default().as_secs_f64(),
            lasted_s: run.lasted.as_secs_f64(),
            spent_s: started.elapsed().as_secs_f64(),
            memory_mib: super::bench::resident_mib().map(|mib| (nth, mib)),
            hash: format!("{:016x}", run.hash),
            rare_events: run.rare_events,
            decision_rows: run.decision_rows.into_iter().map(str::to_owned).collect(),
            holds: run.holds,
            exemptions: by_name(run.exemptions),
        };
        println!("{}", serde_json::to_string(&result).unwrap_or_default());
    }
    Ok(true)
}
