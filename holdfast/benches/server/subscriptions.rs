//! The cost of subscriptions for appends and at idle, their creation time, and the rate and latency of webhooks.

use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use harness::Server;
use http::Request;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use net::{rt, serve::Client};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::generator::{closed_loop, run_clients};
use crate::load::{Load, RequestError, connection, send};
use crate::processes::{self, Usage};
use crate::{null, paired, quartiles, report, start_one};

/// Rounds of a comparison. Its result is their median.
const ROUNDS: usize = 21;

const WAKE_STREAM: &str = "wakes";

/// CPU per append with `patterns` patterns that do not match, relative to a node without subscriptions; and that of this node
/// relative to the build in `BASELINE`.
pub(crate) async fn appends(patterns: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let [plain, watched] = ["plain", "watched"].map(|name| processes::start(folder.path(), name, 1, "").remove(0));
    let pattern = |number: usize| match number % 3 {
        0 => pull_wake("pattern", json!(format!("other-{number}/*"))),
        1 => pull_wake("pattern", json!(format!("*/other-{number}"))),
        _ => pull_wake("pattern", json!(format!("**/other-{number}"))),
    };
    create_stream(&connection(), &watched.authority, WAKE_STREAM).await;
    subscribe_all(&watched, patterns, pattern).await;
    let what = format!("{patterns} patterns that do not match, relative to none");
    compare_appends(&what, &watched, &plain).await;
    if let Some(baseline) = processes::baseline(folder.path()) {
        // A new node, because the other has stored more than the baseline.
        let plain = start_one(folder.path());
        compare_appends("no subscriptions, relative to the baseline", &plain, &baseline).await;
    }
}

async fn compare_appends(what: &str, measured: &Server, reference: &Server) {
    let [low, ratio, high] = paired::cost_ratio(ROUNDS, measured, reference, cpu_us_per_append).await;
    report(
        "subscribed-appends",
        &format!("{what}: {ratio:.3} times the CPU per append (quartiles {low:.3} and {high:.3})"),
        json!({ "comparison": what, "ratio": ratio, "quartiles": [low, high] }),
    );
}

async fn cpu_us_per_append(server: &Server) -> f64 {
    let load = Load {
        span: Duration::from_secs(2),
        ..Load::default()
    };
    let before = server.cpu_us();
    let run = load.append(slice::from_ref(&server.authority)).await;
    (server.cpu_us() - before) as f64 / run.acknowledged().max(1) as f64
}

/// The time to create a subscription to `**`, on nodes with `few` and with `many` streams.
pub(crate) async fn creation(few: usize, many: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let client = connection();
    let mut nodes = Vec::new();
    for streams in [few, many] {
        let server = processes::start(folder.path(), &format!("streams-{streams}"), 1, "").remove(0);
        let load = Load {
            body: 0,
            ..Load::default()
        };
        load.create(&server.authority, streams).await;
        create_stream(&client, &server.authority, WAKE_STREAM).await;
        nodes.push((server, Vec::new()));
    }
    for round in 0..ROUNDS {
        for (server, times_ms) in &mut nodes {
            let began = Instant::now();
            subscribe(&client, server, round, pull_wake("pattern", json!("**"))).await;
            times_ms.push(began.elapsed().as_secs_f64() * 1e3);
        }
    }
    let [few_ms, many_ms] = [0, 1].map(|node| quartiles(nodes[node].1.clone())[1]);
    let ratio = many_ms / few_ms;
    report(
        "subscribe",
        &format!("`**`: {few_ms:.1} ms with {few} streams, {many_ms:.1} ms with {many} · ratio {ratio:.2}"),
        json!({ "streams": [few, many], "ms": [few_ms, many_ms], "ratio": ratio }),
    );
}

