//! The example streams of the demo, and the client that appends to them.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use net::{rt, serve::Client};
use serde_json::json;

/// Each stream with its content type, and its message in a round.
type Example = (&'static str, &'static str, fn(u64) -> String);

const EXAMPLES: [Example; 3] = [
    ("chat/lobby", "application/json", |round| {
        let user = if round % 2 == 0 { "ada" } else { "grace" };
        json!({ "user": user, "text": format!("message {round}") }).to_string()
    }),
    ("jobs/build", "text/plain", |round| format!("step {round} done\n")),
    ("sensors/temperature", "application/json", |round| {
        json!({ "celsius": 18 + round % 7 }).to_string()
    }),
];

const ROUND_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of rounds that are acknowledged. A round is one append to every stream.
#[derive(Clone, Default)]
pub(super) struct Rounds(Arc<AtomicU64>);

impl Rounds {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn appends(&self) -> u64 {
        self.get() * EXAMPLES.len() as u64
    }
}

/// Appends for ever, exactly once, and uses the next node whenever one fails.
pub(super) async fn write(nodes: Vec<SocketAddr>, rounds: Rounds) {
    let client: Client = Client::default();
    let mut node = 0;
    for round in 0.. {
        for (stream, content_type, message) in EXAMPLES {
            loop {
                let request = Request::post(format!("http://{}/v1/stream/{stream}", nodes[node]))
                    .header("content-type", content_type)
                    .header("stream-create", "true")
                    .header("producer-id", "demo")
                    .header("producer-epoch", 0)
                    .header("producer-seq", round)
                    .body(Full::new(Bytes::from(message(round))));
                let Ok(request) = request else { return };
                match client.call(request, REQUEST_TIMEOUT).await {
                    Ok(response) if response.status().is_success() => break,
                    // The user has closed or recreated the stream.
                    Ok(response) if response.status().is_client_error() => break,
                    Ok(_) | Err(_) => node = (node + 1) % nodes.len(),
                }
                rt::sleep(RETRY_PAUSE).await;
            }
        }
        rounds.0.fetch_add(1, Ordering::Relaxed);
        rt::sleep(ROUND_PAUSE).await;
    }
}
