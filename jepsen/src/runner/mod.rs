//! The program: `jepsen test`.
//!
//! | module | |
//! |---|---|
//! | `options`, `fault` | the command line |
//! | `isolation` | the run takes place in a child process, which leaves nothing behind |
//! | `cluster`, `node`, `layout` | the servers, with their zones and roles |
//! | `network`, `disk`, `clock`, `command` | what the nodes run on, each with its faults |
//! | `nemesis` | when which fault is injected, and where |
//! | `placement`, `probe` | replica moves, and availability without a zone |
//! | `clients`, `http` | workloads over real sockets |
//! | `receiver` | the webhook receiver |
//! | `record`, `outcome` | what happened, and whether it was right |

mod clients;
mod clock;
mod cluster;
mod command;
mod course;
mod disk;
mod fault;
mod http;
mod isolation;
mod layout;
mod nemesis;
mod network;
mod node;
mod options;
mod outcome;
mod placement;
mod probe;
mod receiver;
mod record;

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Parser;
use options::{Command, CommandLine, Options};

/// The exit code of a test that could not run.
const COULD_NOT_RUN: u8 = 2;

pub(crate) fn main() -> ExitCode {
    let command = CommandLine::parse().command;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run(command))) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(COULD_NOT_RUN)
        }
    }
}

async fn run(command: Command) -> io::Result<ExitCode> {
    match command {
        Command::Test(options) => test(&options).await,
        Command::Relay { receiver } => match receiver::relay(receiver).await? {},
    }
}

async fn test(options: &Options) -> io::Result<ExitCode> {
    if options.edges >= options.nodes {
        return Err(io::Error::other(
            "--edges must be less than --nodes, which includes them",
        ));
    }
    let seed = options.seed.unwrap_or_else(any_seed);
    let holds = match &options.folder {
        Some(folder) => {
            isolation::end_with_parent();
            course::new_cluster(options, seed, folder).await?
        }
        None if options.url.is_empty() => return isolated(options).await,
        None => {
            let folder = tempfile::Builder::new().prefix("jepsen-").tempdir()?;
            let holds = course::running_cluster(options, seed, folder.path()).await?;
            if !holds {
                let _ = folder.keep();
            }
            holds
        }
    };
    Ok(ExitCode::from(u8::from(!holds)))
}

/// Starts the run in a child process, and deletes its folder unless something failed.
async fn isolated(options: &Options) -> io::Result<ExitCode> {
    if !options.program.is_file() {
        let missing = options.program.display();
        return Err(io::Error::other(format!(
            "server binary {missing} does not exist; build it with `ci/serve --build-only`, or pass --program"
        )));
    }
    let folder = tempfile::Builder::new().prefix("jepsen-").tempdir()?;
    let Some(status) = isolation::run_again(folder.path(), options.loopback).await? else {
        return Err(io::Error::other("interrupted before the history was checked"));
    };
    if status.success() {
        folder.close()?;
        return Ok(ExitCode::SUCCESS);
    }
    let has_logs = has_logs(folder.path());
    if has_logs {
        println!("  logs    {}/n*/log", folder.keep().display());
    }
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(code @ (1 | COULD_NOT_RUN)) => Ok(ExitCode::from(code)),
        _ => Err(io::Error::other(format!(
            "the test process exited abnormally ({status})"
        ))),
    }
}

/// A short number that differs from run to run.
fn any_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::from(now.subsec_micros())
}

/// Whether a node was started.
fn has_logs(folder: &Path) -> bool {
    folder.join("n1/log").exists()
}