/// The CPU time of an idle node with `count` subscriptions, and of one without, during the same interval.
pub(crate) async fn idle(count: usize) {
    const SPAN: Duration = Duration::from_secs(30);
    let folder = tempfile::tempdir().expect("a directory");
    let servers = ["plain", "subscribed"].map(|name| processes::start(folder.path(), name, 1, "").remove(0));
    create_stream(&connection(), &servers[1].authority, WAKE_STREAM).await;
    let explicit = |number| pull_wake("streams", json!([stream_name(number)]));
    subscribe_all(&servers[1], count, explicit).await;
    // Until the index is flushed.
    rt::sleep(Duration::from_secs(15)).await;
    let before = servers.each_ref().map(Server::cpu_us);
    rt::sleep(SPAN).await;
    let [without, with] = [0, 1].map(|node| (servers[node].cpu_us() - before[node]) as f64 / 1e3 / SPAN.as_secs_f64());
    report(
        "idle-subscriptions",
        &format!("{with:.1} ms CPU per second with {count} subscriptions, {without:.1} ms without"),
        json!({ "subscriptions": count, "cpu_ms_per_s": with, "cpu_ms_per_s_without": without }),
    );
}

/// Webhooks of three nodes. Each of `count` subscriptions has one stream, and a writer that appends and waits for the webhook.
pub(crate) async fn wakes(count: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let servers = processes::start(
        folder.path(),
        "data",
        3,
        "subscriptions.webhook_networks = ['127.0.0.1/32']",
    );
    let authorities: Vec<String> = servers.iter().map(|server| server.authority.clone()).collect();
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
        create_stream(&client, &authorities[0], &stream_name(number)).await;
    }
    let webhook = |number| {
        let url = format!("http://{receiver}/{number}");
        json!({ "type": "webhook", "streams": [stream_name(number)], "webhook": { "url": url } })
    };
    subscribe_all(&servers[0], count, webhook).await;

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
    let [append_ms, wake_ms] = [appends_ms, wakes_ms].map(|times| quartiles(times)[1]);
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
        send_json(&self.client, Request::post(url), &json!({})).await?;
        let acknowledged = Instant::now();
        rt::timeout(Duration::from_secs(60), arrival).await.expect("a webhook");
        Ok(acknowledged)
    }
}

/// Starts a receiver that completes every wake, and announces a request to `/N` at `arrivals[N]`.
async fn start_receiver(arrivals: Arc<[Notify]>) -> String {
    null::serve_with(move |request: Request<Incoming>| {
        let number: usize = request.uri().path()[1..].parse().expect("a number");
        arrivals[number].notify_waiters();
        async {
            let _ = request.into_body().collect().await;
            null::response(200, Bytes::from_static(br#"{"done":true}"#))
        }
    })
    .await
}

fn stream_name(number: usize) -> String {
    format!("subscribed/{number}")
}

fn pull_wake(key: &str, value: Value) -> Value {
    json!({ "type": "pull-wake", "wake_stream": WAKE_STREAM, key: value })
}

async fn send_json(client: &Client, request: http::request::Builder, body: &Value) -> Result<u64, RequestError> {
    let request = request.header("content-type", "application/json");
    send(client, request, body.to_string().into()).await
}

async fn create_stream(client: &Client, authority: &str, name: &str) {
    let request = Request::put(format!("http://{authority}/v1/stream/{name}"));
    send_json(client, request, &json!([])).await.expect("a stream");
}

async fn subscribe(client: &Client, server: &Server, number: usize, configuration: Value) {
    let request = Request::put(format!("{}/v1/stream/__ds/subscriptions/bench-{number}", server.url()));
    send_json(client, request, &configuration)
        .await
        .expect("a subscription");
}

async fn subscribe_all(server: &Server, count: usize, configuration: impl Fn(usize) -> Value) {
    let client = Client::default();
    stream::iter(0..count)
        .map(|number| subscribe(&client, server, number, configuration(number)))
        .buffer_unordered(32)
        .collect()
        .await
}
