//! `holdfast bench …`: measures a server of the protocol, with streams of its own that are deleted afterwards.

mod generator;
mod load;
mod report;

use std::{sync::Arc, time::Duration};

use clap::{Args, Subcommand};
use http::Request;

use super::{
    IoStreams, ServerArgs, Variables,
    client::Server,
    failure::Failure,
    target,
    units::{self, UnitError},
};
use load::{append, read, tail};
use report::Report;

/// Arguments of `holdfast bench`.
#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Subcommand, Debug)]
enum BenchCommand {
    /// Measure appends. Each client appends sequentially to its own stream.
    Append {
        #[command(flatten)]
        options: Options,
        /// Concurrent clients.
        #[arg(long, value_name = "N", default_value_t = 16, value_parser = units::between(1_u16, 10_000))]
        clients: u16,
    },
    /// Measure the latency from the start of an append to its delivery to live readers.
    Tail {
        #[command(flatten)]
        options: Options,
        /// Concurrent SSE readers of one stream.
        #[arg(long, value_name = "N", default_value_t = 16, value_parser = units::between(1_u16, 10_000))]
        clients: u16,
        /// Appends per second.
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = units::between(1_u16, 10_000))]
        rate: u16,
    },
    /// Measure repeated catch-up reads of a 16 MiB stream.
    Read {
        #[command(flatten)]
        options: Options,
        /// Concurrent clients.
        #[arg(long, value_name = "N", default_value_t = 4, value_parser = units::between(1_u16, 10_000))]
        clients: u16,
    },
}

#[derive(Args, Debug, Clone)]
struct Options {
    /// The server, or the base URL of its streams. Default: --url.
    #[arg(value_name = "URL")]
    at: Option<String>,
    /// Size of each append of the append and tail benchmarks: bytes, or 4KiB, 1MB.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = append_size)]
    size: u32,
    /// Duration of the measurement: seconds, or 30s, 5m.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = measured_seconds)]
    seconds: u32,
}

fn append_size(text: &str) -> Result<u32, UnitError> {
    let size = u32::try_from(units::bytes(text)?).ok();
    size.filter(|size| (32..=16 << 20).contains(size))
        .ok_or(UnitError::Bounds("32B", "16MiB"))
}

fn measured_seconds(text: &str) -> Result<u32, UnitError> {
    let seconds = u32::try_from(units::seconds(text)?).ok();
    seconds
        .filter(|seconds| (1..=3600).contains(seconds))
        .ok_or(UnitError::Bounds("1s", "1h"))
}

impl Options {
    fn lasts(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }
}

/// Streams of this run, below a name that no other run has.
struct Streams {
    server: Server,
    below: String,
}

impl Streams {
    async fn create(server: Server, at: Option<String>, count: usize) -> Result<Arc<Self>, Failure> {
        let at = server.scheme.complete(at.as_deref().unwrap_or(&server.url))?;
        let at = at.trim_end_matches('/');
        let has_path = at.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
        let folder = if has_path { "" } else { "/v1/stream" };
        let below = format!("{at}{folder}/bench-{:08x}", net::rt::random_u64() >> 32);
        let streams = Self { server, below };
        for number in 0..count {
            let request = Request::put(streams.target(number)?).header("content-type", "text/plain");
            streams.server.call(request, "").await?;
        }
        Ok(Arc::new(streams))
    }

    fn target(&self, number: usize) -> Result<http::Uri, Failure> {
        target::stream("", &format!("{}-{number}", self.below))
    }

    async fn delete(&self, count: usize) -> Result<(), Failure> {
        for number in 0..count {
            self.server.call(Request::delete(self.target(number)?), "").await?;
        }
        Ok(())
    }
}

impl BenchArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let measure = async |server: Server, io: &mut IoStreams| self.command.measure(server, io).await;
        self.server.run(variables, io, measure).await
    }
}

impl BenchCommand {
    async fn measure(self, server: Server, io: &mut IoStreams) -> Result<(), Failure> {
        let json = server.json;
        let (at, count) = match &self {
            Self::Append { options, clients } => (options.at.clone(), usize::from(*clients)),
            Self::Tail { options, .. } | Self::Read { options, .. } => (options.at.clone(), 1),
        };
        let streams = Streams::create(server, at, count).await?;
        let measured: Result<Report, Failure> = match self {
            Self::Append { options, clients } => append(&streams, &options, clients).await,
            Self::Tail { options, clients, rate } => tail(&streams, &options, clients, rate).await,
            Self::Read { options, clients } => read(&streams, &options, clients).await,
        };
        let deleted = streams.delete(count).await;
        let report = measured?;
        if json {
            io.print(report.to_json())?;
        } else {
            io.print(&report)?;
        }
        deleted
    }
}
