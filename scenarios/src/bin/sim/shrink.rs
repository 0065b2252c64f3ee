//! `cargo sim shrink`: from a failing seed to the smallest run that fails, as a corpus file and as the source of a test.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use scenarios::corpus::Failure;
use scenarios::engine::{EngineKind, ONLY_AS_A_TEST};
use scenarios::run::Run;
use scenarios::runner::{run, run_under};
use scenarios::shrink::{Limits, Progress, Shrunk, shrink as minimise};
use scenarios::{count_of, replay};

use super::input::{Input, Without, commit};
use super::output::Output;

#[derive(Args)]
pub(crate) struct Shrink {
    /// Scenario name (see `list`)
    pub(crate) name: String,
    /// Failing seed [default: 1, or the seed in the `--faults` file]
    #[arg(long)]
    seed: Option<u64>,
    /// Start from the faults listed in this file instead of those of the scenario
    #[arg(long, requires = "out")]
    faults: Option<PathBuf>,
    /// Number of parallel runs
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Maximum number of runs
    #[arg(long, default_value_t = Limits::default().runs)]
    runs: usize,
    /// Number of simulation seeds to try for each candidate, since races depend on the schedule
    #[arg(long, default_value_t = Limits::default().rng)]
    rng: u64,
    /// Output file [default: a file in the corpus; required with other engines]
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    without: Without,
}

/// Always `true`: the failure was minimised.
///
/// # Errors
/// When there is no failure, it can't be reproduced, or a file can't be written.
pub(crate) fn shrink(engine: EngineKind, arguments: &Shrink) -> Result<bool> {
    let Shrink { name, without, .. } = arguments;
    let is_default = engine == EngineKind::Default;
    if !is_default && arguments.out.is_none() {
        bail!("--out FILE is required, because only the default engine replays the corpus");
    }
    let input = Input::new(name, arguments.seed, arguments.faults.clone())?;
    let replay_command = input.replay_command(engine, name, without);
    let (seed, rng) = (input.seed, input.rng);
    let output = Output::under(engine, replay_command.clone());
    let failed = output.run(without.of(input.scenario), rng)?;
    let failure = Failure::of(&failed, commit()).context("the run passed, so there is no failure to minimise")?;
    // The run knows only the seed of the simulation.
    let failure = Failure {
        seed,
        rng: (rng != seed).then_some(rng),
        ..failure
    };
    if !violates(&failed, &failure.violated) {
        let property = &failure.violated;
        bail!("{property} is inconclusive; only violations can be minimised");
    }
    let steps_max = failed.steps.saturating_mul(4).max(1_000_000);
    drop(failed);

    let (before, started) = (size(&failure), Instant::now());
    let Some(shrunk) = search(engine, arguments, &failure, steps_max) else {
        let command = engine.command(name);
        let instead = match (replay_command, without.option()) {
            (Some(replay), _) => format!("`{replay}` reproduces it"),
            (None, _) if !is_default => format!("Record it {ONLY_AS_A_TEST}"),
            (None, without) if without.is_empty() => {
                format!("`{command} add-to-corpus {name} --seed {seed}` records the seed")
            }
            (None, without) => format!("`{command} run {name} --seed {seed}{without}` reproduces it"),
        };
        bail!(
            "replaying the recorded faults did not violate {}. {instead}; a higher --rng may help",
            failure.violated
        );
    };

    let (smallest, runs) = (shrunk.smallest, shrunk.runs);
    println!("\n  before    {before}\n  minimised {}", size(&smallest));
    let more = match shrunk.is_minimal {
        true => "",
        false => "; a higher --runs may reduce it further",
    };
    println!("  {runs} runs in {:.0} s{more}\n", started.elapsed().as_secs_f64());
    let path = super::write_failure(&smallest, arguments.out.as_deref())?;
    if let Some(scenario) = smallest.by_faults() {
        let (command, path) = (engine.command(name), path.display());
        let replay = format!("{command} run {name} --seed {seed} --faults {path}");
        Output::under(engine, Some(replay)).run(scenario, smallest.rng())?;
    }
    let fails_by_default = |scenario| violates(&run(scenario, smallest.rng(), None), &smallest.violated);
    if !is_default && !smallest.by_faults().is_some_and(fails_by_default) {
        let engine = engine.name();
        println!("\n  No test was generated: tests use the default engine, and only {engine} reproduces this failure.");
    } else {
        println!("\n{}", replay::source(&smallest)?);
    }
    Ok(true)
}

/// Minimises a failure, and shows how far it is.
fn search(engine: EngineKind, arguments: &Shrink, failure: &Failure, steps_max: u64) -> Option<Shrunk> {
    let bar = ProgressBar::new(arguments.runs as u64);
    let style = ProgressStyle::with_template("{elapsed_precise} [{bar:30}] {pos}/{len} runs, {per_sec}  {msg}");
    bar.set_style(style.expect("the template is well-formed"));
    bar.enable_steady_tick(Duration::from_millis(500));
    let still_fails = |failure: &Failure| {
        let run = failure.by_faults().map(|mut scenario| {
            // A candidate in an endless loop must not take longer than all others.
            if failure.violated != RUN_COMPLETION {
                scenario.engine.steps_max = steps_max;
            }
            run_under(engine, scenario, failure.rng(), None)
        });
        bar.inc(1);
        run.is_some_and(|run| violates(&run, &failure.violated))
    };
    let mut reported = Instant::now();
    let mut report = |progress: Progress<'_>| {
        let size = size(progress.smallest);
        // In a file a line now and then is of more use than a bar.
        if !io::stderr().is_terminal() && reported.elapsed() >= Duration::from_secs(10) {
            reported = Instant::now();
            eprintln!("  {} runs, reduced {}: {size}", progress.runs, progress.without);
        }
        bar.set_message(size);
    };
    let limits = Limits {
        jobs: arguments.jobs,
        rng: arguments.rng.max(1),
        runs: arguments.runs,
    };
    let shrunk = minimise(failure, limits, &still_fails, &mut report);
    bar.finish_and_clear();
    shrunk
}

const RUN_COMPLETION: &str = "run-completion";

/// Properties of the end of a run. One that ends early violates them, too, which is another failure.
const OF_THE_END: [&str; 2] = ["availability-after-recovery", "minimum-activity"];

/// Whether a run violates this property, whichever others it violates.
fn violates(run: &Run, property: &str) -> bool {
    run.violates(property) && !(OF_THE_END.contains(&property) && run.violates(RUN_COMPLETION))
}

/// The size of a failure in words.
fn size(failure: &Failure) -> String {
    let faults = count_of(failure.faults.len() as u64, "fault");
    let Some(parameters) = &failure.parameters else {
        return faults;
    };
    let clients: u32 = parameters.clients.iter().map(|group| group.0.clients).sum();
    let calls = match (parameters.turns.len(), parameters.calls) {
        (0, 0) => String::new(),
        (0, calls) => format!(" with {} each", count_of(calls, "request")),
        (turns, _) => format!(" with {}", count_of(turns as u64, "turn")),
    };
    format!(
        "{faults}, {}{calls}, {}, {}, a fault phase of {} ms",
        count_of(clients, "client"),
        count_of(parameters.nodes, "node"),
        count_of(parameters.settings.len() as u64, "setting"),
        parameters.fault_phase_ms
    )
}
