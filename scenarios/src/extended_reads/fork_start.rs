//! `fork-start` and `fence-monotonicity`: a worker of a subscription with `fork_start`, whose streams are forks.
//!
//! The name of a fork ends with the length of its inherited data, so that is known whatever became of its requests.

use std::collections::BTreeMap;

use rand::RngExt;
use serde_json::{Value, json};
use sim::actor::Violation;

use super::client::{Call, Client, Reply};
use super::records::parse_offset;
use super::violation::{CheckError, CheckResult, FENCES, FORK_START};

const SUBSCRIPTION: &str = "__ds/subscriptions/branches";
const WAKES: &str = "branches/wakes";

/// The first source, which has one append of this length.
const TRUNK: &str = "branches/trunk-9";

/// How many wakes may list only other forks before the one that was just written.
const WAKES_MAX: usize = 4;

/// What the client keeps between its turns.
#[derive(Default)]
pub(super) struct Brancher {
    /// Whether the subscription has `start: earliest`. Drawn once.
    has_existing_data: Option<bool>,
    last_fork: Option<String>,
    /// The highest offset that it has tried to acknowledge, by stream.
    acked: BTreeMap<String, u64>,
    fence: String,
}

fn length_in(name: &str) -> u64 {
    name.rsplit('-').next().and_then(parse_offset).unwrap_or_default()
}

fn to_subscription(method: &'static str, route: &str, body: &Value) -> Call {
    Call::to(FORK_START, method, &format!("{SUBSCRIPTION}{route}")).body("application/json", body.to_string())
}

impl Client {
    /// Creates a fork, and works until a wake lists it.
    pub(super) async fn branch(&mut self, brancher: &mut Brancher) -> CheckResult {
        let has_existing_data = *brancher.has_existing_data.get_or_insert_with(|| self.rng.random());
        let last = brancher.last_fork.take();
        let source = last.as_deref().filter(|_| self.rng.random_bool(0.3)).unwrap_or(TRUNK);
        let fork = match &last {
            Some(last) if source == TRUNK && self.rng.random_bool(0.3) => {
                self.require(Call::to(FORK_START, "DELETE", last)).await?;
                last.clone()
            }
            _ => {
                let link = self.one_of(&["glob", "named"]);
                let inherited = self.rng.random_range(1..=length_in(source));
                format!("branches/{link}/{}-{inherited}", self.observations().next_number())
            }
        };
        if has_existing_data && self.rng.random() {
            if self.rng.random() {
                self.unsubscribe().await?;
            }
            self.create_branch(source, &fork).await?;
            self.subscribe(&fork, has_existing_data).await?;
        } else {
            self.subscribe(&fork, has_existing_data).await?;
            self.create_branch(source, &fork).await?;
        }
        brancher.last_fork = Some(fork.clone());
        for _ in 0..WAKES_MAX {
            if self.work(brancher).await?.contains(&fork) {
                return Ok(());
            }
        }
        Err(CheckError::Interrupted(format!("no wake lists {fork}")))
    }

    /// One turn with a new subscription. It is deleted afterwards, because its wakes would keep the cluster busy.
    pub(super) async fn branch_conclusively(&mut self) -> CheckResult {
        self.unsubscribe().await?;
        self.branch(&mut Brancher::default()).await?;
        self.unsubscribe().await
    }

    /// Interrupts the check unless the request succeeds. Other properties judge its failure.
    async fn require(&mut self, call: Call) -> CheckResult<Reply> {
        let reply = self.call_any(call).await?;
        match reply.status.is_success() {
            true => Ok(reply),
            false => reply.interrupt(reply.describe()),
        }
    }

    async fn subscribe(&mut self, fork: &str, has_existing_data: bool) -> CheckResult {
        self.require(Call::to(FORK_START, "PUT", WAKES).header("Content-Type", "application/json"))
            .await?;
        let config = json!({
            "type": "pull-wake", "wake_stream": WAKES, "pattern": "branches/glob/*", "lease_ttl_ms": 3000,
            "fork_start": "fork_offset", "start": if has_existing_data { "earliest" } else { "now" },
        });
        self.require(to_subscription("PUT", "", &config)).await?;
        if fork.contains("/named/") {
            self.require(to_subscription("POST", "/streams", &json!({ "streams": [fork] })))
                .await?;
        }
        Ok(())
    }

    async fn unsubscribe(&mut self) -> CheckResult {
        self.require(Call::to(FORK_START, "DELETE", SUBSCRIPTION)).await?;
        Ok(())
    }

    /// Its own data is the body of its creation, or an append.
    async fn create_branch(&mut self, source: &str, fork: &str) -> CheckResult {
        let write = |method, stream, len| Call::to(FORK_START, method, stream).body("text/plain", "x".repeat(len));
        self.require(write("PUT", TRUNK, length_in(TRUNK) as usize)).await?;
        let (own, sub_offset) = (self.one_of(&[0, 2]), self.one_of(&[0, length_in(fork)]));
        let create = write("PUT", fork, own)
            .header("Stream-Forked-From", format!("/v1/stream/{source}"))
            .header("Stream-Fork-Offset", (length_in(fork) - sub_offset).to_string())
            .header("Stream-Fork-Sub-Offset", sub_offset.to_string());
        self.require(create).await?;
        if own == 0 {
            self.require(write("POST", fork, 3)).await?;
        }
        Ok(())
    }

    /// Claims, checks and acknowledges a wake. Returns its pending streams.
    async fn work(&mut self, brancher: &mut Brancher) -> CheckResult<Vec<String>> {
        let claim = to_subscription("POST", "/claim", &json!({ "worker": "brancher" }));
        let reply = self.require(claim).await?;
        let wake: Value = serde_json::from_str(&reply.body).map_err(|_| reply.unexpected())?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let previous = std::mem::replace(&mut brancher.fence, text(&wake["fence"]));
        if brancher.fence <= previous {
            return Err(Violation::new(FENCES, format!("the fence {} follows {previous}", brancher.fence)).into());
        }
        let (mut streams, mut acks) = (Vec::new(), Vec::new());
        let entries = wake["streams"].as_array().ok_or_else(|| reply.unexpected())?;
        for entry in entries.iter().filter(|entry| entry["has_pending"] == true) {
            let [from, tail] = ["acked_offset", "tail_offset"].map(|key| parse_offset(&text(&entry[key])).unwrap_or(0));
            let stream = text(&entry["path"]);
            let (inherited, is_rolled_back) = (length_in(&stream), self.epoch() > 0);
            let acked = brancher.acked.entry(stream.clone()).or_insert(inherited);
            if from < inherited && is_rolled_back {
                // A fork whose source was lost inherits nothing any more, and is trimmed instead.
                self.require(Call::to(FORK_START, "GET", &format!("{stream}?offset={from}")))
                    .await?;
            }
            // After a rollback, a fork may be older than the subscription.
            if from < inherited || from > *acked && !is_rolled_back {
                return reply.fail(format!("{entry} must start between {inherited} and {acked}"));
            }
            *acked = tail.max(*acked);
            acks.push(json!({ "stream": stream, "offset": entry["tail_offset"] }));
            streams.push(stream);
        }
        let done = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": true });
        let authorization = format!("Bearer {}", text(&wake["token"]));
        self.require(to_subscription("POST", "/ack", &done).header("Authorization", authorization))
            .await?;
        Ok(streams)
    }
}
