//! The resident memory of readers that wait at the tail of one stream.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use harness::Server;
use http::Request;
use net::rt;

use crate::load::{connection, send};
use crate::processes::Usage as _;
use crate::subscriber::{Subscriber, message};

const STREAM: &str = "waiting";
const READERS: usize = 5000;

/// These stay connected, so that the measured readers cannot reuse their memory.
const WARM_UP_READERS: usize = 200;

/// Below the backlog of a listener.
const CONCURRENT_CONNECTS: usize = 50;

/// The time for a server to process all requests and to release unused memory.
const IDLE: Duration = Duration::from_secs(3);

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// How a reader waits.
#[derive(Clone, Copy)]
pub(super) enum LiveMode {
    Sse,
    LongPoll,
    Follow,
}

/// The growth of a new server's resident memory per reader, in KiB. Socket buffers of the kernel are not included.
pub(super) async fn kib_per_reader(server: &Server, mode: LiveMode) -> f64 {
    let url = format!("{}/v1/stream/{STREAM}", server.url());
    write(Request::put(&url), String::new()).await;
    let warm_up = connect(server, mode, WARM_UP_READERS).await;
    rt::sleep(IDLE / 3).await;
    let _warm_up = deliver(&url, warm_up).await;
    rt::sleep(IDLE).await;
    let (before, _) = server.memory_kib();
    let readers = connect(server, mode, READERS).await;
    rt::sleep(IDLE).await;
    let (after, _) = server.memory_kib();
    deliver(&url, readers).await;
    (after as f64 - before as f64) / READERS as f64
}

async fn connect(server: &Server, mode: LiveMode, readers: usize) -> Vec<Subscriber> {
    let connect = async |_| match mode {
        LiveMode::Sse => Subscriber::connect(&server.authority, STREAM).await,
        LiveMode::Follow => Subscriber::follow(&server.authority, STREAM).await,
        LiveMode::LongPoll => Subscriber::long_poll(&server.authority, STREAM).await,
    };
    let connecting = stream::iter(0..readers).map(connect);
    connecting.buffer_unordered(CONCURRENT_CONNECTS).collect().await
}

/// Appends a message. Its delivery to every reader proves that all were waiting.
async fn deliver(url: &str, readers: Vec<Subscriber>) -> Vec<Subscriber> {
    let clock = Instant::now();
    write(Request::post(url), message(Duration::ZERO, 50)).await;
    let mut served = Vec::new();
    for reader in readers {
        let received = rt::timeout(DELIVERY_TIMEOUT, reader.receive(clock, 1)).await;
        let (latencies, reader) = received.expect("every reader is waiting for the message");
        assert_eq!(latencies.len(), 1, "a response ended early");
        served.push(reader);
    }
    served
}

async fn write(request: http::request::Builder, body: String) {
    let request = request.header("content-type", "text/plain");
    let sent = send(&connection(), request, Bytes::from(body)).await;
    sent.expect("every write succeeds");
}
