//! `holdfast stream append`: appends standard input through an idempotent producer, and reports the result.

use std::{cell::Cell, io::Write, pin::pin, time::Duration};

use futures_util::StreamExt;
use http::{Request, Uri};
use net::{
    clock::{Clock, SystemClock},
    rt,
};
use serde_json::json;

use super::{
    AppendArgs, IoStreams,
    client::{Server, header, is_json},
    failure::Failure,
    input::{Format, Split, chunks},
    manage, media_type,
    producer::Producer,
    progress::Progress,
    rejection,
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
        Some(name) => given_content_type(server, &target, media_type(name)).await?,
        None => content_type(server, &target, io).await?,
    };
    let is_named = args.producer.is_some();
    let producer = Producer {
        server,
        target: &target,
        resumes: args.epoch.is_some(),
        id: args
            .producer
            .unwrap_or_else(|| format!("holdfast-{:016x}", rt::random_u64())),
        epoch: Cell::new(args.epoch.unwrap_or_else(|| if is_named { new_epoch() } else { 0 })),
        content_type: &content_type,
        split,
        in_flight_max: args
            .in_flight
            .unwrap_or(if args.lines { LINES_IN_FLIGHT } else { 1 })
            .into(),
    };
    let format = Format {
        split,
        is_utf8: split == Split::Json || split == Split::Text && !has_wide_charset(&content_type),
        lines: args.lines,
        joined: args.joined,
        split_arrays: args.split_arrays,
    };
    let input = std::mem::replace(&mut io.stdin, Box::new(std::io::empty()));
    let mut input = pin!(chunks(input, format).peekable());
    // With -t nothing has been sent yet, and a wrong URL must not go unnoticed while the input is slow.
    if args.content_type.is_some() && rt::timeout(SLOW_INPUT, input.as_mut().peek()).await.is_err() {
        match server.call(Request::head(&target), "").await {
            Err(failure) if failure.status().is_none() => return Err(failure),
            _ => {}
        }
    }
    let mut progress = Progress::new(server.json);
    let result = producer.append_all(input, &mut progress, io).await;
    progress.clear(io);
    result.map_err(|failure| match explain(failure, &progress) {
        failure if is_named && (progress.appends() > 0 || failure.is_unknown()) => failure.with_hint(&format!(
            "to resume, repeat the run with --epoch {}",
            producer.epoch.get()
        )),
        failure => failure,
    })?;
    if progress.appends() == 0 && !args.lines {
        return Err(Failure::misused("standard input is empty: nothing to append"));
    }
    report(&producer, progress, io)
}

/// An epoch that no earlier run has used. The one after the stream's current epoch would not do: a duplicate in that
/// epoch could be this run's own retry, or the append of another run that began at the same time.
fn new_epoch() -> u64 {
    SystemClock.now_ms() * 1000 + rt::random_u64() % 1000
}

/// Adds the position in the input, and what was done before.
fn explain(failure: Failure, progress: &Progress) -> Failure {
    let failure = match &progress.failed {
        Some(chunk) => rejection::explain(failure, chunk),
        None => failure,
    };
    let Progress { stored, skipped, .. } = progress;
    let done = [
        (skipped.appends > 0).then(|| format!("skipped {} as already stored", skipped.describe())),
        (stored.appends > 0).then(|| format!("stored {}", stored.describe())),
    ];
    match done.into_iter().flatten().collect::<Vec<_>>() {
        done if done.is_empty() => failure,
        done => failure.after(&done.join(" and ")),
    }
}

fn report(producer: &Producer<'_>, progress: Progress, io: &mut IoStreams) -> Result<(), Failure> {
    let Producer { server, target, id, .. } = producer;
    let epoch = producer.epoch.get();
    let Progress {
        stored, skipped, last, ..
    } = &progress;
    let about_skipped = (skipped.appends > 0).then(|| {
        format!(
            "skipped the first {} as already stored by producer {id} in epoch {epoch}. Only sequence numbers are compared: if this \
             data is new, append it with a higher --epoch",
            skipped.describe()
        )
    });
    if server.json {
        let warnings: Vec<_> = progress.warning.iter().chain(&about_skipped).collect();
        let mut result = json!({
            "ended": "appended", "url": target.to_string(), "appends": progress.appends(), "bytes": progress.bytes(),
            "next_offset": header(last, "stream-next-offset"), "producer": id, "epoch": epoch,
            "stored_appends": stored.appends, "stored_bytes": stored.bytes, "skipped_appends": skipped.appends,
        });
        if stored.appends == 0 {
            result["changed"] = false.into();
        }
        if !warnings.is_empty() {
            result["warnings"] = json!(warnings);
        }
        return io.print(result);
    }
    if let Some(warning) = &about_skipped {
        io.warn(warning);
    }
    let summary = match stored.appends {
        0 if skipped.appends == 0 => format!("appended nothing to {target}: standard input has no lines with content"),
        0 => format!("appended nothing to {target}{}", manage::tail_suffix(last)),
        _ => format!(
            "appended {} to {target}{}",
            stored.describe(),
            manage::tail_suffix(last)
        ),
    };
    writeln!(io.stderr, "{summary}").map_err(Failure::local)
}

/// Whether a content type declares UTF-16 or UTF-32.
fn has_wide_charset(content_type: &str) -> bool {
    let content_type = content_type.to_ascii_lowercase();
    content_type.contains("utf-16") || content_type.contains("utf-32")
}

/// The content type of `-t`, and how the input is split. Only the stream knows whether a `+json` type holds JSON messages.
async fn given_content_type(server: &Server, target: &Uri, given: &str) -> Result<(String, Split), Failure> {
    if node::stream::has_json_suffix(given)
        && manage::peek(server, Request::head(target))
            .await?
            .is_ok_and(|head| is_json(head.headers()))
    {
        return Ok((given.to_owned(), Split::Json));
    }
    Ok(with_split(given))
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
