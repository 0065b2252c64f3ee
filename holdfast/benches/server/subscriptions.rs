//! The rate and latency of webhooks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use net::{rt, serve::Client};
use serde_json::json;
use tokio::sync::Notify;

use crate::generator::{closed_loop, run_clients};
use crate::load::{Load, RequestError, connection, send_json};
use crate::{http_server, median, processes, report};

/// Webhooks of three nodes. Each of `count` subscriptions has one stream, and a writer that appends and waits for the webhook.
pub(crate) async fn wakes(count: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let servers = processes::start(
        folder.path(),
        "data",
        3,
        "subscriptions.webhook_networks = ['127.0.0.1/32']",
    );
    let authorities = processes::authorities(&servers);
    let arrivals: Arc<[Notify]> = (0..count).map(|_| Notify::new()).collect();
    let receiver = start_receiver(arrivals.clone()).await;
    let writer = |number: usize| Writer {
        client: connection(),
        authority: authorities[number % authorities.len()].clone(),
        number,
        arrivals: arrivals.clone(),
    };
    let client = connection();
    for number in 0..count {
        subscribe(&client, &authorities[0], number, &receiver).await;
    }

    let mut appends_ms = Vec::new();
    let mut wakes_ms = Vec::new();
    for writer in (0..count).cycle().take(100).map(writer) {
        // Longer than a leader batches notifications, so that each append finds the cluster idle.
        rt::sleep(Duration::from_millis(100)).await;
        let began = Instant::now();
        let acknowledged = writer.append_and_wait().await.expect("an append");
        wakes_ms.push(began.elapsed().as_secs_f64() * 1e3);
        appends_ms.push((acknowledged - began).as_secs_f64() * 1e3);
    }
    let [append_ms, wake_ms] = [appends_ms, wakes_ms].map(median);
    let ratio = wake_ms / append_ms;
    report(
        "wakes",
        &format!(
            "idle cluster: p50 {wake_ms:.1} ms from append to webhook · {ratio:.1} times the latency of the append"
        ),
        json!({ "wake_p50_ms": wake_ms, "append_p50_ms": append_ms, "ratio": ratio }),
    );

    let load = Load::default();
    let end = Instant::now() + load.span;
    let run = |number| {
        let writer = writer(number);
        async move {
            let writer = &writer;
            closed_loop(|| (Instant::now() < end).then_some(async move { writer.append_and_wait().await.map(|_| 1) }))
                .await
        }
    };
    let measured = run_clients(count, run).await.expect("no writer panics");
    assert_eq!(measured.failures, 0, "{:?}", measured.first_failure);
    let per_second = measured.per_second(measured.count());
    let ratio = per_second / load.append(&authorities).await.per_second();
    let [p50, p99] = [50.0, 99.0].map(|percentile| measured.latency_us(percentile) as f64 / 1e3);
    report(
        "wakes",
        &format!(
            "{count} subscriptions: {per_second:.0} wakes/s · p50 {p50:.1} ms · p99 {p99:.1} ms · {ratio:.2} of the rate of plain appends"
        ),
        json!({ "subscriptions": count, "per_second": per_second, "p50_ms": p50, "p99_ms": p99, "ratio_to_appends": ratio }),
    );
}

/// The writer of one subscription's stream.
struct Writer {
    client: Client,
    authority: String,
    number: usize,
    arrivals: Arc<[Notify]>,
}

impl Writer {
    /// Appends, and waits for the webhook. Returns when the append was acknowledged.
    async fn append_and_wait(&self) -> Result<Instant, RequestError> {
        // Registered before the append, so that it misses no later webhook, and counts no earlier one.
        let arrival = self.arrivals[self.number].notified();
        let url = format!("http://{}/v1/stream/{}", self.authority, stream_name(self.number));
        send_json(&self.client, Request::post(url), Bytes::from_static(b"{}")).await?;
        let acknowledged = Instant::now();
        rt::timeout(Duration::from_secs(60), arrival).await.expect("a webhook");
        Ok(acknowledged)
    }
}

/// Starts a receiver that completes every wake, and announces a request to `/N` at `arrivals[N]`.
async fn start_receiver(arrivals: Arc<[Notify]>) -> String {
    http_server::serve_with(move |request: Request<Incoming>| {
        let number: usize = request.uri().path()[1..].parse().expect("a number");
        arrivals[number].notify_waiters();
        async {
            let _ = request.into_body().collect().await;
            http_server::response(200, Bytes::from_static(br#"{"done":true}"#))
        }
    })
    .await
}

fn stream_name(number: usize) -> String {
    format!("subscribed/{number}")
}

/// Creates a stream, and its subscription.
async fn subscribe(client: &Client, authority: &str, number: usize, receiver: &str) {
    let put = |path: &str| Request::put(format!("http://{authority}/v1/stream/{path}"));
    let (stream, url) = (stream_name(number), format!("http://{receiver}/{number}"));
    send_json(client, put(&stream), "[]").await.expect("a stream");
    let configuration = json!({ "type": "webhook", "streams": [stream], "webhook": { "url": url } });
    let request = put(&format!("__ds/subscriptions/bench-{number}"));
    let created = send_json(client, request, configuration.to_string()).await;
    created.expect("a subscription");
}
