//! A live reader that measures the latency of messages, each of which carries the time at which it was sent.

use std::time::{Duration, Instant};

use net::rt::TcpStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Precedes the time in a message, and occurs nowhere else in a response.
const MARK: u8 = b'@';

/// A line of `bytes` bytes that was sent so long after the benchmark's clock started.
pub(crate) fn message(sent: Duration, bytes: usize) -> String {
    format!("{}{:<width$}\n", char::from(MARK), sent.as_micros(), width = bytes - 2)
}

/// The length of a [`token`].
pub(crate) const TOKEN_BYTES: usize = 50;

/// The same as a JSON message, in the form in which AI SDKs stream text.
pub(crate) fn token(sent: Duration) -> String {
    let (mark, sent_us) = (char::from(MARK), sent.as_micros());
    format!(r#"{{"type":"text-delta","id":"0","delta":"{mark}{sent_us:<8}"}}"#)
}

/// A connection that follows a stream.
pub(crate) struct Subscriber {
    connection: TcpStream,
    buffer: Vec<u8>,
}

impl Subscriber {
    /// Follows a stream from its tail, and waits until the response has begun.
    pub(crate) async fn connect(authority: &str, stream: &str) -> Self {
        Self::get(authority, stream, "sse").await.begun().await
    }

    /// The same with `POST /v1/follow`, as the client packages do.
    pub(crate) async fn follow(authority: &str, stream: &str) -> Self {
        let body = serde_json::json!({ "streams": { stream: null } }).to_string();
        let head = format!("POST /v1/follow?offset=now HTTP/1.1\r\nHost: {authority}\r\n");
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        Self::request(authority, &request).await.begun().await
    }

    /// Sends one long-poll at the tail of a stream, without waiting for the response.
    pub(crate) async fn long_poll(authority: &str, stream: &str) -> Self {
        Self::get(authority, stream, "long-poll").await
    }

    async fn begun(mut self) -> Self {
        let read = self.connection.read(&mut self.buffer).await;
        let head = String::from_utf8_lossy(&self.buffer[..read.expect("a response")]);
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        self
    }

    async fn get(authority: &str, stream: &str, live: &str) -> Self {
        let request = format!("GET /v1/stream/{stream}?offset=now&live={live} HTTP/1.1\r\nHost: {authority}\r\n\r\n");
        Self::request(authority, &request).await
    }

    async fn request(authority: &str, request: &str) -> Self {
        let mut connection = TcpStream::connect(authority).await.expect("a connection");
        connection.write_all(request.as_bytes()).await.expect("a request");
        let buffer = vec![0_u8; 8 << 10];
        Self { connection, buffer }
    }

    /// Reads until so many messages have arrived or the response ends, and returns their latencies. It must be fast, because its own
    /// time counts as the server's.
    pub(crate) async fn receive(mut self, clock: Instant, messages: u64) -> (Vec<Duration>, Self) {
        let mut latencies = Vec::with_capacity(messages as usize);
        // The digits so far, while the time of a message is being read.
        let mut sent_us: Option<u64> = None;
        while (latencies.len() as u64) < messages {
            let read = self.connection.read(&mut self.buffer).await.expect("bytes");
            if read == 0 {
                break;
            }
            for &byte in &self.buffer[..read] {
                sent_us = match (sent_us, byte) {
                    (None, MARK) => Some(0),
                    (None, _) => None,
                    (Some(us), b'0'..=b'9') => Some(us * 10 + u64::from(byte - b'0')),
                    (Some(us), _) => {
                        latencies.push(clock.elapsed().saturating_sub(Duration::from_micros(us)));
                        None
                    }
                };
            }
        }
        (latencies, self)
    }
}
