//! `holdfast stream follow`: prints several streams from one connection, which resumes by its last event id.

use std::io::Write;

use clap::Args;
use futures_util::TryStreamExt;
use holdfast_hot_path::decode::{json_member, json_messages};
use http::{Request, Uri};
use node::stream::StreamName;
use node_transfer::Selection;
use serde::Deserialize;

use super::{
    IoStreams,
    client::{Server, events},
    failure::Failure,
    printer::{Columns, Printer},
    retry::Retry,
    source::WindowArgs,
    target, wildcard,
};

/// Arguments of `holdfast stream follow`.
#[derive(Args, Debug)]
pub(super) struct FollowArgs {
    /// Stream names below /v1/stream/, such as chat/1. A single name that ends in *, such as chat/*, is the same as --prefix.
    #[arg(value_name = "STREAM", required_unless_present = "prefix", conflicts_with = "prefix")]
    streams: Vec<String>,
    /// Follow all streams whose names begin with this, such as chat/ or chat/room-, including those created later.
    #[arg(long, value_name = "BUCKET/PREFIX")]
    prefix: Option<String>,
    /// Start offset of every stream: now, or -1 for the beginning.
    #[arg(long, default_value = "now", allow_hyphen_values = true)]
    offset: String,
    #[command(flatten)]
    window: WindowArgs,
    #[command(flatten)]
    columns: Columns,
    /// Read consistency. local works without a quorum, but may be stale. Default: the server's http.read_consistency.
    #[arg(long, value_parser = ["linearizable", "local"])]
    consistency: Option<String>,
}

impl FollowArgs {
    /// Turns a single name with a trailing wildcard into the prefix, and completes the prefix.
    fn resolve_wildcards(&mut self, io: &mut IoStreams) -> Result<(), Failure> {
        if matches!(&self.streams[..], [name] if name.ends_with('*')) {
            self.prefix = self.streams.pop();
        }
        for warning in self.streams.iter().filter_map(|name| wildcard::literal_name(name)) {
            io.warn(format_args!(
                "{warning}; only a single prefix can be followed, with --prefix"
            ));
        }
        for name in self.streams.iter_mut().filter(|name| name.starts_with('/')) {
            // The route takes only names.
            if let Selection::Names(names) = Selection::names([name.as_str()])? {
                *name = names.keys().map(StreamName::path).collect();
            }
        }
        let Some(given) = &self.prefix else { return Ok(()) };
        if given.split('/').next().is_some_and(|bucket| bucket.contains('*')) {
            return Err(Failure::misused(format!(
                "cannot follow {given}: a prefix begins with the name of one bucket, as in chat/* or chat/room-*"
            )));
        }
        let prefix = wildcard::prefix(given, io);
        // A bucket name alone means all of its streams.
        self.prefix = Some(format!("{prefix}{}", if prefix.contains('/') { "" } else { "/" }));
        Ok(())
    }

    fn start(&self) -> Start {
        match self.offset == "-1" {
            true => Start::Beginning,
            false => Start::Later,
        }
    }

    fn url(&self, server: &Server) -> Result<Uri, Failure> {
        let mut query = vec![("offset", if self.window.is_set() { "-1" } else { &self.offset })];
        query.extend(self.streams.iter().map(|stream| ("stream", stream.as_str())));
        query.extend(self.prefix.as_deref().map(|prefix| ("prefix", prefix)));
        query.extend(self.consistency.as_deref().map(|level| ("consistency", level)));
        let target = target::with_query(&target::stream(&server.url, "/v1/follow")?, &query)?;
        self.columns.add_to(&self.window.add_to(&target)?)
    }
}

/// Where the streams that already exist are read from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Beginning,
    Later,
}

/// What an event is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventKind {
    /// The first one: it has an item for every existing stream, even for one that ended before the start.
    Inventory(Start),
    Changes,
}

