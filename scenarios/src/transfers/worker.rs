//! A worker that knows which jobs it has done, while their streams are deleted and brought back.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sim::actor::Violation;

use super::client::Client;

const JSON: (&str, &str) = ("content-type", "application/json");

/// The path of the subscription of a round.
pub(super) fn subscription(round: u64) -> String {
    format!("/v1/stream/__ds/subscriptions/transfer-{round}")
}

pub(super) struct Worker<'a> {
    client: &'a Client,
    url: String,
    /// By stream: the offset up to which an acknowledgement was confirmed, and up to which one was sent. The next wake
    /// must begin between them.
    progress: BTreeMap<String, (u64, u64)>,
}

impl<'a> Worker<'a> {
    pub(super) async fn subscribe(client: &'a Client, round: u64) -> Self {
        let (url, progress) = (subscription(round), BTreeMap::new());
        let body = json!({
            "type": "pull-wake", "pattern": format!("originals/{round}/kept/*"), "wake_stream": "originals/wakes",
            "start": "earliest", "lease_ttl_ms": 2000, "concurrency": client.draw(1..3),
        });
        client.send("PUT /v1/stream/originals/wakes", &[JSON], "").await;
        client.send(&format!("PUT {url}"), &[JSON], &body.to_string()).await;
        Self { client, url, progress }
    }

    /// Processes one wake, if there is any.
    pub(super) async fn work(&mut self) -> Result<(), Violation> {
        let (client, url) = (self.client, &self.url);
        let claim = json!({ "worker": "w", "claim_id": client.draw(0..u64::MAX).to_string() }).to_string();
        let claimed = client.send(&format!("POST {url}/claim"), &[JSON], &claim).await;
        let wake: Value = serde_json::from_slice(claimed.body()).unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (mut acks, mut done) = (Vec::new(), Vec::new());
        for job in wake["streams"].as_array().into_iter().flatten() {
            let (path, token) = (text(&job["path"]), text(&job["incarnation"]));
            let [from, to] = ["acked_offset", "tail_offset"].map(|key| text(&job[key]).parse().unwrap_or(0));
            // A worker cannot read the jobs of a deleted incarnation, or trimmed ones.
            let state = client.state(&path).await;
            if let Some(state) = state.filter(|state| state.version.incarnation.to_string() == token) {
                let (earliest, (finished, sent)) =
                    (state.earliest_offset, self.progress.entry(path.clone()).or_default());
                if !(*finished..=earliest.max(*sent)).contains(&earliest.max(from)) {
                    let because = format!("a wake has {job}, but the jobs are done up to {finished}..={sent}");
                    return Err(Violation::new("transfer-job-continuity", because));
                }
                *sent = to.max(*sent);
                acks.push(json!({ "stream": path, "offset": format!("{to}~{token}") }));
                done.push((path, to));
            }
        }
        if claimed.status() == 200 {
            let body =
                json!({"wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": true});
            let (token, body) = (format!("Bearer {}", text(&wake["token"])), body.to_string());
            let headers = [JSON, ("authorization", &token)];
            if client.send(&format!("POST {url}/ack"), &headers, &body).await.status() == 200 {
                self.progress
                    .extend(done.into_iter().map(|(path, to)| (path, (to, to))));
            }
        }
        client.pause(0..300).await;
        Ok(())
    }

    /// Works until these streams have no jobs left.
    pub(super) async fn drain(&mut self, paths: &[String]) -> Result<(), Violation> {
        for path in paths {
            self.client.notices.replace(vec![format!("{path} has jobs left")]);
            while let Some(state) = self.client.state(path).await
                && state.tail_offset > self.progress.get(path).map_or(0, |it| it.1).max(state.earliest_offset)
            {
                self.work().await?;
            }
        }
        self.client.context.count(super::RESUMED);
        Ok(())
    }
}
