//! The streams of the demo that never end. Their appends show whether the cluster accepts writes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use net::rt;
use serde_json::json;

use super::client::Client;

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

/// Appends for ever.
pub(super) async fn write(mut client: Client, rounds: Rounds) {
    for round in 0..u64::MAX {
        for (stream, content_type, message) in EXAMPLES {
            let headers = [("content-type", content_type), ("stream-create", "true")];
            client.append(stream, round, &headers, &message(round)).await;
        }
        rounds.0.fetch_add(1, Ordering::Relaxed);
        rt::sleep(ROUND_PAUSE).await;
    }
}
