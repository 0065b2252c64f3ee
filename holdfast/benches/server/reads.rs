//! The cost of opening a long stream.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use net::serve::Client;
use serde_json::json;

use crate::load::{connection, send};
use crate::processes::{self};
use crate::report;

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
