//! A worker with a small quota of subscriptions and links, whose token is replaced and revoked while it holds a lease.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode};
use node::access::Right;
use rand::RngExt;
use serde_json::{Value, json};
use sim::cluster::access::USER;

use super::{CheckResult, PACE, Tenants, describe, inconclusive, request, violated};
use crate::actor::{json_body, token_rule};

const TOKEN: &str = "of the worker";
const FRESH_TOKEN: &str = "of the worker, renewed";
const WAKE_STREAM: &str = "feed/wakes";

/// How many requests a check of the quota sends.
const QUOTA_REQUESTS: usize = 8;

/// How often a worker claims before a check gives up.
const CLAIMS_MAX: usize = 20;

/// The rules with the worker's token, for subscriptions whose ids begin with `prefix`.
fn rules_with_worker(prefix: &str, token: &str, [subscriptions, links]: [usize; 2]) -> String {
    let rights = [Right::Subscribe, Right::Read, Right::Append];
    let on = [format!("__ds/{prefix}*"), "feed/".to_owned()];
    token_rule("worker", token, &rights, &on, None) + &format!("subscriptions = {subscriptions}\nlinks = {links}\n")
}

/// A request with a JSON body to a route below the subscriptions.
fn to_subscription(token: &str, method: &str, route: &str, body: &Value) -> Request<Bytes> {
    let line = format!("{method} /v1/stream/__ds/subscriptions/{route}");
    with_json(request(token, &line, &[], &json_body(body)))
}

fn with_json(mut request: Request<Bytes>) -> Request<Bytes> {
    let json = HeaderValue::from_static("application/json");
    request.headers_mut().insert("content-type", json);
    request
}

fn pull_wake(stream: &str) -> Value {
    json!({ "type": "pull-wake", "wake_stream": WAKE_STREAM, "streams": [stream] })
}

impl Tenants {
    /// `quota-accuracy`: subscriptions and links are accepted exactly if they fit, and what exists can be confirmed.
    pub(super) async fn check_subscription_quota(&mut self) -> CheckResult {
        let prefix = self.new_subscription_id().await?;
        let quota = [self.one_of([1, 2, 3]), self.one_of([1, 2, 3])];
        let installed = self.install_rules(&rules_with_worker(&prefix, TOKEN, quota))?;
        let checked = self.fill_subscription_quota(&prefix, quota).await;
        self.unless_restarted(&installed, checked)?;
        self.delete_subscriptions().await
    }

    async fn fill_subscription_quota(&mut self, prefix: &str, [subscriptions, links]: [usize; 2]) -> CheckResult {
        // The first stream of each subscription is the one that it was created with.
        let mut linked: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for _ in 0..QUOTA_REQUESTS {
            let id = format!("{prefix}{}", self.one_of(["", "-a", "-b"]));
            let stream = self.one_of(["feed/a", "feed/b", "feed/c"]);
            if !self.subscriptions.contains(&id) {
                self.subscriptions.push(id.clone());
            }
            let put = |stream| to_subscription(TOKEN, "PUT", &id, &pull_wake(stream));
            let link = to_subscription(TOKEN, "POST", &format!("{id}/streams"), &json!({ "streams": [stream] }));
            let has_room = linked.values().map(Vec::len).sum::<usize>() < links;
            let (request, statuses, adds): (_, &[u16], _) = match linked.get(&id) {
                None if has_room && linked.len() < subscriptions => (put(stream), &[200, 201], true),
                None => (put(stream), &[429], false),
                Some(streams) if self.rng.random_bool(0.2) => (put(streams[0]), &[200], false),
                Some(streams) if streams.contains(&stream) => (link, &[204], false),
                Some(_) if has_room => (link, &[204], true),
                Some(_) => (link, &[429], false),
            };
            self.expect(request, statuses).await?;
            if adds {
                linked.entry(id).or_default().push(stream);
            }
        }
        Ok(())
    }

