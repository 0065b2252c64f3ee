//! The cost of opening a long stream, of rewriting its events, and of following many streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use net::rt;
use net::serve::Client;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::answer::Reader;
use crate::cpu_timer::CpuTimer;
use crate::generator::paced;
use crate::load::{connection, send};
use crate::processes::{self, Usage};
use crate::{paired, report};

/// Messages per append of a long stream.
const BATCH: usize = 10;

/// Reads of each kind and stream.
const ROUNDS: usize = 500;

async fn send_json(client: &Client, request: http::request::Builder, body: String) {
    let request = request.header("content-type", "application/json");
    send(client, request, body.into()).await.expect("the write succeeds");
}

/// Creates a stream of `messages`, and returns the commit time of the one in the middle.
async fn fill(url: &str, messages: usize) -> String {
    let client = connection();
    send_json(&client, Request::put(url), String::new()).await;
    let batch = json!(vec![json!({ "user": "ann", "text": "x".repeat(60) }); BATCH]).to_string();
    let append_half = async || {
        let writers = (0..25).map(|_| async {
            let client = connection();
            for _ in 0..messages / BATCH / 50 {
                send_json(&client, Request::post(url), batch.clone()).await;
            }
        });
        futures_util::future::join_all(writers).await;
    };
    append_half().await;
    let request = Request::get(format!("{url}?tail=1&envelope=true")).body(Full::new(Bytes::new()));
    let last = client.call(request.expect("a request"), Duration::from_secs(10)).await;
    let last: serde_json::Value = serde_json::from_slice(last.expect("a response").body()).expect("JSON");
    append_half().await;
    last[0]["time"].as_str().expect("a commit time").to_owned()
}

/// Measures `tail=50` and `HEAD ?since` on streams of these lengths, in turns.
pub(crate) async fn long_streams(lengths: [usize; 3]) {
    let folder = tempfile::tempdir().expect("a folder");
    let server = processes::start(folder.path(), "data", 1, "").remove(0);
    let mut streams = Vec::new();
    for length in lengths {
        let url = format!("http://{}/v1/stream/long-{length}", server.authority);
        streams.push((fill(&url, length).await, url));
    }
    let client = connection();
    for name in ["tail", "since"] {
        let mut latencies = lengths.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for ((middle, url), latencies) in streams.iter().zip(&mut latencies) {
                let request = match name {
                    "tail" => Request::get(format!("{url}?tail=50")),
                    _ => Request::head(format!("{url}?since={middle}")),
                };
                let began = Instant::now();
                send(&client, request, Bytes::new()).await.expect("the read succeeds");
                latencies.push(began.elapsed().as_secs_f64() * 1e6);
            }
        }
        let medians = latencies.map(|mut latencies| *latencies.select_nth_unstable_by(ROUNDS / 2, f64::total_cmp).1);
        let ratio = medians[2] / medians[0];
        report(
            name,
            &format!("{lengths:?} messages: median {medians:.0?} µs; the longest takes {ratio:.2} times the shortest"),
            json!({ "messages": lengths, "median_us": medians, "ratio": ratio }),
        );
    }
}

/// The CPU time of a read of short State Protocol events with `http.state_offsets`, relative to without.
pub(crate) async fn state_offsets(appends: usize, batch: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let start = |on: bool| processes::start(folder.path(), &on.to_string(), 1, &format!("http.state_offsets = {on}"));
    let (with, without, client) = (start(true), start(false), connection());
    let event =
        json!({ "type": "delta", "key": "17", "value": { "text": " word" }, "headers": { "operation": "insert" } });
    for server in with.iter().chain(&without) {
        let url = format!("{}/v1/stream/events", server.url());
        send_json(&client, Request::put(&url), String::new()).await;
        for _ in 0..appends {
            send_json(&client, Request::post(&url), json!(vec![&event; batch]).to_string()).await;
        }
    }
    let ratio = paired::cost_ratio(9, &with, &without, async |servers| {
        let (mut reader, timer) = (Reader::connect(&servers[0].authority).await, CpuTimer::start(servers));
        for _ in 0..10 {
            reader.read("events").await;
        }
        timer.elapsed_us() as f64
    });
    paired::report_ratio("state-offsets", "CPU of a read, relative to one without", ratio.await);
}