/// The metadata of one stream in an event.
#[derive(Deserialize)]
struct Item {
    stream: Option<String>,
    offset: Option<String>,
    #[serde(rename = "streamNextOffset")]
    next_offset: Option<String>,
    error: Option<String>,
    #[serde(rename = "closeReason")]
    close_reason: Option<String>,
    #[serde(rename = "snapshotOffset")]
    snapshot: Option<String>,
}

/// Prints until a failure is permanent.
pub(super) async fn follow(server: &Server, mut args: FollowArgs, io: &mut IoStreams) -> Result<(), Failure> {
    args.resolve_wildcards(io)?;
    let target = args.url(server)?;
    let mut printer = Printer::new(io, args.columns, server.json);
    let mut last_id = Vec::new();
    let mut retry = Retry::new(server);
    loop {
        let before = last_id.clone();
        let result = print_events(server, &target, args.start(), &mut last_id, &mut printer).await;
        if last_id != before || (result.is_ok() && !last_id.is_empty()) {
            retry = Retry::unlimited(server);
        }
        match result {
            Ok(()) => {}
            Err(failure) if failure.is_timeout() => {}
            Err(failure) => retry.after(failure, printer.io).await?,
        }
    }
}

/// Prints the events of one connection until it ends.
async fn print_events(
    server: &Server,
    target: &Uri,
    start: Start,
    last_id: &mut Vec<u8>,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    let mut request = Request::get(target);
    if !last_id.is_empty() {
        request = request.header("last-event-id", &last_id[..]);
    }
    let body = server.open(request, "").await?.into_body();
    let mut events = events(body);
    while let Some(event) = events.try_next().await? {
        match &event.name[..] {
            "data" => {
                let kind = match last_id.is_empty() {
                    true => EventKind::Inventory(start),
                    false => EventKind::Changes,
                };
                for item in json_messages(&event.data).ok_or_else(invalid_event)? {
                    print_item(item, kind, server.json, printer)?;
                }
                printer.flush()?;
                *last_id = event.id.into();
            }
            "overflow" => {
                let message = "more streams match than http.follow_streams allows: use a longer --prefix";
                return Err(Failure::refused("too_many_streams", message));
            }
            _ => {}
        }
    }
    Ok(())
}

fn invalid_event() -> Failure {
    Failure::invalid_response("the server sent an event that is not a list of streams")
}

/// Prints an item whole if `json`; otherwise each message or line after the name of its stream.
fn print_item(item: &[u8], kind: EventKind, json: bool, printer: &mut Printer<'_>) -> Result<(), Failure> {
    if json {
        printer.print(item)?;
        return printer.print(b"\n");
    }
    let Item {
        stream,
        offset,
        next_offset,
        error,
        close_reason,
        snapshot,
    } = serde_json::from_slice(item).map_err(|_| invalid_event())?;
    let name = stream.as_deref().unwrap_or("a stream").escape_debug();
    if let Some(error) = error {
        let what = match error.as_str() {
            "stream_deleted" => "was deleted",
            "offset_trimmed" => "was trimmed; some data is skipped",
            other => other,
        };
        // The command does not depend on standard error.
        let _ = writeln!(printer.io.stderr, "holdfast: {name} {what}");
    }
    // Nothing of such a stream is printed, so nothing looks complete.
    let ended_before_start = kind == EventKind::Inventory(Start::Later) && offset == next_offset;
    if !ended_before_start {
        printer.report_close(&name, close_reason.as_deref());
    }
    if snapshot.is_some() {
        printer.io.warn(format_args!(
            "{name} has earlier data in its snapshot: use `holdfast stream read --offset snapshot`"
        ));
    }
    let label = format!("{name} ");
    match json_member(item, "data") {
        None => Ok(()),
        Some(array) if array.starts_with(b"[") => printer.print_messages(&label, array),
        Some(text) => {
            let text: String = serde_json::from_slice(text).map_err(|_| invalid_event())?;
            text.lines()
                .try_for_each(|line| printer.print(format!("{label}{line}\n").as_bytes()))
        }
    }
}
