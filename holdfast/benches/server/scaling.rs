//! Cost per stream of creation, trimming, deletion and expiry, at two numbers of streams. It must not grow with their number.

use std::time::{Duration, Instant};

use harness::Server;
use http::{Method, Request};
use serde_json::json;

use crate::load::{Load, get, get_json};
use crate::processes::Usage;
use crate::{report, start_one};

const PHASES: [&str; 4] = ["creation", "trimming", "deletion", "expiry"];

/// The highest ratio of the cost per stream that passes.
const RATIO_MAX: f64 = 1.5;

/// Bytes of a body, and of the retention of each stream: so each append trims the one before.
const BODY: usize = 64;

/// The server counts as idle below so much CPU time a second, in µs.
const IDLE_US: u64 = 50_000;

/// The longest wait for that.
const SETTLE_MAX: Duration = Duration::from_secs(300);

/// Measures all phases with `few` and with `many` streams.
///
/// # Panics
/// If the cost per stream of a phase grows by more than [`RATIO_MAX`].
pub(crate) async fn scaling(few: usize, many: usize) {
    let costs = costs(few).await.into_iter().zip(costs(many).await);
    let mut exceeding = Vec::new();
    for (phase, (few_us, many_us)) in PHASES.into_iter().zip(costs) {
        let ratio = many_us / few_us;
        report(
            "scaling",
            &format!(
                "{phase}: {few_us:.0} µs CPU a stream of {few}, {many_us:.0} µs of {many} · ratio {ratio:.2}, at most {RATIO_MAX}"
            ),
            json!({ "phase": phase, "streams": [few, many], "cpu_us_per_stream": [few_us, many_us], "ratio": ratio }),
        );
        exceeding.extend((ratio > RATIO_MAX).then_some(phase));
    }
    assert!(exceeding.is_empty(), "the cost per stream grows in {exceeding:?}");
}

/// The CPU time per stream of each phase on a new node, in µs, including the work that it leaves to the background.
async fn costs(streams: usize) -> [f64; 4] {
    let folder = tempfile::tempdir().expect("a folder");
    let server = &start_one(folder.path());
    let began = Instant::now();
    let retention = Some(("stream-retention-bytes", BODY as u64));
    let creation = cpu_us(server, each(server, streams, Method::PUT, retention)).await;
    // Longer than the second creation takes, so that the first stream expires after it.
    let ttl_s = 2 * began.elapsed().as_secs() + 5;

    let trimming = cpu_us(server, each(server, streams, Method::POST, None)).await;
    let first_byte = format!("/v1/stream/bench/0?offset={:020}", 0);
    let read = get(server, &first_byte).await.expect("a response");
    assert_eq!(read.status(), 410, "the append has trimmed the stream");

    let deletion = cpu_us(server, each(server, streams, Method::DELETE, None)).await;

    let first_expires = Instant::now() + Duration::from_secs(ttl_s);
    each(server, streams, Method::PUT, Some(("stream-ttl", ttl_s))).await;
    let left = first_expires.checked_duration_since(Instant::now());
    net::rt::sleep(left.expect("no stream has expired yet")).await;
    let expiry = cpu_us(server, until_bucket_is_empty(server)).await;
    [creation, trimming, deletion, expiry].map(|cpu_us| cpu_us as f64 / streams as f64)
}

/// The server's CPU time from now until it is idle after a phase.
async fn cpu_us(server: &Server, phase: impl Future<Output = ()>) -> u64 {
    let before = server.cpu_us();
    phase.await;
    let ended = Instant::now();
    loop {
        let earlier = server.cpu_us();
        net::rt::sleep(Duration::from_secs(1)).await;
        if server.cpu_us() - earlier < IDLE_US {
            return server.cpu_us() - before;
        }
        assert!(ended.elapsed() < SETTLE_MAX, "the server doesn't become idle");
    }
}

/// Sends one request for each stream. `PUT` and `POST` have a body.
async fn each(server: &Server, streams: usize, method: Method, header: Option<(&'static str, u64)>) {
    let body = if method == Method::DELETE { 0 } else { BODY };
    let request = move |authority: &str, number| {
        let request = Request::builder()
            .method(&method)
            .uri(format!("http://{authority}/v1/stream/bench/{number}"));
        match header {
            Some((name, value)) => request.header(name, value),
            None => request,
        }
    };
    let load = Load {
        body,
        ..Load::default()
    };
    load.each(std::slice::from_ref(&server.authority), streams, request)
        .await;
}

async fn until_bucket_is_empty(server: &Server) {
    loop {
        let bucket = get_json(server, "/bench").await;
        if bucket["streams"].as_u64().expect("a count") == 0 {
            return;
        }
        net::rt::sleep(Duration::from_millis(500)).await;
    }
}
