//! Pools of pull-wake workers, and their throughput.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use harness::Server;
use http::{Request, Response, request::Builder};
use http_body_util::Full;
use net::{rt, serve::Client};
use serde_json::{Value, json};

use crate::cpu_timer::CpuTimer;
use crate::load::{Load, connection};
use crate::{processes, report};

const SUBSCRIPTION: &str = "__ds/subscriptions/pool";
const WAKE_STREAM: &str = "wakes";

pub(crate) const EMPTY_JOB_WORKERS: usize = 32;

/// A worker, or the client that prepares its subscription.
struct Worker<'a> {
    client: Client,
    server: &'a Server,
}

impl<'a> Worker<'a> {
    fn new(server: &'a Server) -> Self {
        Self {
            client: connection(),
            server,
        }
    }

    fn request(&self, method: &str, path: &str) -> Builder {
        Request::builder()
            .method(method)
            .uri(format!("{}/v1/stream/{path}", self.server.url()))
    }

    async fn send(&self, request: Builder, body: &Value) -> Response<Bytes> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = request
            .header("content-type", "application/json")
            .body(Full::new(body.into()));
        let response = self
            .client
            .call(request.expect("a request"), Duration::from_secs(60))
            .await;
        let response = response.expect("a response");
        assert!(
            response.status().is_success() || response.status() == 409,
            "{response:?}"
        );
        response
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        serde_json::from_slice(self.send(self.request(method, path), body).await.body()).unwrap_or_default()
    }

    async fn subscribe(&self, concurrency: usize) {
        self.call("PUT", WAKE_STREAM, &Value::Null).await;
        let config =
            json!({ "type": "pull-wake", "pattern": "jobs/*", "wake_stream": WAKE_STREAM, "concurrency": concurrency });
        self.call("PUT", SUBSCRIPTION, &config).await;
    }

    /// Creates streams with so many pending jobs of one byte that none runs out.
    async fn fill(&self, streams: usize) {
        let put = |authority: &str, at| Request::put(format!("http://{authority}/v1/stream/jobs/{at}"));
        Load::default()
            .each(std::slice::from_ref(&self.server.authority), streams, put)
            .await;
        while self.call("GET", &format!("{SUBSCRIPTION}/status"), &Value::Null).await["pending_streams"] != streams {
            rt::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn claim(&self) -> Option<Value> {
        let wake = self
            .call("POST", &format!("{SUBSCRIPTION}/claim"), &json!({ "worker": "bench" }))
            .await;
        wake["token"].is_string().then_some(wake)
    }

    /// Acknowledges the only stream of a wake, and ends it.
    async fn finish(&self, wake: &Value, offset: &str) {
        let acks = json!([{ "stream": wake["streams"][0]["path"], "offset": offset }]);
        let body = json!({ "wake_id": wake["wake_id"], "generation": wake["generation"], "acks": acks, "done": true });
        let request = self.request("POST", &format!("{SUBSCRIPTION}/ack"));
        let response = self
            .send(
                request.header("authorization", format!("Bearer {}", text(&wake["token"]))),
                &body,
            )
            .await;
        assert!(response.status().is_success(), "{response:?}");
    }

    /// Claims, reads, works on and acknowledges one job after the other, and returns how many per second.
    async fn work_off(&self, job: Duration, span: Duration) -> f64 {
        let began = Instant::now();
        let mut jobs = 0_u32;
        while began.elapsed() < span {
            let wake = self.claim().await.expect("a stream is ready");
            let link = &wake["streams"][0];
            let from: u64 = text(&link["acked_offset"])[..20].parse().expect("an offset");
            let read = format!("{}?offset={from}&before={}", text(&link["path"]), from + 1);
            self.call("GET", &read, &Value::Null).await;
            if !job.is_zero() {
                rt::sleep(job).await;
            }
            self.finish(&wake, &(from + 1).to_string()).await;
            jobs += 1;
        }
        f64::from(jobs) / began.elapsed().as_secs_f64()
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Jobs of 50 ms on three nodes, with so many workers relative to one.
pub(crate) async fn throughput(streams: usize, workers: usize) {
    const SPAN: Duration = Duration::from_secs(8);
    let folder = tempfile::tempdir().expect("a directory");
    let servers = processes::start(folder.path(), "data", 3, "");
    let pool: Vec<Worker<'_>> = servers.iter().cycle().take(workers).map(Worker::new).collect();
    pool[0].subscribe(workers).await;
    pool[0].fill(streams).await;
    let job = Duration::from_millis(50);
    let mut alone = 0.0;
    // On each node in turn, as the pool is.
    for worker in &pool[..servers.len()] {
        alone += worker.work_off(job, SPAN / 3).await / servers.len() as f64;
    }
    let together: f64 = join_all(pool.iter().map(|worker| worker.work_off(job, SPAN)))
        .await
        .into_iter()
        .sum();
    let ratio = together / alone;
    report(
        "pool",
        &format!("{together:.0} jobs/s with {workers} workers, {alone:.1} with one · ratio {ratio:.1}"),
        json!({ "workers": workers, "per_second": together, "per_second_alone": alone, "ratio": ratio }),
    );
}

/// Creates the subscription and the backlog for [`empty_jobs`].
pub(crate) async fn prepare_empty_jobs(server: &Server) {
    let worker = Worker::new(server);
    worker.subscribe(EMPTY_JOB_WORKERS).await;
    worker.fill(1000).await;
}

/// Claims, reads and acknowledges jobs that do nothing. Returns the CPU time per job in µs, and the jobs per second.
pub(crate) async fn empty_jobs(server: &Server, span: Duration) -> (f64, f64) {
    let (timer, began) = (CpuTimer::start(std::slice::from_ref(server)), Instant::now());
    let work = async |_| Worker::new(server).work_off(Duration::ZERO, span).await;
    let per_second: f64 = join_all((0..EMPTY_JOB_WORKERS).map(work)).await.into_iter().sum();
    let jobs = per_second * began.elapsed().as_secs_f64();
    (timer.elapsed_us() as f64 / jobs, per_second)
}
