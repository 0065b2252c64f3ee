//! A rotation of the webhook key takes 25 minutes, which is longer than any scenario, so this is a directed test.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use net::rt::{self, TcpListener};
use net::serve::{Limits, Protocol, Shutdown, serve_connection};
use node::webhook::{Jwks, Rotation};
use scenarios::actor::request;
use scenarios::directed::{DirectedTest, TestCluster};
use serde_json::json;
use sim::cluster::access;
use sim::fault::Fault;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// For so many minutes a receiver may cache the key set.
const CACHE_MINUTES: usize = 5;

struct Webhook {
    signature: String,
    body: Bytes,
}

impl Webhook {
    fn field(&self, prefix: &str) -> &str {
        let value = self.signature.split(',').find_map(|field| field.strip_prefix(prefix));
        value.expect("a complete signature")
    }
}

/// Completes every wake, and passes its request on.
async fn receive(listener: TcpListener, webhooks: UnboundedSender<Webhook>) {
    while let Ok((stream, _)) = listener.accept().await {
        let webhooks = webhooks.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let webhooks = webhooks.clone();
            async move {
                let signature = request.headers()["webhook-signature"].to_str();
                let signature = signature.expect("text").to_owned();
                let body = request.into_body().collect().await?.to_bytes();
                webhooks.send(Webhook { signature, body }).ok();
                hyper::Result::Ok(Response::new(Full::new(Bytes::from_static(br#"{"done":true}"#))))
            }
        });
        drop(serve_connection(stream, Protocol::Http1, service, &Limits::default(), &Shutdown::new()).await);
    }
}

const JSON: (&str, &str) = ("Content-Type", "application/json");

async fn key_set(t: &TestCluster, node: usize) -> Jwks {
    let response = t
        .succeed(node, request("GET /v1/stream/__ds/jwks.json", &[JSON], ""))
        .await;
    serde_json::from_slice(response.body()).expect("a key set")
}

/// Each minute there is a webhook, and every node's key set is fetched. The leader, which signs, crashes every four minutes.
#[test]
fn cached_key_sets_verify_every_webhook_during_a_rotation() {
    let test = DirectedTest::seed(0x4e75).set(|shape| shape.config.access.rules = Some(access::rules()));
    test.run(|t| async move {
        let endpoint = t.webhook_endpoint();
        let listener = TcpListener::bind(&endpoint.addr.to_string()).await;
        let (sender, mut webhooks) = unbounded_channel();
        drop(rt::spawn("receiver", receive(listener.expect("a free port"), sender)));
        let log = t.create("log").await;
        let subscription = json!({ "type": "webhook", "streams": ["log"], "webhook": { "url": endpoint.url } });
        let line = "PUT /v1/stream/__ds/subscriptions/hook";
        t.succeed(0, request(line, &[JSON], subscription.to_string())).await;

        let mut key_sets = Vec::new();
        for node in 0..t.nodes() {
            key_sets.push(key_set(&t, node).await);
        }
        let bearer = format!("Bearer {}", access::OPERATOR);
        let rotate = request("POST /cluster/rotate-webhook-key", &[("Authorization", &bearer)], "");
        let rotation = t.succeed(1, rotate).await.into_body();
        let rotation: Rotation = serde_json::from_slice(&rotation).expect("a rotation");

        let mut signers = BTreeSet::new();
        for minute in 1..=26 {
            t.pass_ms(60_000).await;
            if minute % 4 == 0 {
                t.inject(Fault::Crash(t.at(t.leader())));
                t.pass_ms(3000).await;
            }
            t.heal().await;
            for node in 0..t.nodes() {
                key_sets.push(key_set(&t, node).await);
            }
            t.stores(t.leader(), &log).await;
            let webhook = rt::timeout(Duration::from_secs(10), webhooks.recv()).await;
            let webhook = webhook.ok().flatten().expect("a webhook");
            let signed_ms = webhook.field("t=").parse::<u64>().expect("seconds") * 1000;
            for cached in key_sets.iter().rev().take((CACHE_MINUTES + 1) * t.nodes()) {
                let verified = cached.verify(&webhook.signature, &webhook.body, signed_ms);
                assert_eq!(verified, Ok(()), "in minute {minute}");
            }
            signers.insert(webhook.field("kid=").to_owned());
        }
        assert_eq!(signers, BTreeSet::from([rotation.previous_kid, rotation.kid.clone()]));
        for last in key_sets.iter().rev().take(t.nodes()) {
            let published: Vec<&str> = last.keys.iter().map(|key| key.kid.as_str()).collect();
            assert_eq!(published, [&rotation.kid]);
        }
    });
}
