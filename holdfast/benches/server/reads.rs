//! The cost of opening a long stream.

use std::time::Instant;

use bytes::Bytes;
use harness::Server;
use http::Request;
use serde_json::json;

use crate::load::{connection, get_json, send, send_json};
use crate::{median, report, start_one};

/// Messages per append of a long stream.
const BATCH: usize = 10;

/// Reads of each kind and stream.
const ROUNDS: usize = 500;

/// Creates a stream of `messages`, and returns the commit time of the one in the middle.
async fn fill(server: &Server, path: &str, messages: usize) -> String {
    let url = &(server.url() + path);
    let created = send_json(&connection(), Request::put(url), Bytes::new()).await;
    created.expect("the stream is created");
    let batch = json!(vec![json!({ "user": "ann", "text": "x".repeat(60) }); BATCH]).to_string();
    let append_half = async || {
        let writers = (0..25).map(|_| async {
            let client = connection();
            for _ in 0..messages / BATCH / 50 {
                let sent = send_json(&client, Request::post(url), batch.clone()).await;
                sent.expect("the append succeeds");
            }
        });
        futures_util::future::join_all(writers).await;
    };
    append_half().await;
    let last = get_json(server, &format!("{path}?tail=1&envelope=true")).await;
    append_half().await;
    last[0]["time"].as_str().expect("a commit time").to_owned()
}

/// Measures `tail=50` and `HEAD ?since` on streams of these lengths, in turns.
pub(crate) async fn long_streams(lengths: [usize; 3]) {
    let folder = tempfile::tempdir().expect("a folder");
    let server = start_one(folder.path());
    let mut streams = Vec::new();
    for length in lengths {
        let path = format!("/v1/stream/long-{length}");
        streams.push((fill(&server, &path, length).await, server.url() + &path));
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
        let medians = latencies.map(median);
        let ratio = medians[2] / medians[0];
        report(
            name,
            &format!("{lengths:?} messages: median {medians:.0?} µs; the longest takes {ratio:.2} times the shortest"),
            json!({ "messages": lengths, "median_us": medians, "ratio": ratio }),
        );
    }
}
