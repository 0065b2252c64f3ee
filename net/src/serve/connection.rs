//! Server side of one HTTP connection.
//!
//! Bounds what a client may use: bytes, fields and time of a request's head, buffers in both directions, streams of an HTTP/2
//! connection, and how long a response may stay unread.

use std::error::Error as StdError;
use std::pin::pin;

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::{Service, service_fn};
use tokio::io::{AsyncRead, AsyncWrite};

use super::stalled::{Streams, WatchedBody};
use super::{Limits, ServeError, Shutdown, http1};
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
    let io = TimeoutIo::new(io, limits.write_patience);
    match protocol {
        Protocol::Http1 => http1::serve(io, service, limits, shutdown).await,
        Protocol::Http2 => {
            let streams = Streams::new(limits.write_patience);
            let watches = streams.clone();
            let service = service_fn(move |request| {
                let watch = watches.watch_next();
                let response = service.call(request);
                response.map_ok(|mut response| {
                    watch.abort.fill(&mut response);
                    response.map(|body| WatchedBody::new(body, watch))
                })
            });
            let window = limits.window_bytes.clamp(16 * 1024, 1 << 28);
            let connection = http2::Builder::new(streams.clone())
                .timer(HyperTimer::new())
                .auto_date_header(false)
                .max_concurrent_streams(limits.streams_max)
                .max_header_list_size(u32::try_from(limits.head_bytes_max).unwrap_or(u32::MAX))
                .initial_stream_window_size(window)
                // So that a few unread streams do not block the others.
                .initial_connection_window_size(window * 4)
                .max_send_buf_size(limits.buffer_bytes)
                .keep_alive_interval(limits.head_patience)
                .keep_alive_timeout(limits.write_patience)
                .serve_connection(HyperIo::new(io), service);
            // Boxed to keep the future small for HTTP/1 connections, which are more frequent.
            Box::pin(async move {
                let mut connection = pin!(connection);
                let should_end = rt::race(shutdown.begun(), streams.idle_for(limits.head_patience));
                match rt::race(connection.as_mut(), should_end).await {
                    Either::Left(ended) => return Ok(ended?),
                    Either::Right(_) => connection.as_mut().graceful_shutdown(),
                }
                // A client that does not complete the shutdown is disconnected.
                match rt::race(connection, streams.idle_for(limits.write_patience)).await {
                    Either::Left(ended) => Ok(ended?),
                    Either::Right(()) => Ok(()),
                }
            })
            .await
        }
    }
}
