//! Cost per stream of creation, trimming, deletion and expiry, at two numbers of streams. It must not grow with their number.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Request, Response};
use http_body_util::Full;
use net::serve::{Client, ClientOptions};
use serde_json::json;

use crate::processes::Server;
use crate::{report, start_one};

const PHASES: [&str; 4] = ["creation", "trimming", "deletion", "expiry"];

/// The highest ratio of the cost per stream that passes.
const RATIO_MAX: f64 = 1.5;

const CONNECTIONS: usize = 32;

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
    let server = &start_one(folder.path()).await;
    let began = Instant::now();
    let retention = Some(("stream-retention-bytes", BODY as u64));
    let creation = cpu_us(server, each(server, streams, Method::PUT, retention)).await;
    // Longer than the second creation takes, so that the first stream expires after it.
    let ttl_s = 2 * began.elapsed().as_secs() + 5;

    let trimming = cpu_us(server, each(server, streams, Method::POST, None)).await;
    let first_byte = format!("bench/0?offset={:020}", 0);
    let read = send(&Client::default(), server, Method::GET, &first_byte, None).await;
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

/// Sends one request for each stream.
async fn each(server: &Server, streams: usize, method: Method, header: Option<(&str, u64)>) {
    let next = AtomicUsize::new(0);
    let connection = async |_| {
        let client = Client::new(ClientOptions {
            idle_max: 1,
            ..ClientOptions::default()
        });
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= streams {
                return;
            }
            call(&client, server, method.clone(), &format!("bench/{number}"), header).await;
        }
    };
    join_all((0..CONNECTIONS).map(connection)).await;
}

async fn until_bucket_is_empty(server: &Server) {
    let client = Client::default();
    loop {
        let response = call(&client, server, Method::GET, "bench", None).await;
        let bucket: serde_json::Value = serde_json::from_slice(response.body()).expect("JSON");
        if bucket["streams"].as_u64().expect("a count") == 0 {
            return;
        }
        net::rt::sleep(Duration::from_millis(500)).await;
    }
}

/// Sends a request that must succeed.
async fn call(
    client: &Client,
    server: &Server,
    method: Method,
    path: &str,
    header: Option<(&str, u64)>,
) -> Response<Bytes> {
    let response = send(client, server, method, path, header).await;
    assert!(response.status().is_success(), "{path}: {}", response.status());
    response
}

/// Sends a request. `PUT` and `POST` have a body.
async fn send(
    client: &Client,
    server: &Server,
    method: Method,
    path: &str,
    header: Option<(&str, u64)>,
) -> Response<Bytes> {
    let len = if matches!(method, Method::PUT | Method::POST) {
        BODY
    } else {
        0
    };
    let route = if path.contains('/') { "v1/stream/" } else { "" };
    let mut request = Request::builder()
        .method(method)
        .uri(format!("http://{}/{route}{path}", server.authority))
        .header("content-type", "application/octet-stream");
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let request = request.body(Full::new(vec![b'x'; len].into())).expect("a request");
    client.call(request, Duration::from_secs(60)).await.expect("a response")
}
