//! `cargo sim`: runs scenarios, sweeps seeds, minimises and records failures, and checks determinism.
#![expect(
    clippy::disallowed_methods,
    reason = "a command-line program: real files, processes and time"
)]

mod bench;
mod determinism;
mod input;
mod list;
mod output;
mod progress;
mod shrink;
mod summary;
mod sweep;
mod worker;
mod wrap;

use std::fs;
use std::panic;
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use input::{Changes, Without, commit};
use output::{Output, Style};
use scenarios::corpus::Failure;
use scenarios::engine::{EngineKind, ONLY_AS_A_TEST};
use scenarios::page;

/// A tenth of a run's time would go to the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(
    name = "sim",
    about = "Deterministic simulator for Holdfast: run scenarios, sweep seeds, minimise and record failures",
    after_help = EXAMPLES,
    arg_required_else_help = true
)]
struct Arguments {
    /// Simulation engine: `default`, `turmoil` or `madsim`
    #[arg(long, global = true, value_name = "ENGINE", default_value = "default")]
    engine: EngineKind,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  cargo sim list                            list scenarios, rows, clients and faults
  cargo sim sweep --fresh 200               run 200 seeds that are derived from the current commit
  cargo sim run swarm --seed 9              run one seed
  cargo sim run swarm --seed 9 --without power-loss,clock-jump
                                            run it without some kinds of faults
  cargo sim report swarm --seed 9 --out page.html
                                            write its timeline
  cargo sim shrink swarm --seed 9           minimise a failing seed
  cargo sim run no-faults --faults scenarios/canary.toml
                                            show an example failure: disks that ignore syncs

A property holds, is violated or is inconclusive. Every run is reproducible from its seed and commit.";

#[derive(Subcommand)]
enum Command {
    /// List scenarios, rows, clients and faults
    List,
    /// Run one seed of a scenario. Exits with 0 if the run passed, and 1 if it failed
    Run(Run),
    /// Run many seeds of one scenario, or of all scenarios, in worker processes
    Sweep(sweep::Sweep),
    /// Measure single-core throughput and memory use
    Bench(bench::Bench),
    /// Run one seed and write an HTML timeline of its nodes, clients and faults
    Report(Report),
    /// Minimise the faults, clients and requests of a failing seed, and output a corpus file and a test
    Shrink(shrink::Shrink),
    /// Run one seed in two processes and compare the traces, which must be identical
    CheckDeterminism {
        /// Scenario name (see `list`)
        name: String,
        /// Seed of the run
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Run one seed and record its failure in the corpus, which every test run replays
    AddToCorpus {
        /// Scenario name (see `list`)
        name: String,
        /// Seed of the run
        #[arg(long)]
        seed: u64,
        /// Root cause, in one sentence
        #[arg(long, default_value = "")]
        cause: String,
    },
    /// Worker process of a sweep: reads seeds from stdin, writes a JSON line for each
    #[command(hide = true)]
    Work {
        #[command(flatten)]
        changes: Changes,
    },
}

#[derive(Args)]
struct Run {
    /// Scenario name (see `list`)
    name: String,
    /// Seed [default: 1, or the seed in the `--faults` file]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    style: Style,
    /// Write the client history to this file, as JSON lines
    #[arg(long)]
    history: Option<PathBuf>,
    /// Inject the faults listed in this file instead of those of the scenario; an empty file injects none
    #[arg(long)]
    faults: Option<PathBuf>,
    #[command(flatten)]
    without: Without,
}

#[derive(Args)]
struct Report {
    /// Scenario name (see `list`)
    name: String,
    /// Seed [default: 1, or the seed in the `--faults` file]
    #[arg(long)]
    seed: Option<u64>,
    /// Inject the faults listed in this file instead of those of the scenario
    #[arg(long)]
    faults: Option<PathBuf>,
    /// Output file [default: target/reports/NAME-SEED.html]
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    without: Without,
}

/// Ends the program without a panic message when the reader of its output does, as `head`.
fn exit_with_reader() {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        if message.starts_with("failed printing to stdout") {
            process::exit(0);
        }
        hook(panic);
    }));
}

fn main() -> ExitCode {
    exit_with_reader();
    let Arguments { engine, command } = Arguments::parse();
    execute(engine, command).unwrap_or_else(|error| {
        eprintln!("sim: {error:#}");
        ExitCode::from(2)
    })
}

/// # Errors
/// Why nothing could be run.
fn execute(engine: EngineKind, command: Command) -> Result<ExitCode> {
    if let Command::Run(Run { name, .. })
    | Command::Report(Report { name, .. })
    | Command::CheckDeterminism { name, .. }
    | Command::Shrink(shrink::Shrink { name, .. }) = &command
        && let Some(why) = engine.refuses(name)
    {
        bail!("cannot run {name} with {}: {why}", engine.name());
    }
    let passes = match command {
        Command::List => {
            list::list();
            true
        }
        Command::Run(arguments) => {
            let input = input::Input::new(&arguments.name, arguments.seed, arguments.faults)?;
            let output = Output {
                engine,
                style: arguments.style,
                replay: input.replay_command(engine, &arguments.name, &arguments.without),
                page: Some(page::default_path(&arguments.name, input.rng)),
            };
            let run = output.run(arguments.without.of(input.scenario), input.rng)?;
            if let Some(path) = arguments.history {
                fs::write(&path, run.history.to_json_lines())
                    .with_context(|| format!("cannot write the history to {}", path.display()))?;
            }
            run.passes()
        }
        Command::Sweep(sweep) => sweep::sweep(engine, &sweep)?,
        Command::Bench(_) if engine != EngineKind::Default => bail!("`bench` requires the default engine"),
        Command::Bench(bench) => bench::bench(&bench)?,
        Command::Report(report) => {
            let input = input::Input::new(&report.name, report.seed, report.faults)?;
            let replay = input.replay_command(engine, &report.name, &report.without);
            let mut output = Output::under(engine, replay);
            output.page = report.out.or_else(|| Some(page::default_path(&report.name, input.rng)));
            output.run(report.without.of(input.scenario), input.rng)?.passes()
        }
        Command::CheckDeterminism { name, seed } => determinism::check(engine, &name, seed)?,
        Command::AddToCorpus { .. } if engine != EngineKind::Default => {
            bail!("record this failure {ONLY_AS_A_TEST}");
        }
        Command::AddToCorpus { name, seed, cause } => {
            let run = Output::under(engine, None).run(input::scenario(&name, seed)?, seed)?;
            let failure = Failure::of(&run, commit()).context("the run passed, so there is no failure to record")?;
            write_failure(&Failure { cause, ..failure }, None)?;
            true
        }
        Command::Shrink(shrink) => shrink::shrink(engine, &shrink)?,
        Command::Work { changes } => worker::work(engine, &changes)?,
    };
    Ok(if passes { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn write_failure(failure: &Failure, path: Option<&Path>) -> Result<PathBuf> {
    let path = failure.write(path).context("cannot write the failure")?;
    println!("  wrote   {}", path.display());
    Ok(path)
}
