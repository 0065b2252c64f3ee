//! Token streaming: many JSON streams, each with one idempotent producer of short messages and one SSE reader, which is
//! on another node of a cluster.
//!
//! A message's latency counts from the time at which it was due, so a writer that falls behind cannot hide a slow
//! server.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use harness::Server;
use http::Request;
use net::rt;
use net::serve::Client;

use crate::cpu_timer::CpuTimer;
use crate::generator::Measurements;
use crate::load::{connection, send_json, stream_name};
use crate::subscriber::{Subscriber, token};

/// The result of one step.
pub(crate) struct Step {
    /// Lower than the offered rate if the last messages were late.
    pub(crate) delivered_per_second: f64,
    pub(crate) p99_us: u64,
    pub(crate) cpu_us_per_message: f64,
}

/// Creates streams, and returns their writers.
pub(crate) async fn create_writers(servers: &[Server], streams: usize) -> Vec<Writer> {
    let writers: Vec<Writer> = (0..streams).map(|number| Writer::new(servers, number)).collect();
    join_all(writers.iter().map(Writer::create)).await;
    writers
}

/// One step, in which each writer sends so many messages during `span`.
pub(crate) async fn run(servers: &[Server], writers: &[Writer], messages: u64, span: Duration) -> Step {
    let reader = |number: usize| {
        Subscriber::connect(
            &servers[(number + 1) % servers.len()].authority,
            &writers[number].stream,
        )
    };
    let subscribers = join_all((0..writers.len()).map(reader)).await;
    let (timer, clock) = (CpuTimer::start(servers), Instant::now());
    let receive = |subscriber: Subscriber| rt::spawn("subscriber", subscriber.receive(clock, messages));
    let readers: Vec<_> = subscribers.into_iter().map(receive).collect();
    let interval = span.div_f64(messages as f64);
    let write = |(number, writer): (usize, &Writer)| {
        // The writers take turns within each interval.
        let first = interval.mul_f64(number as f64 / writers.len() as f64);
        let due = (0..messages).map(move |message| first + interval.mul_f64(message as f64));
        rt::spawn("writer", writer.clone().write(clock, due))
    };
    for written in join_all(writers.iter().enumerate().map(write)).await {
        written.expect("no writer panics");
    }
    let received = rt::timeout(Duration::from_secs(30), join_all(readers)).await;
    let (cpu, elapsed) = (timer.elapsed_us(), clock.elapsed());
    let mut measured = Measurements::<Infallible>::new();
    for received in received.expect("every message is delivered") {
        let (latencies, _subscriber) = received.expect("no reader panics");
        assert_eq!(latencies.len() as u64, messages, "a response ended early");
        latencies.into_iter().for_each(|latency| measured.record(latency, 0));
    }
    Step {
        delivered_per_second: measured.count() as f64 / elapsed.as_secs_f64(),
        p99_us: measured.latency_us(99.0),
        cpu_us_per_message: cpu as f64 / measured.count() as f64,
    }
}

/// The writer of one stream, with a connection of its own.
#[derive(Clone)]
pub(crate) struct Writer {
    client: Client,
    stream: String,
    url: String,
    next_sequence: Arc<AtomicU64>,
}

impl Writer {
    fn new(servers: &[Server], number: usize) -> Self {
        let stream = stream_name(number);
        let url = format!("{}/v1/stream/{stream}", servers[number % servers.len()].url());
        Self {
            client: connection(),
            stream,
            url,
            next_sequence: Arc::default(),
        }
    }

    async fn create(&self) {
        self.send(Request::put(&self.url), String::new()).await;
    }

    pub(crate) async fn close(&self) {
        let request = Request::post(&self.url).header("stream-closed", "true");
        self.send(request, String::new()).await;
    }

    /// Sends a message at each of these times, or as soon as the previous one is acknowledged.
    async fn write(self, clock: Instant, due: impl Iterator<Item = Duration>) {
        for due in due {
            rt::sleep(due.saturating_sub(clock.elapsed())).await;
            let request = Request::post(&self.url)
                .header("producer-id", "3f2b8c1e-7a54-4d09-b6e3-91c0d5a7f248")
                .header("producer-epoch", 0)
                .header("producer-seq", self.next_sequence.fetch_add(1, Ordering::Relaxed));
            self.send(request, token(due)).await;
        }
    }

    async fn send(&self, request: http::request::Builder, body: String) {
        let sent = send_json(&self.client, request, body).await;
        sent.expect("every write succeeds");
    }
}
