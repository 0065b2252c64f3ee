//! The client commands. `holdfast stream` works with any server of the Durable Streams Protocol.
//!
//! | file | holds |
//! |---|---|
//! | `append`, `input`, `producer` | appends of standard input; how it is split; how it is sent exactly once |
//! | `progress`, `rejection` | what was stored and skipped; the input line of a failure |
//! | `read`, `tail` | catch-up and live reads, resumed after a lost connection |
//! | `follow` | live reads of several streams on one connection |
//! | `source`, `printer` | the position of a read; its output |
//! | `manage`, `bucket`, `retention`, `listing` | create, update, close, delete, inspect and list streams and buckets |
//! | `kind` | checks that a URL is a stream, or a bucket, before a command acts on it |
//! | `transfer`, `remove` | copy, export and import; delete by prefix |
//! | `remote`, `console`, `notices` | the transport of those commands; their progress; shared standard error |
//! | `confirm` | the plan, `--dry-run` and the question before data is deleted or replaced |
//! | `compact` | folds State Protocol events into a snapshot |
//! | `subscription` | manages subscriptions; runs a worker |
//! | `cluster` | nodes of a cluster, and operations on it |
//! | `backup` | requests a backup; lists its deletions; extracts streams from it |
//! | `bench` | measures a server |
//! | `health` | whether a node can serve clients |
//! | `token` | manages tokens; needs no server |
//! | `client`, `nodes`, `retry`, `tls`, `access_token` | HTTP; failover; backoff; certificates; the bearer token |
//! | `table` | columns |
//! | `address`, `wildcard` | server addresses without a scheme; `*` in names and prefixes |
//! | `hints` | messages about certificates. Other errors, and URLs, are in [`node_transfer::client`] |
//!
//! Exit codes: 0 success; 1 rejected, with the server's code and message; 2 usage error; 3 unknown outcome. Standard output gets the
//! stream data, standard error everything else, unless `--json` is given.

mod access_token;
mod address;
mod append;
mod backup;
mod bench;
mod bucket;
mod client;
mod cluster;
mod compact;
mod confirm;
mod follow;
mod health;
mod hints;
mod input;
mod kind;
mod listing;
mod manage;
mod nodes;
mod notices;
mod printer;
mod producer;
mod progress;
mod read;
mod rejection;
mod remote;
mod remove;
mod retention;
mod retry;
mod source;
mod standard_error;
mod subscription;
mod table;
mod tail;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod transfer;
mod wildcard;

