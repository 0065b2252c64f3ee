//! `holdfast stream append`: appends standard input through an idempotent producer, and reports the result.

use std::{pin::pin, time::Duration};

use futures_util::StreamExt;
use http::{Request, Uri};
use net::rt;
use serde_json::json;

use super::{
    AppendArgs, IoStreams,
    client::{Server, header, is_json},
    failure::Failure,
    input::{Split, chunks},
    manage, media_type,
    producer::{Producer, Progress},
    retry::{self, Retry},
    target,
};

/// Concurrent appends of lines. Other input is sent one chunk at a time.
const LINES_IN_FLIGHT: u16 = 16;

/// How long the first input is awaited before the connection is checked.
const SLOW_INPUT: Duration = Duration::from_millis(500);

pub(super) async fn append(server: &Server, args: AppendArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let target = target::stream(&server.url, &args.stream)?;
    let (content_type, split) = match &args.content_type {
        Some(name) => with_split(media_type(name)),
        None => content_type(server, &target, io).await?,
    };
    let producer = Producer {
        server,
        target: &target,
        id: args
            .producer
            .unwrap_or_else(|| format!("holdfast-{:016x}", rt::random_u64())),
        epoch: args.epoch,
        content_type: &content_type,
        split,
        in_flight_max: args
            .in_flight
            .unwrap_or(if args.lines { LINES_IN_FLIGHT } else { 1 })
            .into(),
    };
    let input = std::mem::replace(&mut io.stdin, Box::new(std::io::empty()));
    let mut input = pin!(chunks(input, split, args.lines, args.keep_newlines).peekable());
    // With -t nothing has been sent yet, and a wrong URL must not go unnoticed while the input is slow.
    if args.content_type.is_some() && rt::timeout(SLOW_INPUT, input.as_mut().peek()).await.is_err() {
        match server.call(Request::head(&target), "").await {
            Err(failure) if failure.status().is_none() => return Err(failure),
            _ => {}
        }
    }
    let mut progress = Progress::default();
    let result = producer.append_all(input, &mut progress, io).await;
    progress.clear(io);
    let Progress {
        appends,
        bytes,
        chunks,
        last,
        ..
    } = progress;
    result.map_err(|failure| match appends {
        0 => failure,
        _ => failure.after(&format!("{appends} appends ({bytes} bytes) were stored")),
    })?;
    if appends == 0 && !args.lines {
        return Err(Failure::misused("standard input is empty: nothing to append"));
    }
    if server.json {
        return io.print(json!({
            "ended": "appended", "url": target.to_string(), "appends": appends, "bytes": bytes,
            "next_offset": header(&last, "stream-next-offset"), "producer": producer.id, "epoch": args.epoch,
        }));
    }
    let done = match args.lines {
        true if chunks == 1 => "appended 1 line to".to_owned(),
        true => format!("appended {chunks} lines to"),
        false if appends == 1 => format!("appended {bytes} bytes to"),
        false => format!("appended {bytes} bytes in {appends} chunks to"),
    };
    manage::report(server, &done, &last, &target.to_string(), io)
}

fn with_split(content_type: &str) -> (String, Split) {
    (content_type.to_owned(), Split::of(content_type))
}

/// The stream's content type and how its input is split, also for a token that may append but not read.
async fn content_type(server: &Server, target: &Uri, io: &mut IoStreams) -> Result<(String, Split), Failure> {
    match retry::call(server, || Request::head(target), io).await {
        Ok(head) => {
            let stored = header(head.headers(), "content-type");
            let (stored, split) = with_split(stored.unwrap_or("application/octet-stream"));
            return Ok((stored, if is_json(head.headers()) { Split::Json } else { split }));
        }
        // HEAD needs read permission, its errors have no body, and a lagging node may not know a new stream.
        Err(failure) if failure.is_client_error() => {}
        Err(failure) => return Err(failure),
    }
    // No stream has this type, so the append is rejected, with an error that names the right one.
    let probe = format!("application/x.probe-{:016x}", rt::random_u64());
    let advice = "cannot determine the stream's content type: specify it with -t";
    let mut retry = Retry::new(server);
    loop {
        let request = Request::post(target).header("content-type", &probe);
        let Err(failure) = server.call(request, "\n").await else {
            return Err(Failure::invalid_response(advice));
        };
        match (failure.code(), failure.field("expected").as_str()) {
            ("content_type_mismatch", Some(expected)) => return Ok(with_split(expected)),
            _ if failure.status() == Some(409) && failure.code() != "stream_closed" => {
                return Err(failure.with_hint(advice));
            }
            _ => retry.after(failure.without_effect(), io).await?,
        }
    }
}
