//! `holdfast demo`: a temporary cluster on this machine, with a prompt that kills and restarts its nodes.
//!
//! | file | holds |
//! |---|---|
//! | `nodes` | the processes and their data |
//! | `responses`, `worker` | streaming responses; the subscription that summarizes them |
//! | `traffic` | streams that never end |
//! | `client` | the requests of those three, with failover |

mod client;
mod nodes;
mod responses;
mod traffic;
mod worker;

use std::{
    future::{self, Future},
    io::{self, BufRead as _, IsTerminal as _, Write as _},
    time::Duration,
};

use clap::{Args, value_parser};
use futures_util::future::select_all;
use net::rt::{self, Either, Instant};
use tokio::signal::unix::{SignalKind, signal};

use crate::{Failure, no_runtime, print};
use client::Client;
use nodes::Nodes;
pub(crate) use nodes::exit_with_parent;
use traffic::Rounds;

const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a command waits for writes before it reports that there are none.
const WRITES_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const COMMANDS: &str = "Commands: status, kill NODE, start NODE, quit";

/// Arguments of `holdfast demo`.
#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes, from 1 to 12.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=12))]
    nodes: u16,
    /// Port of the first node; the others follow it. Default: free ports.
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
}

pub(crate) fn run(args: &DemoArgs) -> Result<(), Failure> {
    let demo = async {
        let stopped = stop_signal().map_err(Failure::failed)?;
        let mut demo = Demo {
            nodes: Nodes::new(args.nodes, args.port)?,
            rounds: Rounds::default(),
        };
        if let Either::Left(result) = rt::race(demo.run(), stopped).await {
            result?;
        }
        drop(demo);
        print("Stopped all nodes, and removed their data.")
    };
    // A read of standard input cannot be interrupted, so it is not waited for.
    rt::block_on_and_shut_down(demo, Duration::ZERO).map_err(no_runtime(Failure::failed))?
}

/// Resolves on SIGINT, SIGTERM or SIGHUP, which are caught from this call on.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals = kinds.into_iter().map(signal).collect::<io::Result<Vec<_>>>()?;
    Ok(async move {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}

/// The next line of standard input; `None` at its end.
async fn read_line() -> Option<String> {
    let read = rt::blocking(|| io::stdin().lock().split(b'\n').next()?.ok());
    Some(String::from_utf8_lossy(&read.await.ok()??).into_owned())
}

struct Demo {
    nodes: Nodes,
    rounds: Rounds,
}

impl Demo {
    /// Starts the cluster, and executes commands until the user quits.
    async fn run(&mut self) -> Result<(), Failure> {
        self.start().await?;
        let is_terminal = io::stdin().is_terminal();
        loop {
            if is_terminal {
                let mut stdout = io::stdout();
                stdout
                    .write_all(b"demo> ")
                    .and_then(|()| stdout.flush())
                    .map_err(Failure::failed)?;
            }
            let line = match read_line().await {
                Some(line) => line.to_ascii_lowercase(),
                None if is_terminal => return print(""),
                // In the background, it runs until a signal.
                None => future::pending().await,
            };
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => {}
                ["quit" | "exit" | "q"] => return Ok(()),
                ["status"] => self.status().await?,
                [verb @ ("kill" | "start" | "restart"), node] => self.change(verb, node).await?,
                _ => print(COMMANDS)?,
            }
        }
    }

    async fn start(&mut self) -> Result<(), Failure> {
        let (count, directory) = (self.nodes.addresses.len(), self.nodes.directory().display());
        print(format_args!("Starting a cluster, with data and logs in {directory} …"))?;
        (1..=count).try_for_each(|node| self.nodes.start(node))?;
        let client = || Client::new(&self.nodes.addresses);
        drop(rt::spawn("traffic", traffic::write(client(), self.rounds.clone())));
        drop(rt::spawn("responses", responses::write(client())));
        drop(rt::spawn("worker", worker::run(client())));
        let deadline = Instant::now() + START_TIMEOUT;
        while self.rounds.get() == 0 {
            (1..=count).try_for_each(|node| self.nodes.check_running(node))?;
            if Instant::now() >= deadline {
                return Err(Failure::failed(
                    "the cluster has not accepted a write within two minutes",
                ));
            }
            rt::sleep(POLL_INTERVAL).await;
        }
        for (node, address) in (1..).zip(&self.nodes.addresses) {
            print(format_args!("  node {node}  console at http://{address}/"))?;
        }
        print(format_args!(
            "\nResponses stream into responses/, word by word, and some fail. A worker writes a summary of each to\n\
             summaries/. chat/lobby, jobs/build and sensors/temperature never end. Try this in another terminal:\n\n  \
             export HOLDFAST_URL={}\n  \
             holdfast stream follow --prefix responses/\n  \
             holdfast stream read responses/0002\n  \
             holdfast subscription status summarizer\n  \
             curl -N 'http://{}/v1/stream/jobs/build?tail=3&live=sse'\n\n\
             Then type \"kill 1\" here, and watch the writes continue.\n{COMMANDS}",
            self.nodes.urls(),
            self.nodes.addresses[self.nodes.addresses.len() - 1],
        ))
    }

    async fn status(&self) -> Result<(), Failure> {
        let urls = self.nodes.urls();
        let shown = rt::blocking(move || nodes::holdfast()?.args(["cluster", "status", "--url", &urls]).status());
        // It prints its own errors, and fails while a node is down.
        shown.await.map_err(Failure::failed)?.map_err(Failure::failed)?;
        print(format_args!("{} appends are acknowledged.", self.rounds.appends()))
    }

    /// Kills, starts or restarts a node, and reports whether writes continue.
    async fn change(&mut self, verb: &str, node: &str) -> Result<(), Failure> {
        let count = self.nodes.addresses.len();
        let Some(node) = node.parse().ok().filter(|node| (1..=count).contains(node)) else {
            return print(format_args!("Name a node from 1 to {count}."));
        };
        match (verb, self.nodes.is_running(node)) {
            ("kill", false) => return print(format_args!("Node {node} is not running.")),
            ("start", true) => return print(format_args!("Node {node} is running already.")),
            _ => self.nodes.kill(node),
        }
        if verb == "kill" {
            print(format_args!("Killed node {node} with SIGKILL."))?;
        } else {
            self.nodes.start(node)?;
            print(format_args!("Started node {node}; it catches up with the others."))?;
        }
        // The second round has begun after the change.
        let (goal, deadline) = (self.rounds.get() + 2, Instant::now() + WRITES_TIMEOUT);
        while self.rounds.get() < goal && Instant::now() < deadline {
            rt::sleep(POLL_INTERVAL).await;
        }
        if let (false, Err(failure)) = (verb == "kill", self.nodes.check_running(node)) {
            print(failure.message)?;
        }
        match self.rounds.get() < goal {
            true => print("Writes have stopped. They resume when every stream has a majority of its replicas."),
            false => print(format_args!(
                "Writes continue: {} appends are acknowledged.",
                self.rounds.appends()
            )),
        }
    }
}
