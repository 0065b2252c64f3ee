//! A worker that knows which jobs it has done, while their streams are deleted and brought back, or moved.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sim::actor::Violation;
use sim::cluster::Exemption;

use super::{FIDELITY, MOVED, client::Client, connection::Server, round::Round};

const JSON: (&str, &str) = ("content-type", "application/json");
const CONTINUITY: &str = "transfer-job-continuity";

/// The path of the subscription for the streams with a prefix.
pub(super) fn subscription(prefix: &str) -> String {
    format!("/v1/stream/__ds/subscriptions/{}", prefix.replace('/', "-"))
}

pub(super) struct Worker<'a> {
    client: &'a Client,
    url: String,
    /// By stream: the offset up to which an acknowledgement was confirmed, and up to which one was sent. The next wake
    /// must begin between them.
    pub(super) progress: BTreeMap<String, (u64, u64)>,
    /// That of its last wake.
    fence: String,
}

impl<'a> Worker<'a> {
    pub(super) async fn subscribe(round: &'a Round) -> Self {
        let (client, source) = (&*round.client, &round.source);
        let (url, progress, fence) = (subscription(source), BTreeMap::new(), String::new());
        let body = json!({
            "type": "pull-wake", "pattern": format!("{source}/kept/*"), "wake_stream": "originals/wakes",
            "start": "earliest", "fork_start": "earliest", "lease_ttl_ms": 2000, "concurrency": client.draw(1..3),
            "streams": Vec::from_iter(client.one_in(2).then(|| format!("{source}/kept/a"))),
        });
        let urls = [url.clone(), subscription(&round.destination)];
        client.subscriptions.borrow_mut().extend(urls);
        client.send("PUT /v1/stream/originals/wakes", &[JSON], "").await;
        client.send(&format!("PUT {url}"), &[JSON], &body.to_string()).await;
        Self {
            client,
            url,
            progress,
            fence,
        }
    }

    /// Changes a setting, so that a mirror has to replace its copy of the subscription.
    pub(super) async fn reconfigure(&self, description: &str) {
        let body = json!({ "description": description }).to_string();
        self.client.send(&format!("PATCH {}", self.url), &[JSON], &body).await;
    }

    /// Continues with the copy of its subscription, which must have arrived paused. `None` if that may still change.
    pub(super) async fn moved(mut self, round: &Round) -> Result<Option<Self>, Violation> {
        let (client, url) = (self.client, subscription(&round.destination));
        let is_late = client.in_doubt.borrow().iter().any(|path| path.starts_with(&url));
        if client.cluster.exempt_if(is_late, Exemption::TransferBeforeLateCreation) {
            return Ok(None);
        }
        let settings = async |url: &str| {
            let body = client.send(&format!("GET {url}"), &[], "").await.into_body();
            let text = String::from_utf8_lossy(&body).replace(&round.destination, &round.source);
            let mut fields: Value = serde_json::from_str(&text).unwrap_or_default();
            fields["streams"] = text.matches("explicit").count().into();
            (fields["created_at"], fields["status"]) = Default::default();
            // A server with only the protocol cannot always be given the same start.
            fields["start"] = json!((round.to == Server::Current).then_some(&fields["start"]));
            fields
        };
        let (mut expected, copy) = (settings(&self.url).await, settings(&url).await);
        expected["paused"] = true.into();
        if expected != copy {
            return Err(Violation::new(FIDELITY, format!("{expected} became {copy}")));
        }
        // From now on the settings differ, but a mirror must not replace an active subscription.
        self.reconfigure("retired").await;
        client.send(&format!("POST {url}/resume"), &[JSON], "{}").await;
        let rename = |(path, done): (String, _)| (path.replace(&round.source, &round.destination), done);
        (self.url, self.progress) = (url, self.progress.into_iter().map(rename).collect());
        if [round.from, round.to] != [Server::Current; 2] {
            self.fence.clear();
        }
        client.context.count(MOVED);
        Ok(Some(self))
    }

    /// Processes one wake, if there is any.
    pub(super) async fn work(&mut self) -> Result<(), Violation> {
        self.work_during(async {}).await
    }

    /// The same, with an event between the jobs and their acknowledgement.
    pub(super) async fn work_during(&mut self, event: impl Future<Output = ()>) -> Result<(), Violation> {
        let (client, url) = (self.client, &self.url);
        let claim = json!({ "worker": "w", "claim_id": client.draw(0..u64::MAX).to_string() }).to_string();
        let claimed = client.send(&format!("POST {url}/claim"), &[JSON], &claim).await;
        let wake: Value = serde_json::from_slice(claimed.body()).unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (mut acks, mut done) = (Vec::new(), Vec::new());
        for job in wake["streams"].as_array().into_iter().flatten() {
            let path = text(&job["path"]);
            let [(from, _), (to, token)] = ["acked_offset", "tail_offset"].map(|key| {
                let offset = job[key].as_str().and_then(|offset| offset.split_once('~'));
                offset.map_or((0, ""), |(position, token)| (position.parse().unwrap_or(0), token))
            });
            // A worker cannot read the jobs of a deleted incarnation, or trimmed ones.
            let state = client.state(&path).await;
            if let Some(state) = state.filter(|state| state.version.incarnation.to_string() == token) {
                let (earliest, (finished, sent)) =
                    (state.earliest_offset, self.progress.entry(path.clone()).or_default());
                if !(*finished..=earliest.max(*sent)).contains(&earliest.max(from)) {
                    let because = format!("a wake has {job}, but the jobs are done up to {finished}..={sent}");
                    return Err(Violation::new(CONTINUITY, because));
                }
                *sent = to.max(*sent);
                acks.push(json!({ "stream": path, "offset": format!("{to}~{token}") }));
                done.push((path, to));
            }
        }
        event.await;
        if claimed.status() == 200 {
            let last = std::mem::replace(&mut self.fence, text(&wake["fence"]));
            if last >= self.fence {
                return Err(Violation::new(CONTINUITY, format!("{wake} follows the fence {last}")));
            }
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
