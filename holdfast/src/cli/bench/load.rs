//! The workloads: clients that append, follow or read for a fixed duration.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::TryStreamExt;
use http::Request;
use net::rt::{self, Instant};

use super::{
    Options, Streams,
    generator::{Measurements, closed_loop, paced, run_clients},
    report::Report,
};
use crate::cli::{
    client::{events, next_chunk},
    failure::Failure,
    target,
};

/// Bytes of the stream that is read, and of the appends that fill it.
const READ_BYTES: usize = 16 << 20;
const FILL_BYTES: usize = 1 << 20;

/// Runs clients concurrently, and reports their measurements.
async fn run<F>(what: &'static str, clients: u16, client: impl Fn(usize) -> F) -> Result<Report, Failure>
where
    F: Future<Output = Measurements<Failure>> + Send + 'static,
{
    let measured = run_clients(clients.into(), client).await;
    Report::new(
        what,
        measured.map_err(|error| Failure::refused("client", error.to_string()))?,
    )
}

/// A line of text of `size` bytes that begins with a number.
fn line(number: u128, size: u32) -> Bytes {
    let mut text = format!("{number} ");
    text.extend(std::iter::repeat_n('x', (size as usize).saturating_sub(text.len() + 1)));
    text.push('\n');
    text.into()
}

async fn append_to(streams: &Streams, number: usize, body: Bytes) -> Result<u64, Failure> {
    let bytes = body.len() as u64;
    let request = Request::post(streams.target(number)?).header("content-type", "text/plain");
    streams.server.call(request, body).await.map(|_| bytes)
}

pub(super) async fn append(streams: &Arc<Streams>, options: &Options, clients: u16) -> Result<Report, Failure> {
    let (body, ends) = (line(0, options.size), Instant::now() + options.lasts());
    run("appends", clients, |number| {
        let (streams, body) = (streams.clone(), body.clone());
        async move { closed_loop(|| (Instant::now() < ends).then(|| append_to(&streams, number, body.clone()))).await }
    })
    .await
}

pub(super) async fn tail(
    streams: &Arc<Streams>,
    options: &Options,
    clients: u16,
    rate: u16,
) -> Result<Report, Failure> {
    let (start, lasts) = (Instant::now(), options.lasts());
    let writer = {
        let (streams, size) = (streams.clone(), options.size);
        rt::spawn("writer", async move {
            let append = || append_to(&streams, 0, line(start.elapsed().as_micros(), size));
            paced(rate.into(), || (start.elapsed() < lasts).then(append)).await?;
            // Ends the readers.
            let closing = Request::post(streams.target(0)?).header("stream-closed", "true");
            streams.server.call(closing, "").await.map(drop)
        })
    };
    let report = run("arrivals", clients, |_| {
        let streams = streams.clone();
        async move {
            let mut measured = Measurements::new();
            if let Err(failure) = follow(&streams, start, &mut measured).await {
                measured.record_failure(failure);
            }
            measured
        }
    })
    .await;
    writer
        .await
        .map_err(|error| Failure::refused("client", error.to_string()))??;
    report
}

/// Follows the stream until it is closed.
async fn follow(streams: &Streams, start: Instant, measured: &mut Measurements<Failure>) -> Result<(), Failure> {
    let mut offset = "-1".to_owned();
    loop {
        let target = target::with_query(&streams.target(0)?, &[("offset", offset.as_str()), ("live", "sse")])?;
        let body = streams.server.open(Request::get(target), "").await?.into_body();
        let mut events = events(body);
        // Servers end such a response now and then.
        while let Some(event) = events.try_next().await? {
            if event.name == "control" {
                let control: serde_json::Value = serde_json::from_slice(&event.data).unwrap_or_default();
                if control["streamClosed"] == true {
                    return Ok(());
                }
                if let Some(next) = control["streamNextOffset"].as_str() {
                    next.clone_into(&mut offset);
                }
                continue;
            }
            for line in event.data.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let sent = line
                    .split(|byte| *byte == b' ')
                    .next()
                    .and_then(|number| str::from_utf8(number).ok()?.parse().ok());
                let sent = sent.map(Duration::from_micros);
                measured.record(
                    start.elapsed().saturating_sub(sent.unwrap_or_default()),
                    line.len() as u64 + 1,
                );
            }
        }
    }
}

pub(super) async fn read(streams: &Arc<Streams>, options: &Options, clients: u16) -> Result<Report, Failure> {
    let piece = line(0, u32::try_from(FILL_BYTES).unwrap_or(u32::MAX));
    for _ in 0..READ_BYTES / FILL_BYTES {
        append_to(streams, 0, piece.clone()).await?;
    }
    let ends = Instant::now() + options.lasts();
    run("reads of 16 MiB", clients, |_| {
        let streams = streams.clone();
        async move { closed_loop(|| (Instant::now() < ends).then(|| read_all(&streams))).await }
    })
    .await
}

/// Reads the stream to its end, in as many responses as the server takes.
async fn read_all(streams: &Streams) -> Result<u64, Failure> {
    let (mut offset, mut total) = ("-1".to_owned(), 0);
    while total < READ_BYTES as u64 {
        let target = target::with_query(&streams.target(0)?, &[("offset", offset.as_str())])?;
        let response = streams.server.open(Request::get(target), "").await?;
        offset = super::super::client::next_offset(response.headers())?;
        let mut body = response.into_body();
        let before = total;
        while let Some(chunk) = next_chunk(&mut body).await? {
            total += chunk.len() as u64;
        }
        if total == before {
            return Err(Failure::invalid_response(
                "the stream is shorter than the acknowledged appends",
            ));
        }
    }
    Ok(total)
}
