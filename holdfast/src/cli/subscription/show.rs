//! `holdfast subscription show`: the configuration of a subscription, and one page of its cursors.

use std::io::Write;

use bytes::Bytes;
use http::Request;
use serde::Deserialize;
use serde_json::Value;

use crate::cli::{
    IoStreams,
    client::{Server, parse},
    failure::Failure,
    retry,
    table::{printable, table},
    target,
};

/// A subscription as the protocol represents it.
#[derive(Deserialize)]
pub(super) struct Subscription {
    id: String,
    #[serde(rename = "type")]
    kind: String,
    status: String,
    pattern: Option<String>,
    webhook: Option<Webhook>,
    pub(super) wake_stream: Option<String>,
    lease_ttl_ms: u64,
    pub(super) concurrency: Option<u32>,
    max_streams: Option<u32>,
    max_attempts: Option<u32>,
    start: Option<String>,
    fork_start: Option<String>,
    wake_on_close: Option<bool>,
    paused: Option<bool>,
    created_at: String,
    description: Option<String>,
    streams: Vec<Link>,
    #[serde(default)]
    has_more: bool,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Webhook {
    url: String,
}

#[derive(Deserialize)]
struct Link {
    path: String,
    link_type: String,
    acked_offset: String,
}

/// A page of the subscription, or of a route below it.
pub(super) async fn get(
    server: &Server,
    id: &str,
    route: &str,
    after: Option<&str>,
    io: &mut IoStreams,
) -> Result<Bytes, Failure> {
    let query = after.map(|after| ("after", after));
    let target = target::with_query(&target::subscription(&server.url, id, route)?, query.as_slice())?;
    Ok(retry::call(server, || Request::get(&target), io).await?.into_body())
}

pub(super) async fn fetch(server: &Server, id: &str, io: &mut IoStreams) -> Result<Subscription, Failure> {
    parse(&get(server, id, "", None, io).await?)
}

pub(super) async fn run(server: &Server, id: &str, after: Option<&str>, io: &mut IoStreams) -> Result<(), Failure> {
    let body = get(server, id, "", after, io).await?;
    if server.json {
        return io.print(parse::<Value>(&body)?);
    }
    let subscription: Subscription = parse(&body)?;
    let properties = [
        ("subscription", Some(subscription.id)),
        ("type", Some(subscription.kind)),
        ("status", Some(subscription.status)),
        ("paused", subscription.paused.map(|flag| flag.to_string())),
        ("pattern", subscription.pattern),
        ("webhook", subscription.webhook.map(|webhook| webhook.url)),
        ("wake stream", subscription.wake_stream),
        ("lease", Some(format!("{}s", subscription.lease_ttl_ms as f64 / 1000.0))),
        ("concurrency", subscription.concurrency.map(|limit| limit.to_string())),
        ("max streams", subscription.max_streams.map(|limit| limit.to_string())),
        ("max attempts", subscription.max_attempts.map(|limit| limit.to_string())),
        ("start", subscription.start),
        ("fork start", subscription.fork_start),
        ("wake on close", subscription.wake_on_close.map(|flag| flag.to_string())),
        ("created", Some(subscription.created_at)),
        ("description", subscription.description),
    ];
    print_properties(properties, io)?;
    if !subscription.streams.is_empty() {
        let mut rows = vec![["STREAM", "LINK", "ACKNOWLEDGED"].map(str::to_owned).to_vec()];
        let links = subscription.streams.into_iter();
        rows.extend(links.map(|link| vec![printable(&link.path), link.link_type, link.acked_offset]));
        io.print(format_args!("\n{}", table(rows).join("\n")))?;
    }
    print_next_page(subscription.next_cursor.filter(|_| subscription.has_more), io)
}

/// Prints the properties that have a value.
pub(super) fn print_properties<const N: usize>(
    properties: [(&str, Option<String>); N],
    io: &mut IoStreams,
) -> Result<(), Failure> {
    for (label, value) in properties {
        if let Some(value) = value {
            io.print(format_args!("{label:<15} {}", printable(&value)))?;
        }
    }
    Ok(())
}

pub(super) fn print_next_page(cursor: Option<String>, io: &mut IoStreams) -> Result<(), Failure> {
    let Some(cursor) = cursor else { return Ok(()) };
    io.stdout.flush().map_err(Failure::local)?;
    writeln!(io.stderr, "more streams follow: repeat with --after {cursor:?}").map_err(Failure::local)
}
