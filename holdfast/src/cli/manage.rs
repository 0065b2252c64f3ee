//! Requests that create, close, delete, inspect and list streams and buckets.

use std::io::Write;

use bytes::Bytes;
use clap::Args;
use http::{HeaderMap, Method, Request, Response, Uri, request::Builder};
use serde_json::{Map, Value, json};

use super::{
    IoStreams,
    client::{Server, header},
    failure::Failure,
    retry, target,
};

/// The properties of a stream: header, label, key in JSON.
const PROPERTIES: [(&str, &str, &str); 14] = [
    ("content-type", "content type", "content_type"),
    ("stream-mode", "mode", "mode"),
    ("stream-next-offset", "tail", "next_offset"),
    ("stream-closed", "closed", "closed"),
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

/// Names per page of a list.
pub(super) const PAGE_MAX: usize = 1000;

/// Sends a request without a body, and reports what it did: `done`, or `exists` for a PUT that changed nothing.
pub(super) async fn change(
    server: &Server,
    request: impl Fn() -> Builder,
    done: &str,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let target = request().uri_ref().map(Uri::to_string).unwrap_or_default();
    let is_put = request().method_ref() == Some(&Method::PUT);
    let response = retry::call(server, request, io).await?;
    let done = if is_put && response.status().as_u16() != 201 {
        "exists"
    } else {
        done
    };
    report(server, done, response.headers(), &target, io)
}

/// Reports what was done: a line on standard error, or JSON on standard output.
pub(super) fn report(
    server: &Server,
    done: &str,
    headers: &HeaderMap,
    target: &str,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    if server.json {
        return io.print(json_object([("ended", done), ("url", target)], headers));
    }
    let tail = header(headers, "stream-next-offset").map_or(String::new(), |offset| format!(", tail at {offset}"));
    writeln!(io.stderr, "{done} {target}{tail}").map_err(Failure::local)
}

/// `first`, then the properties in the headers.
fn json_object<const N: usize>(first: [(&str, &str); N], headers: &HeaderMap) -> Value {
    let properties = PROPERTIES.iter().filter_map(|(name, _, key)| {
        let value = header(headers, name)?;
        let value = match *key {
            "closed" => json!(value == "true"),
            "ttl_seconds" | "retention_seconds" | "retention_bytes" | "producer_epoch" | "producer_seq" => {
                value.parse::<u64>().map_or_else(|_| json!(value), Value::from)
            }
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

/// Which names a list has.
#[derive(Args, Debug)]
pub(super) struct Listing {
    /// List only names that begin with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// List at most this many names.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Lists the streams of `BUCKET` or `BUCKET/PREFIX`, the form in which permissions name them.
pub(super) async fn list_streams(
    server: &Server,
    path: &str,
    mut listing: Listing,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let path = path.trim_start_matches('/');
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    if !prefix.is_empty() {
        listing.prefix = Some(format!("{prefix}{}", listing.prefix.unwrap_or_default()));
    }
    let target = target::bucket(&server.url, bucket, "/streams")?;
    let listed = list(server, &target, "streams", &listing, io).await;
    listed.map_err(|failure| match failure.status() {
        Some(403) => failure.with_hint("a token that is limited to a prefix can list only with that --prefix"),
        Some(404) if failure.has_code() => {
            failure.with_message(format!("bucket {bucket} not found: see `holdfast bucket list`"))
        }
        _ => failure.of_buckets(),
    })
}

/// Prints the array `key` of all pages at `target`: names, or with `--json` objects.
pub(super) async fn list(
    server: &Server,
    target: &Uri,
    key: &str,
    listing: &Listing,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let invalid = || Failure::invalid_response("the response is not a list: the server may not support buckets");
    let mut left = listing.limit.unwrap_or(usize::MAX);
    let mut after = None::<String>;
    while left > 0 {
        let page_len = left.min(PAGE_MAX).to_string();
        let mut query = vec![("limit", page_len.as_str())];
        query.extend(listing.prefix.as_deref().map(|prefix| ("prefix", prefix)));
        query.extend(after.as_deref().map(|after| ("after", after)));
        let target = target::with_query(target, &query)?;
        let response = retry::call(server, || Request::get(&target), io).await?;
        let page: Value = serde_json::from_slice(response.body()).map_err(|_| invalid())?;
        let entries = page[key].as_array().ok_or_else(invalid)?;
        for entry in entries.iter().take(left) {
            let keys = ["stream_id", "name", "stream", "id", "bucket_id"];
            let name = keys.iter().find_map(|key| entry[key].as_str());
            match name.or(entry.as_str()) {
                Some(name) if !server.json => io.print(name)?,
                _ => io.print(entry)?,
            }
        }
        left = left.saturating_sub(entries.len());
        match page.get("next_cursor").and_then(Value::as_str) {
            // A server that repeats its cursor would cause an endless loop.
            Some(next) if page["has_more"] != false && after.as_deref() != Some(next) && !entries.is_empty() => {
                after = Some(next.to_owned())
            }
            _ => break,
        }
    }
    Ok(())
}