/// Compares `clients` that follow `streams` on one connection each with as many that have one SSE connection per stream.
pub(crate) async fn follow(clients: usize, streams: usize) {
    let separate: Vec<_> = (0..streams)
        .map(|at| (format!("GET /v1/stream/rooms/{at}?offset=now&live=sse"), ""))
        .collect();
    let (sse_kib, sse_us) = deliver(&separate, clients, streams).await;
    let get = ("GET /v1/follow?prefix=rooms/&offset=now".to_owned(), "");
    let (kib, us) = deliver(&[get], clients, streams).await;
    let post = ("POST /v1/follow?offset=now".to_owned(), r#"{"prefix":"rooms/"}"#);
    let (post_kib, _) = deliver(&[post], clients, streams).await;
    report(
        "follow",
        &format!(
            "{streams} streams per client: {kib:.0} KiB and {us:.1} µs of CPU per delivered message on one connection, \
             {sse_kib:.0} KiB and {sse_us:.1} µs on {streams}; ratios {:.2} and {:.2}; \
             POST needs {:.2} times the memory of GET",
            kib / sse_kib,
            us / sse_us,
            post_kib / kib
        ),
        json!({ "kib": kib, "post_kib": post_kib, "sse_kib": sse_kib, "cpu_us": us, "sse_cpu_us": sse_us }),
    );
}

/// Each client sends all `requests`, and receives ten messages per stream. Returns the memory per client in KiB, and
/// the CPU time per delivered message in µs, which includes the appends.
async fn deliver(requests: &[(String, &str)], clients: usize, streams: usize) -> (f64, f64) {
    let folder = tempfile::tempdir().expect("a folder");
    let server = processes::start(folder.path(), "data", 1, "").remove(0);
    let client = connection();
    let url = |at: usize| format!("http://{}/v1/stream/rooms/{}", server.authority, at % streams);
    for at in 0..streams {
        send_json(&client, Request::put(url(at)), "0".to_owned()).await;
    }
    let before_kib = server.memory_kib().0;
    let received = Arc::new(AtomicUsize::new(0));
    let mut readers = Vec::new();
    for (line, body) in requests.iter().cycle().take(requests.len() * clients) {
        let mut socket = rt::TcpStream::connect(&server.authority).await.expect("a connection");
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n\r\n{body}",
            server.authority,
            body.len()
        );
        socket.write_all(request.as_bytes()).await.expect("a request");
        let mut buffer = vec![0; 8 << 10];
        let head = socket.read(&mut buffer).await.expect("a response");
        assert!(buffer[..head].starts_with(b"HTTP/1.1 200"), "{line} was rejected");
        let received = received.clone();
        readers.push(rt::spawn("reader", async move {
            while let Ok(read @ 1..) = socket.read(&mut buffer).await {
                let messages = buffer[..read].split(|byte| *byte == b'@').count() - 1;
                received.fetch_add(messages, Ordering::Relaxed);
            }
        }));
    }
    let (cpu_us, messages) = (server.cpu_us(), 10 * streams);
    let mut appends = (0..messages).map(|at| {
        let request = Request::post(url(at)).header("content-type", "application/json");
        send(&client, request, Bytes::from_static(br#"{"text":"@ann: hello"}"#))
    });
    paced(200, || appends.next()).await.expect("every append succeeds");
    let delivered = async {
        while received.load(Ordering::Relaxed) < messages * clients {
            rt::sleep(Duration::from_millis(20)).await;
        }
    };
    let all = rt::timeout(Duration::from_secs(10), delivered).await;
    all.expect("all messages are delivered");
    let kib = server.memory_kib().0.saturating_sub(before_kib) as f64 / clients as f64;
    (kib, (server.cpu_us() - cpu_us) as f64 / (messages * clients) as f64)
}