    /// `permissions-enforced`: a revoked worker cannot acknowledge, and the next one gets its data at once.
    pub(super) async fn check_revoked_worker(&mut self) -> CheckResult {
        let id = self.new_subscription_id().await?;
        let stream = format!("feed/{id}");
        let create = with_json(request(USER, &format!("PUT /v1/stream/{WAKE_STREAM}"), &[], ""));
        self.expect(create, &[200, 201]).await?;
        self.expect(to_subscription(USER, "PUT", &id, &pull_wake(&stream)), &[200, 201])
            .await?;
        self.succeed(&format!("PUT /v1/stream/{stream}"), &[], "a job").await?;

        let installed = self.install_rules(&rules_with_worker(&id, TOKEN, [1, 1]))?;
        let claimed = self.claim(TOKEN, &id).await;
        let wake = self.unless_restarted(&installed, claimed)?;
        // Without attempt numbers, the cluster does not support `access_token`.
        let renews = wake["streams"][0]["attempt"].is_u64();
        if renews {
            let installed = self.install_rules(&rules_with_worker(&id, FRESH_TOKEN, [1, 1]))?;
            let renewed = self.renew(&id, &wake).await;
            self.unless_restarted(&installed, renewed)?;
        }
        self.reset_rules()?;
        let acks = json!([{ "stream": stream, "offset": wake["streams"][0]["tail_offset"] }]);
        let mut ack = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks });
        ack["access_token"] = json!(renews.then_some(FRESH_TOKEN));
        let token = wake["token"].as_str().unwrap_or_default();
        self.expect(to_subscription(token, "POST", &format!("{id}/ack"), &ack), &[401])
            .await?;

        let next = self.claim(USER, &id).await?;
        if next["streams"][0]["acked_offset"] != wake["streams"][0]["acked_offset"] {
            return violated(format!("a revoked worker moved a cursor: {next}"));
        }
        self.delete_subscriptions().await
    }

    /// A renewal accepts a fresh token only of the same client. The lease may have expired meanwhile.
    async fn renew(&self, id: &str, wake: &Value) -> CheckResult {
        let wake_token = wake["token"].as_str().unwrap_or_default();
        for (token, statuses) in [(USER, &[403][..]), (FRESH_TOKEN, &[200, 409])] {
            let body = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "access_token": token });
            let renewal = to_subscription(wake_token, "POST", &format!("{id}/ack"), &body);
            self.expect(renewal, statuses).await?;
        }
        Ok(())
    }

    /// The id for the subscription of a check. Those of interrupted checks are deleted first.
    async fn new_subscription_id(&mut self) -> CheckResult<String> {
        self.delete_subscriptions().await?;
        let id = self.new_name("pool");
        self.subscriptions.push(id.clone());
        Ok(id)
    }

    async fn delete_subscriptions(&mut self) -> CheckResult {
        while let Some(id) = self.subscriptions.last() {
            self.expect(to_subscription(USER, "DELETE", id, &Value::Null), &[204, 404])
                .await?;
            self.subscriptions.pop();
        }
        Ok(())
    }

    /// Claims until there is a wake, for less time than a lease lasts.
    async fn claim(&self, token: &str, id: &str) -> CheckResult<Value> {
        let mut wake = Value::Null;
        for _ in 0..CLAIMS_MAX {
            let claim = to_subscription(token, "POST", &format!("{id}/claim"), &json!({ "worker": "w" }));
            let status;
            (status, wake) = self.expect(claim, &[200, 409]).await?;
            if status == StatusCode::OK {
                return Ok(wake);
            }
            self.cluster.sleep(PACE).await;
        }
        inconclusive(format!("every claim of {id} got {wake}"))
    }

    /// Sends a request that must get one of these statuses. Returns the status and the JSON of the response.
    async fn expect(&self, request: Request<Bytes>, statuses: &[u16]) -> CheckResult<(StatusCode, Value)> {
        let line = format!("{} {}", request.method(), request.uri());
        let response = self.call(request).await?;
        if !statuses.contains(&response.status().as_u16()) {
            return violated(format!("{line}: {}, instead of {statuses:?}", describe(&response)));
        }
        let body = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok((response.status(), body))
    }
}
