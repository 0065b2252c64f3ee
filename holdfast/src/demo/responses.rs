//! Responses as a language model streams them: one stream each, written word by word, and closed with a reason.

use std::time::Duration;

use http::Method;
use net::rt;

use super::client::{Client, TEXT, TTL};

const TEXTS: [&str; 3] = [
    "Each response has its own stream, so a reader that reloads the page continues at its last offset.",
    "Every word is on the disks of a majority of the nodes before it is acknowledged. Kill one node of three, and this \
     response continues through another, without a gap and without a duplicate.",
    "When a response ends, its stream is closed with a reason. Readers can therefore tell a complete response from one \
     that failed, and a subscription wakes the worker that summarizes it.",
];

const FAILING_TEXT: &str = "This response fails in the middle of a";

/// The second response fails, so that one is visible soon, and then every fifth.
const FAILURE_PERIOD: usize = 5;

const WORD_PAUSE: Duration = Duration::from_millis(200);

/// Writes one response after the other.
pub(super) async fn write(mut client: Client) {
    for number in 1..usize::MAX {
        let (text, reason) = match number % FAILURE_PERIOD {
            2 => (FAILING_TEXT, "failed"),
            _ => (TEXTS[(number - 1) % TEXTS.len()], "complete"),
        };
        // Listings are sorted by name.
        let stream = format!("responses/{number:04}");
        client.send(Method::PUT, &stream, &[TEXT, TTL], "").await;
        for (seq, word) in (0..).zip(text.split_inclusive(' ')) {
            client.append(&stream, seq, &[TEXT], word).await;
            rt::sleep(WORD_PAUSE).await;
        }
        let close = [("stream-closed", "true"), ("stream-close-reason", reason)];
        client.send(Method::POST, &stream, &close, "").await;
    }
}
