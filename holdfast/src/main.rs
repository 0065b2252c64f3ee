//! The program `holdfast`: a node on this machine, and commands for configurations, journals, backups and streams.
//!
//! Exit codes: 0 after an orderly end, 1 when the node failed or a question could not be answered, 2 when the command line or the
//! configuration is wrong. `cli` has those of `holdfast stream`.

mod access;
mod ambiguous_flags;
mod backup;
mod check;
mod cli;
mod crypto;
mod damaged_directory;
mod demo;
mod encoding;
mod escaping;
mod files;
mod help;
mod http_client;
mod inspect;
mod log;
mod manual;
mod ownership;
mod paths;
mod pem;
mod privacy;
#[cfg(target_os = "linux")]
mod process;
mod quarantine;
mod reconfigure;
mod recover;
mod reload;
mod resources;
mod restart;
mod restore_progress;
mod s3;
mod salvage;
mod scratch;
mod serve;
mod settings;
mod text_file;
mod tls;
mod traces;
mod units;
mod webhooks;

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    path::PathBuf,
    process::ExitCode,
};

use clap::{FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use cli::{
    BenchArgs, BucketArgs, ClusterArgs, ExportArgs, HealthArgs, ImportArgs, IoStreams, StreamArgs, SubscriptionArgs,
    TokenCommand, Variables,
};
use escaping::Escaping;
use log::Notice;
use net::rt;
use serve::ServeArgs;
use tracing::Level;

/// A replicated server for durable streams over HTTP.
#[derive(Parser)]
#[command(name = "holdfast", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node. By default, it runs standalone, listens on 127.0.0.1:4437 and stores data in ./data.
    Serve(ServeArgs),
    /// Run a temporary cluster with streaming responses and a worker. Kill and restart its nodes from the prompt.
    Demo(demo::DemoArgs),
    /// `serve` for a node of the demo: it exits with its parent.
    #[command(hide = true)]
    DemoNode(ServeArgs),
    /// Create, append to, read and follow streams on any Durable Streams server.
    Stream(StreamArgs),
    /// Write streams of a running server to a tar archive.
    Export(ExportArgs),
    /// Verify an archive, and copy its streams to a running cluster.
    Import(ImportArgs),
    /// List, create, update and delete buckets.
    Bucket(BucketArgs),
    /// Create, list, inspect and delete subscriptions, and run workers for them.
    Subscription(SubscriptionArgs),
    /// Set up a cluster, show its status, and replace, drain, restart or remove nodes.
    Cluster(ClusterArgs),
    /// Check whether a node is ready to serve clients. Exits with 0 if it is.
    Health(HealthArgs),
    /// Benchmark the throughput and latency of a server.
    Bench(BenchArgs),
    /// Create, list and revoke access tokens, and sign JSON Web Tokens for testing.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Validate a configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Inspect the journal of a node.
    #[command(subcommand)]
    Journal(JournalCommand),
    /// Prepare an empty data directory to restore or clone a cluster from its S3 backup.
    Restore(backup::RestoreArgs),
    /// Repair a node that cannot start, or force a stopped node to form a single-node cluster after a permanent loss of
    /// quorum. May lose acknowledged writes: use --dry-run first.
    Recover(recover::RecoverArgs),
    /// Export the intact streams of a stopped node to an archive, and name the others. Changes no file, so it suits a
    /// failing disk.
    Salvage(salvage::SalvageArgs),
    /// Update or verify the S3 backup of a cluster, and bring back deleted streams.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Print a shell completion script.
    Completions {
        /// Shell to generate the script for.
        shell: Shell,
    },
    /// Generate man pages.
    Man {
        /// Output directory, which must exist.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the version.
    Version,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Validate a configuration and the files that it references, and print the effective settings.
    Check(check::CheckArgs),
}

#[derive(Subcommand)]
enum JournalCommand {
    /// Print the journal of a data directory. Read-only, and safe while the node is running.
    Inspect {
        /// Data directory, or its `journal` subdirectory.
        dir: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Also print every record of this segment.
        #[arg(long, value_name = "N")]
        segment: Option<u64>,
    },
}

#[derive(Subcommand)]
enum BackupCommand {
    /// Restore the backup into a temporary directory, and read all stream data. Does not write to the S3 bucket, and is safe while
    /// the cluster is running.
    Verify(backup::VerifyArgs),
    /// Back up all earlier writes, and wait until they can be restored.
    Now(cli::BackupNowArgs),
    /// List the streams that were deleted, expired or trimmed in the restorable period.
    Deletions {
        #[command(flatten)]
        args: cli::DeletionsArgs,
        #[command(flatten)]
        replay: backup::ReplayArgs,
    },
    /// Copy streams from the backup into a running cluster or an archive. With --since, undo their deletion.
    Extract {
        #[command(flatten)]
        args: Box<cli::ExtractArgs>,
        #[command(flatten)]
        replay: backup::ReplayArgs,
    },
}

/// An error that ends the program, with its exit code.
struct Failure {
    exit_code: u8,
    message: String,
}

impl Failure {
    /// The command line, the configuration or the machine doesn't permit a start.
    fn refused(message: impl ToString) -> Self {
        Self {
            exit_code: 2,
            message: message.to_string(),
        }
    }

    /// Something failed at run time.
    fn failed(message: impl ToString) -> Self {
        Self {
            exit_code: 1,
            message: message.to_string(),
        }
    }

    fn report(self) -> ExitCode {
        let event = if self.exit_code == 2 { "refused" } else { "failed" };
        Notice::new(Level::ERROR, event, self.message).print();
        ExitCode::from(self.exit_code)
    }
}

/// Prints to standard output. A closed pipe is no error.
fn print(text: impl fmt::Display) -> Result<(), Failure> {
    match writeln!(Escaping(io::stdout()), "{text}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::failed(error)),
        _ => Ok(()),
    }
}

fn print_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    print(serde_json::to_string_pretty(value).map_err(Failure::failed)?)
}