use std::{
    io::{Read, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand, ValueEnum};

use crate::encoding;
use crate::escaping::Escaping;
use crate::units::{self, past_time_ms};
pub(crate) use backup::{AT_HELP, BackupNowArgs, DeletionsArgs, ExtractArgs, Replay};
pub(crate) use bench::BenchArgs;
pub(crate) use bucket::BucketArgs;
use client::Server;
pub(crate) use cluster::ClusterArgs;
pub(crate) use confirm::ConfirmArgs;
use failure::Failure;
pub(crate) use health::HealthArgs;
use http::{Request, Uri, request::Builder};
use net::clock::{Clock, SystemClock};
use node_transfer::client::{failure, headers::with, target};
use printer::{Columns, Printer};
use retention::{RetentionArgs, RetentionChange};
use source::{Position, WindowArgs};
pub(crate) use subscription::SubscriptionArgs;
pub(crate) use token::TokenCommand;
pub(crate) use transfer::{ExportArgs, ImportArgs, save_salvaged};

pub(crate) use crate::settings::Variables;

/// Arguments of `holdfast stream`.
#[derive(Args, Debug)]
pub(crate) struct StreamArgs {
    #[command(subcommand)]
    command: StreamCommand,
    #[command(flatten)]
    server: ServerArgs,
}

/// Set on each flag, because `next_help_heading` would also apply to the flags that follow a flattened group.
const CONNECTION: &str = "Connection";

/// Arguments of every command that sends requests.
#[derive(Args, Debug, Default)]
struct ServerArgs {
    /// Server URL, or HOST:PORT. Default: HOLDFAST_URL, or http://127.0.0.1:4437. An access token is read from HOLDFAST_TOKEN.
    /// With several nodes, repeated or separated by commas, the next is used when one fails.
    #[arg(long, global = true, value_name = "URL", help_heading = CONNECTION)]
    url: Vec<String>,
    /// File with the access token, instead of HOLDFAST_TOKEN. It is read for each request, so it can be refreshed.
    #[arg(long, global = true, value_name = "FILE", help_heading = CONNECTION)]
    token_file: Option<PathBuf>,
    /// PEM file of CA certificates to trust instead of the system's. Default: HOLDFAST_CA.
    #[arg(long, global = true, value_name = "FILE", help_heading = CONNECTION)]
    ca: Option<PathBuf>,
    /// PEM file with a client certificate, for servers that require mutual TLS.
    #[arg(long, global = true, value_name = "FILE", requires = "key", help_heading = CONNECTION)]
    cert: Option<PathBuf>,
    /// PEM file with the private key of --cert.
    #[arg(long, global = true, value_name = "FILE", requires = "cert", help_heading = CONNECTION)]
    key: Option<PathBuf>,
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    json: bool,
}

impl ServerArgs {
    /// Runs a command against the server, reports its failure, and returns the exit code.
    async fn run(
        &self,
        variables: Variables,
        mut io: IoStreams,
        command: impl AsyncFnOnce(Server, &mut IoStreams) -> Result<(), Failure>,
    ) -> u8 {
        let result = match Server::new(self, variables) {
            Ok(server) => command(server, &mut io).await,
            Err(failure) => Err(failure),
        };
        finish(result, self.json, &mut io)
    }
}

const STREAM_HELP: &str = "Stream name below /v1/stream/ (such as chat/1), an absolute path, or a URL";

#[derive(Subcommand, Debug)]
enum StreamCommand {
    /// Create a stream. Succeeds if it already exists with the same properties.
    Create(CreateArgs),
    /// Append standard input, exactly once. On a JSON stream, each element of a top-level array becomes a message, except with --lines.
    Append(AppendArgs),
    /// Print a stream up to its current end. JSON messages are printed one per line, and other data unchanged, also with --json.
    Read {
        #[command(flatten)]
        source: SourceArgs,
        /// Start offset: -1 for the beginning, snapshot, or an offset that the server returned.
        #[arg(long, default_value = "-1", allow_hyphen_values = true)]
        offset: String,
        #[command(flatten)]
        view: ViewArgs,
    },
    /// Print new data until the stream is closed. Reconnects after a lost connection.
    Tail {
        #[command(flatten)]
        source: SourceArgs,
        /// Start offset: now, -1 for the beginning, snapshot, or an offset that the server returned.
        #[arg(long, default_value = "now", allow_hyphen_values = true)]
        offset: String,
        /// Live read mode. long-poll preserves every byte; sse needs fewer requests, but normalizes the line breaks of text to LF.
        #[arg(long, value_enum, default_value_t = Live::LongPoll)]
        live: Live,
        #[command(flatten)]
        view: ViewArgs,
    },
    /// Print new data of several streams, or of all streams with a prefix, over one connection.
    Follow(follow::FollowArgs),
    /// Change the retention of a stream.
    Update {
        #[arg(help = STREAM_HELP)]
        stream: String,
        #[command(flatten)]
        retention: RetentionChange,
        #[command(flatten)]
        plan: confirm::DryRunArgs,
    },
    /// Fold State Protocol events by type and key, and publish the result as a snapshot.
    Compact(compact::CompactArgs),
    /// Close a stream, so that it accepts no more appends.
    Close {
        #[arg(help = STREAM_HELP)]
        stream: String,
        /// Why the stream ends, as its readers will see it.
        #[arg(long, default_value = "complete", value_parser = ["complete", "failed", "cancelled"])]
        reason: String,
    },
    /// Copy streams within a cluster, or from another server. A second run copies only what is new.
    #[command(visible_alias = "cp")]
    Copy(transfer::CopyArgs),
    /// Delete a stream, or all streams with a prefix.
    #[command(visible_alias = "delete")]
    Rm(remove::RemoveArgs),
    /// List the streams of one bucket, or with --all of every bucket, by the names that the other commands take.
    #[command(visible_alias = "list")]
    Ls(listing::ListArgs),
    /// Print the metadata of a stream.
    Info(SourceArgs),
}

#[derive(Args, Debug)]
struct CreateArgs {
    #[arg(help = STREAM_HELP)]
    stream: String,
    /// Content type: text, json, bytes, or a media type such as text/csv.
    #[arg(long, short = 't', value_name = "TYPE", default_value = "bytes")]
    content_type: String,
    /// With a media type that ends in +json: store JSON messages, as for application/json.
    #[arg(long, value_parser = ["json"])]
    mode: Option<String>,
    /// Delete the stream when it has not been read or written for this long: 90s, 15min, 1h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = units::lifetime, conflicts_with = "expires_at")]
    ttl: Option<u64>,
    /// Delete the stream at this time: a timestamp such as 2026-07-01T12:00:00Z, or a Unix time.
    #[arg(long, value_name = "TIME")]
    expires_at: Option<String>,
    /// Close the stream as abandoned when it has not been written for this long: 90s, 15min, 1h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = units::lifetime)]
    idle_timeout: Option<u64>,
    #[command(flatten)]
    retention: RetentionArgs,
    /// Create the stream in the closed state.
    #[arg(long)]
    closed: bool,
}

impl CreateArgs {
    /// Why the stream may not be what was intended.
    fn warnings(&self) -> impl Iterator<Item = String> {
        let deadline = self.expires_at.as_deref().and_then(node::timestamp::parse);
        let now = SystemClock.now_ms();
        let expiry = match deadline {
            _ if self.ttl == Some(0) => Some("--ttl is 0, so the stream expires at once; omit it for no expiry"),
            Some(deadline) if deadline <= now => Some("--expires-at is in the past, so the stream expires at once"),
            _ => None,
        };
        expiry
            .map(str::to_owned)
            .into_iter()
            .chain(wildcard::literal_name(&self.stream))
    }

    fn request(&self, target: &Uri) -> Builder {
        let request = Request::put(target).header("content-type", media_type(&self.content_type));
        let request = with(request, "stream-mode", self.mode.as_ref());
        let request = with(request, "stream-ttl", self.ttl);
        let request = with(request, "stream-expires-at", self.expires_at.as_ref());
        let request = with(request, "stream-idle-timeout", self.idle_timeout);
        let request = with(request, "stream-closed", self.closed.then_some(true));
        self.retention.add_to(request)
    }
}

/// The stream that a command reads.
#[derive(Args, Debug)]
struct SourceArgs {
    #[arg(help = STREAM_HELP)]
    stream: String,
    /// Read consistency. local works without a quorum, but may be stale. Default: the server's http.read_consistency.
    #[arg(long, value_parser = ["linearizable", "local"])]
    consistency: Option<String>,
}

impl SourceArgs {
    fn url(&self, server: &Server) -> Result<Uri, Failure> {
        let query = self
            .consistency
            .as_deref()
            .map(|consistency| ("consistency", consistency));
        target::with_query(&target::stream(&server.url, &self.stream)?, query.as_slice())
    }
}

/// Which records `read` and `tail` print, and how.
#[derive(Args, Debug)]
struct ViewArgs {
    #[command(flatten)]
    window: WindowArgs,
    #[command(flatten)]
    columns: Columns,
}

impl ViewArgs {
    async fn open<'a>(
        &self,
        server: &Server,
        source: &SourceArgs,
        offset: String,
        io: &'a mut IoStreams,
    ) -> Result<(Position, Printer<'a>), Failure> {
        let target = self.columns.add_to(&source.url(server)?)?;
        let position = Position::locate(server, target, offset, &self.window, io).await?;
        Ok((position, Printer::new(io, self.columns, server.json)))
    }
}

