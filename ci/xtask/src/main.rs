//! The command line of the task runner.

use std::process::ExitCode;

use anyhow::Result;
use ci::selection::{Scope, Selection};
use ci::shell::Shell;
use ci::steps::{self, QUICK, STEPS};
use ci::{coverage, engines, planted, runner, servers};
use clap::Parser;

/// Development tasks of Holdfast.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run the gate, or some of its steps with their prerequisites.
    Ci {
        /// The steps to run. Without any, the default steps run, which are the same for every commit.
        #[arg(value_name = "STEP")]
        steps: Vec<String>,
        /// Also run fresh seeds, seeded bugs and the expensive builds.
        #[arg(long, conflicts_with = "steps")]
        full: bool,
        /// Also run the steps of `--full` whose own files differ from this revision.
        #[arg(long, value_name = "REV", conflicts_with_all = ["steps", "full"])]
        since: Option<String>,
        /// Run the gate from this step on.
        #[arg(long, value_name = "STEP", conflicts_with = "steps")]
        from: Option<String>,
        /// After a failure, still run the steps that do not depend on it.
        #[arg(long)]
        keep_going: bool,
        /// List the steps instead of running them.
        #[arg(long, exclusive = true)]
        list: bool,
    },
    /// Check the format and lints, and run the unit, HTTP and directed tests.
    Quick,
    /// Test the simulator with the seeded bugs in scenarios/planted/.
    Planted(planted::Arguments),
    /// List the functions and error branches of `node` that the simulator does not reach.
    #[command(long_about = coverage::HELP)]
    Coverage(coverage::Arguments),
    /// Run the scenarios on the engines turmoil and madsim.
    Engines {
        /// Arguments of `cargo test`, such as `--no-run` or `--test races -- --nocapture`.
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        arguments: Vec<String>,
    },
    /// Run a command with real servers, whose URLs are in its environment.
    Servers(servers::Arguments),
}

fn run(task: Task) -> Result<()> {
    let shell = Shell::default();
    // Scripts start their servers with this binary, instead of waiting for a build of their own.
    let gate = steps::gate_shell().with("XTASK", std::env::current_exe()?);
    let run_steps = |selection, keep_going| runner::run(STEPS, &selection, &gate, keep_going);
    match task {
        Task::Ci { list: true, .. } => {
            for step in STEPS {
                println!("{:<16} {:<11} {}", step.name, format!("{:?}", step.level), step.about);
            }
            Ok(())
        }
        Task::Ci { steps, keep_going, .. } if !steps.is_empty() => run_steps(Selection::Named(steps), keep_going),
        Task::Ci {
            full,
            since,
            from,
            keep_going,
            ..
        } => {
            let scope = match since {
                Some(revision) => Scope::since(&shell, &revision)?,
                None if full => Scope::Full,
                None => Scope::Default,
            };
            run_steps(Selection::Gate { from, scope }, keep_going)
        }
        Task::Quick => run_steps(Selection::Named(QUICK.map(String::from).into()), false),
        Task::Planted(arguments) => planted::run(&shell, &arguments),
        Task::Coverage(arguments) => coverage::run(&shell, &arguments),
        Task::Engines { arguments } => engines::run(&shell, &arguments),
        Task::Servers(arguments) => servers::run(&arguments),
    }
}

fn main() -> ExitCode {
    match run(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(if error.is::<ci::shell::UsageError>() { 2 } else { 1 })
        }
    }
}