fn main() -> ExitCode {
    log::install_panic_hook();
    settings::detect_log_output();
    let code = match parse() {
        Ok(cli) => run(cli.command),
        Err(error) => report_usage(&error),
    };
    log::flush();
    code
}

fn parse() -> Result<Cli, clap::Error> {
    let mut command = help::command();
    let matches = command.try_get_matches_from_mut(std::env::args_os())?;
    ambiguous_flags::print(&command, &matches);
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

fn run(command: Command) -> ExitCode {
    if matches!(
        command,
        Command::Serve(_)
            | Command::Demo(_)
            | Command::Restore(_)
            | Command::Recover(_)
            | Command::Salvage(_)
            | Command::Backup(_)
    ) {
        privacy::restrict_new_files();
    }
    let result = match command {
        Command::Stream(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Export(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Import(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Bucket(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Subscription(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Cluster(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Bench(args) => return run_client(|variables, io| args.run(variables, io)),
        Command::Health(args) => {
            return run_client(|mut variables, io| {
                variables.url = variables.url.or_else(settings::local_url);
                args.run(variables, io)
            });
        }
        Command::Token(TokenCommand::Revoke(args)) if args.file.is_none() => {
            return run_client(|variables, io| args.run(variables, io));
        }
        Command::Token(command) => command.run().and_then(print),
        Command::Serve(args) => serve::serve(args),
        Command::Demo(args) => demo::run(&args),
        Command::DemoNode(args) => demo::exit_with_parent().and_then(|()| serve::serve(args.self_contained())),
        Command::Restore(args) => backup::restore(args),
        Command::Salvage(args) => salvage::salvage(args),
        Command::Recover(args) => recover::recover(args),
        Command::Backup(BackupCommand::Verify(args)) => backup::verify(args),
        Command::Backup(BackupCommand::Now(args)) => return run_client(|variables, io| args.run(variables, io)),
        Command::Backup(BackupCommand::Deletions { args, replay }) => {
            let code = replay.run(async |replay| Ok(args.run(replay, standard_streams()).await));
            return code.map_or_else(Failure::report, ExitCode::from);
        }
        Command::Backup(BackupCommand::Extract { args, replay }) => {
            let code = replay.run(async |replay| {
                Ok(args
                    .run(replay, settings::client_variables()?, standard_streams())
                    .await)
            });
            return code.map_or_else(Failure::report, ExitCode::from);
        }
        Command::Config(ConfigCommand::Check(args)) => check::check(args),
        Command::Journal(JournalCommand::Inspect { dir, json, segment }) => inspect::inspect(&dir, json, segment),
        Command::Completions { shell } => print(manual::completions(shell)),
        Command::Man { folder } => manual::write_man_pages(&folder),
        Command::Version => print(concat!("holdfast ", env!("CARGO_PKG_VERSION"))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Prints what is wrong with the arguments, or the help that they ask for.
fn report_usage(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() {
        // A closed pipe is no error.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    let text = error.render();
    let notice = Notice::new(Level::ERROR, "refused", text.to_string().trim_end());
    let shown = if io::stderr().is_terminal() {
        text.ansi().to_string()
    } else {
        text.to_string()
    };
    notice.print_as(shown.trim_end().to_owned());
    ExitCode::from(2)
}

/// Runs a command that sends requests to the server of `HOLDFAST_URL`.
fn run_client<F: Future<Output = u8>>(command: impl FnOnce(Variables, IoStreams) -> F) -> ExitCode {
    let run = |variables| rt::block_on(command(variables, standard_streams())).map_err(no_runtime(Failure::failed));
    let code = settings::client_variables().and_then(run);
    code.map_or_else(Failure::report, ExitCode::from)
}

fn standard_streams() -> IoStreams {
    IoStreams {
        stdin: Box::new(io::stdin()),
        stdout: Box::new(io::BufWriter::new(io::stdout())),
        stderr: Box::new(Escaping(io::stderr())),
        show_progress: io::stderr().is_terminal() && !io::stdout().is_terminal(),
        is_interactive: io::stdin().is_terminal() && io::stderr().is_terminal(),
    }
}

/// Explains why the runtime could not start.
fn no_runtime(failure: fn(String) -> Failure) -> impl Fn(io::Error) -> Failure {
    move |error| failure(format!("cannot start the async runtime: {error}"))
}
