//! Requests that close, delete and inspect streams and buckets, and the report of a change.

use std::io::Write;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, Uri, request::Builder};
use serde_json::{Map, Value, json};

use super::{
    IoStreams,
    client::{Server, header, is_true},
    failure::Failure,
    retry, target,
};

/// The properties of a stream: header, label, key in JSON.
const PROPERTIES: [(&str, &str, &str); 16] = [
    ("content-type", "content type", "content_type"),
    ("stream-mode", "mode", "mode"),
    ("stream-next-offset", "tail", "next_offset"),
    ("stream-closed", "closed", "closed"),
    ("stream-close-reason", "close reason", "close_reason"),
    ("stream-idle-timeout", "idle timeout", "idle_timeout_seconds"),
    ("stream-ttl", "ttl", "ttl_seconds"),
    ("stream-expires-at", "expires", "expires_at"),
    ("stream-retention-age", "retention age", "retention_seconds"),
    ("stream-retention-bytes", "retention bytes", "retention_bytes"),
    ("stream-earliest-offset", "earliest offset", "earliest_offset"),
    ("stream-snapshot-offset", "snapshot offset", "snapshot_offset"),
    ("stream-incarnation", "incarnation", "incarnation"),
    ("etag", "etag", "etag"),
    ("producer-epoch", "producer epoch", "producer_epoch"),
    ("producer-seq", "producer seq", "producer_seq"),
];

/// What a successful command did.
#[derive(Clone, Copy)]
pub(super) struct Done {
    /// The value of `ended` in JSON, and the first word of the summary.
    ended: &'static str,
    /// If it is known that nothing changed, the beginning of the summary instead.
    unchanged: Option<&'static str>,
}

impl Done {
    pub(super) fn new(ended: &'static str) -> Self {
        Self { ended, unchanged: None }
    }

    /// The result of a PUT.
    pub(super) fn of_put(status: StatusCode) -> Self {
        match status {
            StatusCode::CREATED => Self::new("created"),
            _ => Self::new("exists").unchanged_if(true, "exists"),
        }
    }

    pub(super) fn unchanged_if(self, is_unchanged: bool, summary: &'static str) -> Self {
        Self {
            unchanged: is_unchanged.then_some(summary),
            ..self
        }
    }

    /// Prints a line on standard error, or JSON on standard output.
    pub(super) fn report(
        self,
        server: &Server,
        target: &Uri,
        headers: &HeaderMap,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let target = target.to_string();
        let target = target.trim_end_matches(node::config::roots::BUCKET_QUERY);
        if server.json {
            let mut object = json_object([("ended", self.ended), ("url", target)], headers);
            if self.unchanged.is_some() {
                object["changed"] = false.into();
            }
            return io.print(object);
        }
        let tail = tail_suffix(headers);
        let written = match self.unchanged {
            Some(summary) => writeln!(io.stderr, "{summary} {target}{tail}; nothing changed"),
            None => writeln!(io.stderr, "{} {target}{tail}", self.ended),
        };
        written.map_err(Failure::local)
    }
}

/// The end of a summary, if the response names the tail.
pub(super) fn tail_suffix(headers: &HeaderMap) -> String {
    header(headers, "stream-next-offset").map_or(String::new(), |offset| format!(", tail at {offset}"))
}

/// Reads the state before a change, because the response to an idempotent request does not tell whether it changed anything.
///
/// The command does not depend on the inner result: its token may lack the permission to read.
///
/// # Errors
/// If no request can reach the server.
pub(super) async fn peek(server: &Server, request: Builder) -> Result<Result<Response<Bytes>, Failure>, Failure> {
    match server.call(request, "").await {
        Err(failure) if failure.status().is_none() && !failure.is_transient() => Err(failure),
        result => Ok(result),
    }
}

pub(super) async fn close(server: &Server, target: &Uri, reason: &str, io: &mut IoStreams) -> Result<(), Failure> {
    let before = peek(server, Request::head(target)).await?;
    let was_closed = before.is_ok_and(|head| is_true(head.headers(), "stream-closed"));
    let request = || {
        Request::post(target)
            .header("stream-closed", "true")
            .header("stream-close-reason", reason)
            .header("content-length", 0)
    };
    let response = retry::call(server, request, io).await.map_err(Failure::of_existing)?;
    let done = Done::new("closed").unchanged_if(was_closed, "already closed");
    done.report(server, target, response.headers(), io)
}

/// Deletes a stream or a bucket.
pub(super) async fn delete(server: &Server, target: &Uri, io: &mut IoStreams) -> Result<(), Failure> {
    let response = retry::call(server, || Request::delete(target), io).await;
    let response = response.map_err(Failure::of_existing)?;
    Done::new("deleted").report(server, target, response.headers(), io)
}

/// `first`, then the properties in the headers.
fn json_object<const N: usize>(first: [(&str, &str); N], headers: &HeaderMap) -> Value {
    let properties = PROPERTIES.iter().filter_map(|(name, _, key)| {
        let value = header(headers, name)?;
        let value = match *key {
            "closed" => json!(value == "true"),
            "ttl_seconds"
            | "idle_timeout_seconds"
            | "retention_seconds"
            | "retention_bytes"
            | "producer_epoch"
            | "producer_seq" => value.parse::<u64>().map_or_else(|_| json!(value), Value::from),
            _ => json!(value),
        };
        Some((*key, value))
    });
    let first = first.into_iter().map(|(key, value)| (key, json!(value)));
    let object: Map<_, _> = first
        .chain(properties)
        .map(|(key, value)| (key.to_owned(), value))
        .collect();
    object.into()
}

/// Sends HEAD. Its errors have no body, so a rejected request is repeated as a read, for the reason.
pub(super) async fn head(server: &Server, target: &Uri, io: &mut IoStreams) -> Result<Response<Bytes>, Failure> {
    match retry::call(server, || Request::head(target), io).await {
        Err(failure) if failure.is_client_error() => {
            let now = target::with_query(target, &[("offset", "now")])?;
            let read = retry::call(server, || Request::get(&now), io).await;
            Err(read.err().unwrap_or(failure))
        }
        result => result,
    }
}

pub(super) async fn info(server: &Server, target: &Uri, io: &mut IoStreams) -> Result<(), Failure> {
    let response = head(server, target, io).await?;
    if server.json {
        return io.print(json_object([("url", &target.to_string())], response.headers()));
    }
    io.print(format_args!("{:<15} {target}", "stream"))?;
    for (name, label, _) in PROPERTIES {
        if let Some(value) = header(response.headers(), name) {
            io.print(format_args!("{label:<15} {value}"))?;
        }
    }
    Ok(())
}
