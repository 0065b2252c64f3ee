//! Fan-out: many readers of server-sent events on one stream, and messages at a steady rate.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::Request;

use crate::cpu_timer::CpuTimer;
use crate::generator::{Measurements, paced};
use crate::load::{connection, send};
use crate::subscriber::{Subscriber, message};

const MESSAGE_BYTES: usize = 256;
const MESSAGES_PER_SECOND: u32 = 50;

/// The result.
pub(crate) struct Delivered {
    pub(crate) cpu_us_per_event: f64,
    /// The 99th percentile of the time from sending an append to receiving the event.
    pub(crate) p99_us: u64,
}

/// Appends for the duration of `span`, while so many readers follow the stream.
pub(crate) async fn fan_out(server: &Server, subscribers: usize, span: Duration) -> Delivered {
    let url = format!("http://{}/v1/stream/fan-out", server.authority);
    let client = connection();
    let send = |request: http::request::Builder, body: String| {
        send(&client, request.header("content-type", "text/plain"), Bytes::from(body))
    };
    send(Request::put(&url), String::new())
        .await
        .expect("the stream is created");
    let clock = Instant::now();
    let messages = (span.as_secs_f64() * f64::from(MESSAGES_PER_SECOND)) as u64;
    let mut readers = Vec::new();
    let connecting = (0..subscribers).map(|_| Subscriber::connect(&server.authority, "fan-out"));
    for subscriber in futures_util::future::join_all(connecting).await {
        readers.push(net::rt::spawn("subscriber", subscriber.receive(clock, messages)));
    }
    let timer = CpuTimer::start(std::slice::from_ref(server));
    let mut appends = (0..messages).map(|_| send(Request::post(&url), message(clock.elapsed(), MESSAGE_BYTES)));
    paced(MESSAGES_PER_SECOND, || appends.next())
        .await
        .expect("every append succeeds");
    let mut measured = Measurements::<Infallible>::new();
    for reader in readers {
        let finished = net::rt::timeout(Duration::from_secs(10), reader).await;
        let (latencies, _subscriber) = finished.expect("all events").expect("a reader");
        assert_eq!(latencies.len() as u64, messages, "every reader gets every message");
        for latency in latencies {
            measured.record(latency, MESSAGE_BYTES as u64);
        }
    }
    Delivered {
        cpu_us_per_event: timer.elapsed_us() as f64 / measured.count() as f64,
        p99_us: measured.latency_us(99.0),
    }
}
