//! `cargo sim`: runs scenarios, sweeps seeds, minimises and records failures, and checks determinism.
#![expect(
    clippy::disallowed_methods,
    reason = "a command-line program: real files, processes and time"
)]

mod bench;
mod determinism;
mod explore;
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

use clap::{Parser, Subcommand};
use input::{Without, commit};
use output::Output;
use scenarios::corpus::Failure;
use scenarios::engine::{EngineKind, ONLY_AS_A_TEST};

/// A tenth of a run's time would go to the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(
    name = "sim",
    about = "Real nodes in a deterministic simulation: run scenarios, sweep seeds, minimise and record failures",
    after_help = EXAMPLES,
    arg_required_else_help = true
)]
struct Arguments {
    /// The engine that runs the simulation: `default`, or `turmoil` or `madsim` in a program that was built with it
    #[arg(long, global = true, value_name = "ENGINE", default_value = "default")]
    engine: EngineKind,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
From a seed to a test:
  cargo sim list                            scenarios, clients and faults
  cargo sim sweep --fresh 200               new seeds with each commit; a table at the end
  cargo sim explore --minutes 30            search on, guided by what runs reach
  cargo sim run swarm --seed 9              one seed: faults, calls by outcome, properties
  cargo sim run swarm --seed 9 --without power-loss,clock-jump
                                            the same without some kinds of faults
  cargo sim report swarm --seed 9 --out page.html
                                            the report page: nodes, clients and faults over time
  cargo sim shrink swarm --seed 9           the smallest run that still fails, as a file and as a test
  cargo sim run fair-weather --faults scenarios/canary.toml
                                            a failure to look at: disks that lie about syncs, which no node can detect

The same seed and the same code give the same run, to the byte.";

/// The old names of commands and options are accepted as hidden aliases.
#[derive(Subcommand)]
enum Command {
    /// List scenarios, clients and faults
    List,
    /// Run one scenario with one seed; the exit code says whether every property holds
    Run {
        /// The scenario, see `list`
        name: String,
        /// The seed. Default 1; with `--faults`, the one in the file
        #[arg(long)]
        seed: Option<u64>,
        /// Print a line for every event of the simulation
        #[arg(long)]
        trace: bool,
        /// Print one JSON object instead of text
        #[arg(long)]
        json: bool,
        /// Print the parameters, rare events and the hash of the run, too; a failure has them always
        #[arg(long)]
        details: bool,
        /// Write the clients' history to this file: a JSON line per call, or, for `.edn`, the operations of Jepsen
        #[arg(long)]
        history: Option<PathBuf>,
        /// Inject the faults of this corpus file instead of the scenario's nemeses
        #[arg(long, alias = "blows")]
        faults: Option<PathBuf>,
        #[command(flatten)]
        without: Without,
    },
    /// Run many seeds of one scenario, or of all, in separate processes
    Sweep(sweep::Sweep),
    /// Measure how many seeds a core runs in a second, and whether memory use is stable
    Bench(bench::Bench),
    /// Search for failures: runs of the swarm that reach something new are kept, varied and combined
    Explore(explore::Explore),
    /// Run one seed and write its report page: nodes, clients and faults over time, for a browser
    #[command(alias = "show")]
    Report {
        /// The scenario, see `list`
        name: String,
        /// The seed
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The file of the page; default: in target/reports
        #[arg(long)]
        out: Option<PathBuf>,
        #[command(flatten)]
        without: Without,
    },
    /// Minimise a failing seed: the fewest faults, clients and calls that violate the same property, as a corpus file and as a test
    Shrink(shrink::Shrink),
    /// Run one seed in two processes and compare the traces, which must be identical
    #[command(alias = "twice")]
    CheckDeterminism {
        /// The scenario, see `list`
        name: String,
        /// The seed
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Run one seed and record its failure in the corpus, which every test run replays
    #[command(alias = "keep")]
    AddToCorpus {
        /// The scenario, see `list`
        name: String,
        /// The seed
        #[arg(long)]
        seed: u64,
        /// The cause, in one sentence
        #[arg(long, default_value = "")]
        cause: String,
    },
    /// A process of a sweep: reads seeds from stdin, writes a JSON line for each
    #[command(hide = true)]
    Work {
        #[command(flatten)]
        without: Without,
    },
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
    execute(engine, command).unwrap_or_else(|why| {
        eprintln!("sim: {why}");
        ExitCode::from(2)
    })
}

/// # Errors
/// Why nothing could be run.
fn execute(engine: EngineKind, command: Command) -> Result<ExitCode, String> {
    if let Command::Run { name, .. }
    | Command::Report { name, .. }
    | Command::CheckDeterminism { name, .. }
    | Command::Shrink(shrink::Shrink { name, .. }) = &command
        && let Some(why) = engine.refuses(name)
    {
        return Err(format!("{name} can't run under {}: {why}", engine.name()));
    }
    let passes = match command {
        Command::List => {
            list::list();
            true
        }
        Command::Run {
            name,
            seed,
            trace,
            json,
            details,
            history,
            faults,
            without,
        } => {
            let input = input::Input::new(&name, seed, faults)?;
            let output = Output {
                engine,
                trace,
                json,
                details,
                replay: input.replay_command(engine, &name, &without),
                page: None,
            };
            let run = output.run(without.of(input.scenario), input.rng)?;
            if let Some(path) = history {
                fs::write(&path, run.history.for_file(&path))
                    .map_err(|error| format!("the history cannot be written to {}: {error}", path.display()))?;
            }
            run.passes()
        }
        Command::Sweep(sweep) => sweep::sweep(engine, &sweep)?,
        Command::Explore(_) if engine != EngineKind::Default => {
            return Err("only the default engine is searched".into());
        }
        Command::Explore(explore) => explore::explore(&explore)?,
        Command::Bench(_) if engine != EngineKind::Default => return Err("only the default engine is measured".into()),
        Command::Bench(bench) => bench::bench(&bench)?,
        Command::Report {
            name,
            seed,
            out,
            without,
        } => {
            let output = Output {
                page: out,
                ..Output::under(engine)
            };
            output.run(without.of(input::scenario(&name, seed)?), seed)?.passes()
        }
        Command::CheckDeterminism { name, seed } => determinism::check(engine, &name, seed)?,
        Command::AddToCorpus { .. } if engine != EngineKind::Default => {
            return Err(format!("record it {ONLY_AS_A_TEST}"));
        }
        Command::AddToCorpus { name, seed, cause } => {
            let run = Output::under(engine).run(input::scenario(&name, seed)?, seed)?;
            let failure = Failure::of(&run, commit()).ok_or("every property holds: there is no failure to record")?;
            write_failure(&Failure { cause, ..failure }, None)?;
            true
        }
        Command::Shrink(shrink) => shrink::shrink(engine, &shrink)?,
        Command::Work { without } => worker::work(engine, &without)?,
    };
    Ok(if passes { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn write_failure(failure: &Failure, path: Option<&Path>) -> Result<PathBuf, String> {
    let path = failure
        .write(path)
        .map_err(|error| format!("the failure cannot be written: {error}"))?;
    println!("  written {}", path.display());
    Ok(path)
}
