//! Calls over a connection of their own: by HTTP/2, or half-closed right after the request, as `nc` and some proxies do.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use jepsen::transport::TransportError;
use net::conn::{HyperExec, HyperIo};
use net::rt::{self, TcpStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{sent, unsent};

/// Gets the error with which a response has failed.
type Inspect<'a> = &'a (dyn Fn(&hyper::Error) + Sync);

/// Sends a request to the address in its target, by HTTP/2 or else half-closed, and reads the response.
///
/// # Errors
/// If no whole response arrives in time.
pub(super) async fn call(
    request: Request<Bytes>,
    is_http2: bool,
    deadline: Duration,
    inspect: Inspect<'_>,
) -> Result<Response<Bytes>, TransportError> {
    let exchange = async {
        let to = request.uri().authority().ok_or_else(|| unsent("no host"))?.to_string();
        let stream = TcpStream::connect(&to).await.map_err(unsent)?;
        match is_http2 {
            true => over_http2(stream, request, inspect).await,
            false => half_closed(stream, &to, request, inspect).await,
        }
    };
    rt::timeout(deadline, exchange)
        .await
        .unwrap_or_else(|_| Err(sent("timed out")))
}

async fn over_http2(
    stream: TcpStream,
    request: Request<Bytes>,
    inspect: Inspect<'_>,
) -> Result<Response<Bytes>, TransportError> {
    let (mut sender, connection) = http2::handshake(HyperExec, HyperIo::new(stream))
        .await
        .map_err(unsent)?;
    // It ends with the sender and the response.
    drop(rt::spawn("HTTP/2 connection", connection));
    whole(sender.send_request(request.map(Full::new)).await, inspect).await
}

async fn half_closed(
    stream: TcpStream,
    to: &str,
    mut request: Request<Bytes>,
    inspect: Inspect<'_>,
) -> Result<Response<Bytes>, TransportError> {
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map(Into::into).unwrap_or_default();
    request.headers_mut().insert("host", to.parse().map_err(unsent)?);
    let io = ClosesAfterRequest {
        stream,
        head: Vec::new(),
        body_left: request.body().len(),
        is_closed: false,
    };
    let (mut sender, connection) = http1::handshake(HyperIo::new(io)).await.map_err(unsent)?;
    let driver = rt::spawn("half-closed connection", connection);
    let response = whole(sender.send_request(request.map(Full::new)).await, inspect).await;
    driver.abort();
    response
}

async fn whole(
    response: hyper::Result<Response<Incoming>>,
    inspect: Inspect<'_>,
) -> Result<Response<Bytes>, TransportError> {
    let (head, body) = response.inspect_err(inspect).map_err(sent)?.into_parts();
    let size = body.size_hint();
    let body = body.collect().await.inspect_err(inspect).map_err(sent)?.to_bytes();
    if size.exact().is_some_and(|exact| exact != body.len() as u64) {
        return Err(sent("truncated response"));
    }
    Ok(Response::from_parts(head, body))
}

/// Closes the sending side once the head and so many bytes of a body are written.
struct ClosesAfterRequest {
    stream: TcpStream,
    /// What was written up to the end of the head.
    head: Vec<u8>,
    body_left: usize,
    is_closed: bool,
}

impl ClosesAfterRequest {
    fn has_head(&self) -> bool {
        self.head.ends_with(b"\r\n\r\n")
    }

    fn note(&mut self, mut written: &[u8]) {
        while !self.has_head()
            && let Some((first, rest)) = written.split_first()
        {
            self.head.push(*first);
            written = rest;
        }
        self.body_left = self.body_left.saturating_sub(written.len());
    }
}

impl AsyncWrite for ClosesAfterRequest {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.note(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        if self.has_head() && self.body_left == 0 && !self.is_closed {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_closed = true;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_closed {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl AsyncRead for ClosesAfterRequest {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}
