//! The demo's subscription, and its worker, which writes a summary of each response that has ended.

use std::time::Duration;

use http::Method;
use net::rt;
use serde_json::{Value, json};

use super::client::{Client, JSON, TTL};

const SUBSCRIPTION: &str = "__ds/subscriptions/summarizer";
const WAKE_STREAM: &str = "wake/summarizer";

/// The time before a claim, and the time that a job seems to take: the console then shows pending data and leases.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(mut client: Client) {
    client
        .send(Method::PUT, WAKE_STREAM, &[JSON, ("stream-retention-age", "600")], "")
        .await;
    let subscription = json!({
        "type": "pull-wake", "pattern": "responses/*", "wake_stream": WAKE_STREAM, "wake_on_close": true,
        "start": "earliest", "lease_ttl_ms": 10_000, "description": "Writes a summary of each response that has ended",
    });
    client
        .send(Method::PUT, SUBSCRIPTION, &[JSON], &subscription.to_string())
        .await;
    loop {
        rt::sleep(PAUSE).await;
        work(&mut client).await;
    }
}

/// Claims a wake, and ends it. `None` if nothing is pending, or if the lease was lost and the wake will be repeated.
async fn work(client: &mut Client) -> Option<()> {
    let claim = json!({ "worker": "demo-worker" }).to_string();
    let claimed = client
        .send(Method::POST, &format!("{SUBSCRIPTION}/claim"), &[JSON], &claim)
        .await?;
    let wake: Value = serde_json::from_slice(claimed.body()).ok()?;
    rt::sleep(PAUSE).await;
    let mut acks = Vec::new();
    for link in wake["streams"].as_array()? {
        if link["closed"] == true {
            summarize(client, link["path"].as_str()?).await;
        }
        acks.push(json!({ "stream": link["path"], "offset": link["tail_offset"] }));
    }
    let token = format!("Bearer {}", wake["token"].as_str()?);
    let done = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": true });
    let headers = [JSON, ("authorization", token.as_str())];
    client
        .send(
            Method::POST,
            &format!("{SUBSCRIPTION}/ack"),
            &headers,
            &done.to_string(),
        )
        .await
        .map(drop)
}

/// `None` if the response no longer exists.
async fn summarize(client: &mut Client, stream: &str) -> Option<()> {
    let response = client
        .send(Method::GET, &format!("{stream}?offset=-1"), &[], "")
        .await?;
    let reason = response.headers().get("stream-close-reason");
    let ended = reason.and_then(|reason| reason.to_str().ok()).unwrap_or("complete");
    let words = String::from_utf8_lossy(response.body()).split_whitespace().count();
    let summary = json!({ "response": stream, "ended": ended, "words": words }).to_string();
    // One request creates the result with its content, so a repeated wake cannot store it twice.
    let result = stream.replacen("responses/", "summaries/", 1);
    client
        .send(Method::PUT, &result, &[JSON, TTL, ("stream-closed", "true")], &summary)
        .await
        .map(drop)
}