#[derive(Args, Debug)]
struct AppendArgs {
    #[arg(help = STREAM_HELP)]
    stream: String,
    /// Append each line as soon as it is read. On a JSON stream, each line is one message, as read prints it.
    #[arg(long)]
    lines: bool,
    /// With --lines: drop line breaks and empty lines, so that a read returns the lines joined, as the tokens of a text.
    #[arg(long, requires = "lines")]
    joined: bool,
    /// With --lines on a JSON stream: store each element of a line that is an array as a message.
    #[arg(long, requires = "lines")]
    split_arrays: bool,
    /// Producer id, such as the name of a recurring job. A new run fences an earlier one. Default: random.
    #[arg(long, value_name = "ID")]
    producer: Option<String>,
    /// Identifies the input: repeat an interrupted run with the same epoch, to skip what it has stored. New input needs a
    /// higher one. Default: a new epoch.
    #[arg(long, value_name = "N", requires = "producer", value_parser = units::number::<u64>)]
    epoch: Option<u64>,
    /// Maximum number of concurrent appends. Default: 16 with --lines, otherwise 1.
    #[arg(long, value_name = "N", value_parser = units::between(1_u16, 256))]
    in_flight: Option<u16>,
    /// Content type: text, json, bytes, or a media type. Default: the stream's content type.
    #[arg(long, short = 't', value_name = "TYPE")]
    content_type: Option<String>,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
enum Live {
    LongPoll,
    Sse,
}

/// What a command reads from and writes to.
pub(crate) struct IoStreams {
    pub(crate) stdin: Box<dyn Read + Send>,
    pub(crate) stdout: Box<dyn Write>,
    pub(crate) stderr: Box<dyn Write>,
    /// Whether long transfers report their progress on standard error.
    pub(crate) show_progress: bool,
    /// Whether a person can answer a question: standard input and standard error are a terminal.
    pub(crate) is_interactive: bool,
}

impl IoStreams {
    /// Writes a line to standard output. It must not be stream data, which is never escaped.
    fn print(&mut self, line: impl std::fmt::Display) -> Result<(), Failure> {
        writeln!(Escaping(&mut self.stdout), "{line}").map_err(Failure::local)
    }

