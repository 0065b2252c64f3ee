//! Fan-out: many readers of server-sent events on one stream, and messages at a steady rate.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::Request;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::generator::{Measurements, paced};
use crate::load::{connection, send};
use crate::processes::Usage;

/// The number of readers, and their messages.
pub(crate) struct FanOut {
    pub(crate) subscribers: usize,
    /// Bytes of a message.
    pub(crate) body: usize,
    pub(crate) per_second: u32,
    pub(crate) span: Duration,
}

/// The result.
#[derive(Serialize)]
pub(crate) struct Delivered {
    pub(crate) subscribers: usize,
    /// Delivered messages, counted per subscriber.
    pub(crate) events: u64,
    /// Expected messages, counted per subscriber.
    pub(crate) expected: u64,
    pub(crate) cpu_us_per_event: f64,
    /// Memory while all subscribers wait for the first message.
    #[serde(rename = "kib_per_subscriber")]
    pub(crate) kib_waiting: f64,
    /// Memory at the end, with all subscribers still connected.
    #[serde(rename = "kib_per_subscriber_delivered")]
    pub(crate) kib_delivered: f64,
    /// Peak memory from the first message to the last.
    #[serde(rename = "kib_per_subscriber_max")]
    pub(crate) kib_highest: f64,
    /// Median and 99th percentile of the time from sending an append to receiving the event.
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
}

impl FanOut {
    pub(crate) async fn run(&self, server: &Server) -> Delivered {
        let url = format!("http://{}/v1/stream/fan-out", server.authority);
        let client = connection();
        let send = |request: http::request::Builder, body: String| {
            send(&client, request.header("content-type", "text/plain"), Bytes::from(body))
        };
        send(Request::put(&url), String::new())
            .await
            .expect("the stream is created");
        let (before_kib, _) = server.memory_kib();
        let (clock, ready) = (Instant::now(), Arc::new(AtomicU64::new(0)));
        let messages = (self.span.as_secs_f64() * f64::from(self.per_second)) as u64;
        let mut readers = Vec::new();
        for _ in 0..self.subscribers {
            let (authority, ready) = (server.authority.clone(), ready.clone());
            readers.push(net::rt::spawn(
                "subscriber",
                subscriber(authority, ready, clock, messages),
            ));
        }
        while ready.load(Ordering::Relaxed) < self.subscribers as u64 {
            net::rt::sleep(Duration::from_millis(20)).await;
        }
        let each = |kib: u64| kib.saturating_sub(before_kib) as f64 / self.subscribers as f64;
        let kib_waiting = each(server.memory_kib().0);
        server.reset_peak();
        let cpu = server.cpu_us();
        let mut appends = (0..messages).map(|_| {
            let message = format!("@{:<width$}\n", clock.elapsed().as_micros(), width = self.body - 2);
            send(Request::post(&url), message)
        });
        paced(self.per_second, || appends.next())
            .await
            .expect("every append succeeds");
        // All subscribers are still connected, because their results hold the connections.
        let kib_delivered = each(server.memory_kib().0);
        let mut measured = Measurements::<Infallible>::new();
        for reader in readers {
            let finished = net::rt::timeout(Duration::from_secs(10), reader).await;
            let (latencies_us, _connection) = finished.expect("all events").expect("a reader");
            for latency in latencies_us {
                measured.record(Duration::from_micros(latency.into()), self.body as u64);
            }
        }
        let cpu_us = server.cpu_us() - cpu;
        let kib_highest = each(server.memory_kib().1);
        let events = measured.count();
        Delivered {
            subscribers: self.subscribers,
            events,
            expected: messages * self.subscribers as u64,
            cpu_us_per_event: cpu_us as f64 / events.max(1) as f64,
            kib_waiting,
            kib_delivered,
            kib_highest,
            p50_us: measured.latency_us(50.0),
            p99_us: measured.latency_us(99.0),
        }
    }
}

/// Reads events until all messages have arrived, and returns their latencies. It must be fast, for its own time counts as the
/// server's.
async fn subscriber(
    authority: String,
    ready: Arc<AtomicU64>,
    clock: Instant,
    messages: u64,
) -> (Vec<u32>, net::rt::TcpStream) {
    let mut stream = net::rt::TcpStream::connect(&authority).await.expect("a connection");
    let request = format!("GET /v1/stream/fan-out?offset=now&live=sse HTTP/1.1\r\nHost: {authority}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a request");
    let (mut buffer, mut kept) = (vec![0_u8; 8 << 10], Vec::new());
    let mut latencies = Vec::with_capacity(messages as usize);
    let mut is_ready = false;
    while (latencies.len() as u64) < messages {
        let read = stream.read(&mut buffer).await.expect("bytes");
        if read == 0 {
            break;
        }
        if !is_ready {
            // The header has arrived, and the first control event with it or right behind it.
            is_ready = true;
            ready.fetch_add(1, Ordering::Relaxed);
        }
        kept.extend_from_slice(&buffer[..read]);
        let mut from = 0;
        while let Some(at) = kept[from..].iter().position(|byte| *byte == b'@') {
            let number = &kept[from + at + 1..];
            let Some(end) = number.iter().position(|byte| !byte.is_ascii_digit()) else {
                break;
            };
            let sent: u64 = std::str::from_utf8(&number[..end])
                .expect("digits")
                .parse()
                .expect("a number");
            latencies.push((clock.elapsed().as_micros() as u64 - sent) as u32);
            from += at + 1 + end;
        }
        // Keeps the possible beginning of a number.
        let rest = kept[from..]
            .iter()
            .position(|byte| *byte == b'@')
            .map_or(kept.len(), |at| from + at);
        kept.drain(..rest);
    }
    (latencies, stream)
}
