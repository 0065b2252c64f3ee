//! Pools of pull-wake workers: their throughput, the effect of a slow job on other streams, and the cost of a claim.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use harness::Server;
use http::{Request, Response, request::Builder};
use http_body_util::Full;
use net::{rt, serve::Client};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::cpu_timer::CpuTimer;
use crate::load::{Load, connection};
use crate::processes::{self, Usage};
use crate::{paired, quartiles, report};

const SUBSCRIPTION: &str = "__ds/subscriptions/pool";
const WAKE_STREAM: &str = "wakes";

/// The stream whose job is slow.
const SLOW: &str = "jobs/slow";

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
    async fn work_off(&self, job: Option<Duration>, span: Duration) -> f64 {
        let began = Instant::now();
        let mut jobs = 0_u32;
        while began.elapsed() < span {
            let wake = self.claim().await.expect("a stream is ready");
            let link = &wake["streams"][0];
            let from: u64 = text(&link["acked_offset"])[..20].parse().expect("an offset");
            if let Some(job) = job {
                self.call(
                    "GET",
                    &format!("{}?offset={from}&before={}", text(&link["path"]), from + 1),
                    &Value::Null,
                )
                .await;
                if !job.is_zero() {
                    rt::sleep(job).await;
                }
            }
            self.finish(&wake, &(from + 1).to_string()).await;
            jobs += 1;
        }
        f64::from(jobs) / began.elapsed().as_secs_f64()
    }

    /// Follows the wake stream, and announces the start of each job outside [`SLOW`]. It never returns.
    async fn serve(&self, slow_job: Duration, started: &Notify) {
        loop {
            let head = self.send(self.request("HEAD", WAKE_STREAM), &Value::Null).await;
            let Some(wake) = self.claim().await else {
                let offset = head.headers()["stream-next-offset"].to_str().expect("an offset");
                self.call(
                    "GET",
                    &format!("{WAKE_STREAM}?offset={offset}&live=long-poll"),
                    &Value::Null,
                )
                .await;
                continue;
            };
            match text(&wake["streams"][0]["path"]) {
                SLOW => rt::sleep(slow_job).await,
                _ => started.notify_one(),
            }
            self.finish(&wake, text(&wake["streams"][0]["tail_offset"])).await;
        }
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
    let job = Some(Duration::from_millis(50));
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

/// The time from an append to the start of its job on three nodes, during a job of 10 s relative to without one.
pub(crate) async fn slow_job() {
    const SLOW_JOB: Duration = Duration::from_secs(10);
    const WORKERS: usize = 4;
    let folder = tempfile::tempdir().expect("a directory");
    let servers = processes::start(folder.path(), "data", 3, "");
    let writer = Worker::new(&servers[0]);
    writer.subscribe(WORKERS).await;
    let streams = ["jobs/a", "jobs/b", "jobs/c", "jobs/d", SLOW];
    for stream in streams {
        writer.call("PUT", stream, &Value::Null).await;
    }
    let started = Notify::new();
    let latencies_ms = RefCell::new([Vec::new(), Vec::new()]);
    let measure = async {
        for is_slow in [false, true, false, true] {
            let end = Instant::now() + SLOW_JOB;
            if is_slow {
                writer.call("POST", SLOW, &json!(1)).await;
            }
            for stream in streams[..4].iter().cycle().take_while(|_| Instant::now() < end) {
                // Longer than a leader batches notifications, so that each append finds the cluster idle.
                rt::sleep(Duration::from_millis(100)).await;
                let began = Instant::now();
                join(writer.call("POST", stream, &json!(1)), started.notified()).await;
                latencies_ms.borrow_mut()[usize::from(is_slow)].push(began.elapsed().as_secs_f64() * 1e3);
            }
        }
    };
    let pool: Vec<Worker<'_>> = servers.iter().cycle().take(WORKERS).map(Worker::new).collect();
    rt::race(
        measure,
        join_all(pool.iter().map(|worker| worker.serve(SLOW_JOB, &started))),
    )
    .await;
    let [without_ms, with_ms] = latencies_ms.take().map(|times| quartiles(times)[1]);
    let ratio = with_ms / without_ms;
    report(
        "slow-job",
        &format!(
            "p50 {with_ms:.1} ms from append to job during a slow job, {without_ms:.1} ms without · ratio {ratio:.2}"
        ),
        json!({ "p50_ms": with_ms, "p50_ms_without": without_ms, "ratio": ratio }),
    );
}

/// The CPU time of a claim and its acknowledgement, on nodes with `few` and with `many` pending streams.
pub(crate) async fn claim_cost(few: usize, many: usize) {
    const SPAN: Duration = Duration::from_secs(2);
    const IDLE_CPU_US: u64 = 100_000;
    let folder = tempfile::tempdir().expect("a directory");
    let servers =
        [few, many].map(|streams| processes::start(folder.path(), &format!("pending-{streams}"), 1, "").remove(0));
    let workers = servers.each_ref().map(Worker::new);
    for (worker, streams) in workers.iter().zip([few, many]) {
        worker.subscribe(2).await;
        worker.fill(streams).await;
    }
    // The journal and the index are still compacted for a while after so many streams were created.
    loop {
        let before = processes::cpu_us(&servers);
        rt::sleep(SPAN).await;
        if processes::cpu_us(&servers) - before < IDLE_CPU_US {
            break;
        }
    }
    let cpu_us = async |worker: &Worker<'_>| {
        let before = worker.server.cpu_us();
        let per_second = worker.work_off(None, SPAN).await;
        (worker.server.cpu_us() - before) as f64 / (per_second * SPAN.as_secs_f64())
    };
    let [low, ratio, high] = paired::cost_ratio(9, &workers[1], &workers[0], cpu_us).await;
    report(
        "claim-cost",
        &format!(
            "{many} pending streams relative to {few}: {ratio:.2} times the CPU (quartiles {low:.2} and {high:.2})"
        ),
        json!({ "streams": [few, many], "ratio": ratio, "quartiles": [low, high] }),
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
    let work = async |_| Worker::new(server).work_off(Some(Duration::ZERO), span).await;
    let per_second: f64 = join_all((0..EMPTY_JOB_WORKERS).map(work)).await.into_iter().sum();
    let jobs = per_second * began.elapsed().as_secs_f64();
    (timer.elapsed_us() as f64 / jobs, per_second)
}

/// The CPU time of an empty job, relative to that of a short append with as many clients.
pub(crate) async fn job_cost() {
    let folder = tempfile::tempdir().expect("a directory");
    let servers = processes::start(folder.path(), "data", 1, "");
    prepare_empty_jobs(&servers[0]).await;
    let load = Load {
        connections: EMPTY_JOB_WORKERS,
        body: 50,
        span: Duration::from_secs(1),
        ..Load::default()
    };
    let mut ratios = Vec::new();
    for _ in 0..7 {
        let (job_us, _) = empty_jobs(&servers[0], load.span).await;
        ratios.push(job_us / paired::append_cpu_us(&servers, &load).await);
    }
    paired::report_ratio("job-cost", "CPU of an empty job, in appends", quartiles(ratios));
}