    /// Writes a warning to standard error. Errors are ignored: the command does not depend on it.
    fn warn(&mut self, warning: impl std::fmt::Display) {
        let _ = writeln!(self.stderr, "holdfast: warning: {warning}");
    }

    /// Overwrites the progress line. Errors are ignored: the transfer doesn't depend on it.
    fn progress(&mut self, text: &str) {
        let _ = write!(self.stderr, "\r\x1b[K{text}");
        let _ = self.stderr.flush();
    }
}

/// Reports a failure, and returns the exit code.
fn finish(result: Result<(), Failure>, json: bool, io: &mut IoStreams) -> u8 {
    let flushed = io.stdout.flush().map_err(Failure::local);
    let Err(failure) = result.and(flushed) else { return 0 };
    // The reader has closed the pipe, as in `holdfast stream read … | head`.
    if failure.is_closed_pipe() {
        return 0;
    }
    failure.print(json, &mut io.stderr);
    failure.exit_code()
}

impl StreamArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let literal = self.command.stream().and_then(wildcard::literal_name);
        let source_token = variables.source_token.clone();
        let explain = |failure: Failure| match literal {
            Some(literal) if failure.code() == "stream_not_found" => failure.with_message(format!(
                "stream not found: {literal}; `holdfast stream ls` lists the streams with a prefix"
            )),
            _ => failure,
        };
        self.server
            .run(variables, io, async |server, io| {
                self.command.execute(server, source_token, io).await.map_err(explain)
            })
            .await
    }
}

impl StreamCommand {
    /// The stream that the command names.
    fn stream(&self) -> Option<&str> {
        match self {
            Self::Append(AppendArgs { stream, .. })
            | Self::Update { stream, .. }
            | Self::Close { stream, .. }
            | Self::Create(CreateArgs { stream, .. }) => Some(stream),
            Self::Compact(args) => Some(&args.stream),
            Self::Rm(args) => args.stream.as_deref(),
            Self::Read { source, .. } | Self::Tail { source, .. } | Self::Info(source) => Some(&source.stream),
            _ => None,
        }
    }

    async fn execute(self, server: Server, source_token: Option<String>, io: &mut IoStreams) -> Result<(), Failure> {
        if let Some(stream) = self.stream() {
            kind::require_stream(&server, stream, io).await?;
        }
        let target = |stream: &str| target::stream(&server.url, stream);
        match self {
            Self::Create(mut args) => {
                // Not a usage error: the exit code of an invalid time is that of a rejected request.
                let invalid = |error| Failure::refused("bad_expires_at", format!("invalid --expires-at: {error}"));
                args.expires_at = args
                    .expires_at
                    .as_deref()
                    .map(units::time)
                    .transpose()
                    .map_err(invalid)?;
                let target = target(&args.stream)?;
                let response = retry::call(&server, || args.request(&target), io).await?;
                manage::Done::of_put(response.status()).report(&server, &target, response.headers(), io)?;
                args.warnings().for_each(|warning| io.warn(warning));
                Ok(())
            }
            Self::Append(args) => append::append(&server, args, io).await,
            Self::Read { source, offset, view } => {
                let (mut position, mut printer) = view.open(&server, &source, offset, io).await?;
                read::catch_up(&server, &mut position, &mut printer).await.map(drop)
            }
            Self::Tail {
                source,
                offset,
                live,
                view,
            } => {
                let (mut position, mut printer) = view.open(&server, &source, offset, io).await?;
                tail::tail(&server, &mut position, live, &mut printer).await
            }
            Self::Follow(args) => follow::follow(&server, args, io).await,
            Self::Update {
                stream,
                retention,
                plan,
            } => match plan.dry_run {
                true => retention.preview(&server, &target(&stream)?, io).await,
                false => retention.send(&server, &target(&stream)?, io).await,
            },
            Self::Compact(args) => compact::compact(&server, args, io).await,
            Self::Close { stream, reason } => manage::close(&server, &target(&stream)?, &reason, io).await,
            Self::Copy(args) => Box::pin(args.run(server, source_token, io)).await,
            Self::Rm(args) => remove::remove(server, args, io).await,
            Self::Ls(args) => listing::streams(&server, args, io).await,
            Self::Info(source) => manage::info(&server, &source.url(&server)?, io).await,
        }
    }
}

/// Expands the short names `text`, `json` and `bytes`.
fn media_type(name: &str) -> &str {
    match name.to_ascii_lowercase().as_str() {
        "text" => "text/plain",
        "json" => "application/json",
        "bytes" => "application/octet-stream",
        _ => name,
    }
}
