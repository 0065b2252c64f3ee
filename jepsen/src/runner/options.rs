//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::fault::Faults;

/// Black-box consistency tests for Durable Streams servers.
#[derive(Parser)]
#[command(name = "jepsen")]
pub(super) struct CommandLine {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Start a cluster, inject faults, and check the client history. With --url, check a running cluster without injecting faults.
    ///
    /// The exit code is 0 if all properties hold, 1 if one is violated, and 2 if the test could not run.
    Test(Options),

    /// Forward webhook requests to this address. The program starts itself with it in the namespace of each node, see `receiver`.
    #[command(hide = true)]
    Relay { receiver: SocketAddr },
}

#[derive(Args, Clone)]
pub(super) struct Options {
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(super) nodes: u32,

    /// Number of those nodes that are edge nodes, which store no replicas
    #[arg(long, default_value_t = 0)]
    pub(super) edges: u32,

    /// Duration of the fault phase in minutes, from 0.05 to 60. Startup, recovery and checking add about a minute. Runs longer than 10
    /// minutes use a lower request rate, to limit the history to about 100,000 operations
    #[arg(long, default_value = "2", value_parser = minutes)]
    pub(super) minutes: Duration,

    /// Faults to inject: `all`, `none`, or a comma-separated list of kill, pause, partition, clock, disk-full, disk-slow, old-disk,
    /// zone and move
    #[arg(long, default_value = "all")]
    pub(super) faults: Faults,

    /// Path of the server binary
    #[arg(long, default_value = "target/release/holdfast")]
    pub(super) program: PathBuf,

    /// Test the running server at `http://HOST:PORT` instead of starting a cluster. Repeat the option for each node. The test uses only
    /// streams with the prefix `jepsen-`, and deletes them if it passes
    #[arg(long, value_parser = url, conflicts_with_all = ["nodes", "edges", "faults", "program", "loopback"])]
    pub(super) url: Vec<String>,

    /// Random seed for faults and requests, printed at startup. A seed determines the order of faults, but not their timing
    #[arg(long)]
    pub(super) seed: Option<u64>,

    /// Write the HTML report to this file, even if the test passes
    #[arg(long)]
    pub(super) report: Option<PathBuf>,

    /// Run the nodes on the loopback interface, without namespaces
    #[arg(long)]
    pub(super) loopback: bool,

    /// The folder of the run. The program starts itself with it, see `isolation`.
    #[arg(long, hide = true)]
    pub(super) folder: Option<PathBuf>,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|_| "expected a number, such as 2 or 0.5")?;
    if (0.05..=60.0).contains(&minutes) {
        Ok(Duration::from_secs_f64(minutes * 60.0))
    } else {
        Err("must be between 0.05 and 60".into())
    }
}

fn url(text: &str) -> Result<String, String> {
    let uri: http::Uri = text.parse().map_err(|error| format!("{error}"))?;
    if uri.scheme_str() == Some("http") && uri.authority().is_some() && uri.path() == "/" && uri.query().is_none() {
        Ok(text.trim_end_matches('/').into())
    } else {
        Err("expected http://HOST:PORT".into())
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn only_addresses_of_servers_are_accepted() {
        assert_eq!(url("http://127.0.0.1:4437/").as_deref(), Ok("http://127.0.0.1:4437"));
        for wrong in ["127.0.0.1:4437", "https://example.org", "http://127.0.0.1:4437/v1", ""] {
            assert!(url(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_run_lasts_up_to_an_hour() {
        assert_eq!(minutes("0.5"), Ok(Duration::from_secs(30)));
        for wrong in ["0", "-1", "61", "NaN", "two"] {
            assert!(minutes(wrong).is_err(), "{wrong}");
        }
    }
}
