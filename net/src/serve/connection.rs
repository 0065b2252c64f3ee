//! Server side of one HTTP connection.
//!
//! Bounds what a client may use: bytes, fields and time of a request's head, buffers in both directions, streams of an HTTP/2
//! connection, and how long a response may stay unread.

use std::error::Error as StdError;
use std::future::{Future, pending};
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Shutdown;
use super::input_end::{InputEnd, ReadAheadIo};
use super::stalled::{Streams, WatchedBody};
use crate::conn::{HyperIo, HyperTimer, TimeoutIo};
use crate::rt::{self, Either};

/// The HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1, with keep-alive and pipelining.
    Http1,
    /// HTTP/2 without TLS, by prior knowledge.
    Http2,
}

/// Resource limits of one connection.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Timeout for a request's head, counted from when the connection became idle, so it closes idle connections, too. Over
    /// HTTP/2: how long there may be no request.
    pub head_patience: Duration,
    /// The most bytes of a request's head; a longer one gets status 431.
    pub head_bytes_max: usize,
    /// The most header fields of a request; more get status 431.
    pub headers_max: usize,
    /// Bytes of the buffer in each direction (HTTP/1.1), or of the send buffer and default window of a stream (HTTP/2). At least 8 KiB.
    pub buffer_bytes: usize,
    /// The most concurrent requests of an HTTP/2 connection.
    pub streams_max: u32,
    /// How long a response may stay unread before the connection is closed. On an HTTP/2 connection that still reads others, only
    /// the stream is reset.
    pub write_patience: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_patience: Duration::from_secs(30),
            head_bytes_max: 32 * 1024,
            headers_max: 100,
            buffer_bytes: 64 * 1024,
            streams_max: 128,
            write_patience: Duration::from_secs(30),
        }
    }
}

/// The receive windows of an HTTP/2 connection, in bytes. An upload transfers at most one window per round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// Of each stream.
    pub stream: u32,
    /// Of all streams together.
    pub connection: u32,
}

impl Windows {
    /// Windows in which a few unread streams do not block the others.
    pub fn of_stream(bytes: u32) -> Self {
        let stream = bytes.clamp(16 * 1024, 1 << 28);
        let connection = stream * 4;
        Self { stream, connection }
    }
}

/// A connection that ended with an error.
#[derive(Debug, thiserror::Error)]
#[error("connection error: {0}")]
pub struct ServeError(#[from] hyper::Error);

impl ServeError {
    /// Whether the client caused the error, by invalid input or by disconnecting. Such errors are too frequent for the log.
    pub fn is_client_fault(&self) -> bool {
        self.0.is_closed() || self.0.is_incomplete_message() || self.0.is_parse() || self.0.is_timeout()
    }
}

/// Serves a connection until it ends, or until `shutdown` begins and the requests in progress have their responses. The caller
/// limits how long that may take: dropping the future closes the connection.
///
/// Responses get no `Date`, since this module has no wall clock.
///
/// # Errors
/// The connection ended with an error.
pub async fn serve_connection<IO, S, B>(
    io: IO,
    protocol: Protocol,
    service: S,
    limits: &Limits,
    shutdown: &Shutdown,
) -> Result<(), ServeError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn StdError + Send + Sync>>,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    let windows = Windows::of_stream(u32::try_from(limits.buffer_bytes).unwrap_or(u32::MAX));
    serve_connection_with(io, protocol, service, limits, windows, shutdown).await
}

/// As [`serve_connection`], with other HTTP/2 windows. An [`UnreadBudget`](super::UnreadBudget) bounds the memory of large ones.
///
/// # Errors
/// The connection ended with an error.
pub async fn serve_connection_with<IO, S, B>(
    io: IO,
    protocol: Protocol,
    service: S,
    limits: &Limits,
    windows: Windows,
    shutdown: &Shutdown,
) -> Result<(), ServeError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn StdError + Send + Sync>>,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    let io = TimeoutIo::new(io, limits.write_patience);
    match protocol {
        Protocol::Http1 => {
            let end = InputEnd::default();
            let io = HyperIo::new(ReadAheadIo::new(io, end.clone()));
            let service = service_fn(move |mut request: Request<Incoming>| {
                // Requests with other methods don't wait for long.
                if request.method().is_safe() {
                    request.extensions_mut().insert(end.clone());
                }
                service.call(request)
            });
            let connection = http1::Builder::new()
                .timer(HyperTimer::new())
                .auto_date_header(false)
                .keep_alive(true)
                // A client may close its sending side and wait for the response. `InputEnd` detects one that has disconnected.
                .half_close(true)
                // With `true`, hyper would buffer a response without limit while the client doesn't read it.
                .pipeline_flush(false)
                .header_read_timeout(limits.head_patience)
                .max_headers(limits.headers_max)
                .max_header_size(limits.head_bytes_max)
                .max_buf_size(limits.buffer_bytes.max(8 * 1024))
                .serve_connection(io, service);
            // `header_read_timeout` closes idle connections.
            let (idle, unresponsive) = (pending::<()>(), pending::<()>());
            let begin = |connection: Pin<&mut http1::Connection<_, _>>| connection.graceful_shutdown();
            drive(connection, shutdown, idle, unresponsive, begin).await
        }
        Protocol::Http2 => {
            let streams = Streams::new(limits.write_patience);
            let watches = streams.clone();
            let service = service_fn(move |request| {
                let watch = watches.watch_next();
                let response = service.call(request);
                response.map_ok(|response| response.map(|body| WatchedBody::new(body, watch)))
            });
            let connection = http2::Builder::new(streams.clone())
                .timer(HyperTimer::new())
                .auto_date_header(false)
                .max_concurrent_streams(limits.streams_max)
                .max_header_list_size(u32::try_from(limits.head_bytes_max).unwrap_or(u32::MAX))
                .initial_stream_window_size(windows.stream)
                .initial_connection_window_size(windows.connection)
                .max_send_buf_size(limits.buffer_bytes)
                .keep_alive_interval(limits.head_patience)
                .keep_alive_timeout(limits.write_patience)
                .serve_connection(HyperIo::new(io), service);
            let (idle, unresponsive) = (
                streams.idle_for(limits.head_patience),
                streams.idle_for(limits.write_patience),
            );
            let begin = |connection: Pin<&mut _>| http2::Connection::graceful_shutdown(connection);
            // Boxed to keep the future small for HTTP/1 connections, which are more frequent.
            Box::pin(drive(connection, shutdown, idle, unresponsive, begin)).await
        }
    }
}

/// Runs a connection to its end. On `shutdown`, or when it is `idle`, it begins a graceful shutdown by `begin`. If the client is
/// `unresponsive` then, the connection is closed.
async fn drive<C>(
    connection: C,
    shutdown: &Shutdown,
    idle: impl Future<Output = ()>,
    unresponsive: impl Future<Output = ()>,
    begin: impl FnOnce(Pin<&mut C>),
) -> Result<(), ServeError>
where
    C: Future<Output = Result<(), hyper::Error>>,
{
    let mut connection = pin!(connection);
    let should_end = rt::race(shutdown.begun(), idle);
    match rt::race(connection.as_mut(), should_end).await {
        Either::Left(ended) => return Ok(ended?),
        Either::Right(_) => begin(connection.as_mut()),
    }
    match rt::race(connection, unresponsive).await {
        Either::Left(ended) => Ok(ended?),
        Either::Right(()) => Ok(()),
    }
}
