//! HTTP/1 connections. hyper serves them, except for the response bodies that are [handed off](super::hand_off).

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::chunked::Framing;
use super::error::BoxError;
use super::hand_off::{HandOff, OfferedBody};
use super::input_end::{InputEnd, ReadAheadIo};
use super::{Limits, ServeError, Shutdown};
use crate::conn::{HyperIo, HyperTimer};
use crate::rt::{self, Either};

/// Serves a connection until it ends, or until `shutdown` begins and the request in progress has its response.
pub(super) async fn serve<IO, S, B>(
    io: IO,
    mut service: S,
    limits: &Limits,
    shutdown: &Shutdown,
) -> Result<(), ServeError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let end = InputEnd::default();
    let hand_off = HandOff::new();
    let mut io = ReadAheadIo::new(io, end.clone());
    loop {
        let watched = HyperIo::new(hand_off.watch(io));
        let offering = OfferingService {
            service,
            end: end.clone(),
            hand_off: hand_off.clone(),
        };
        // Boxed, so that its memory is freed with it.
        let mut connection = Box::new(builder(limits).serve_connection(watched, offering));
        let raced = rt::race(hand_off.run(&mut *connection), shutdown.begun()).await;
        let handed = match raced {
            Either::Left(handed) => handed?,
            Either::Right(()) => {
                Pin::new(&mut *connection).graceful_shutdown();
                hand_off.run(&mut *connection).await?
            }
        };
        let Some(response) = handed else {
            return Ok(());
        };
        (io, service) = {
            let http1::Parts {
                io, read_buf, service, ..
            } = { connection }.into_parts();
            let mut io = io.into_inner().into_inner();
            io.unread(&read_buf);
            (io, service.service)
        };
        let keeps_alive = response.framing.keeps_alive;
        {
            let mut sending = pin!(response.send(&mut io));
            let is_sent = poll_fn(|cx| match sending.as_mut().poll(cx) {
                Poll::Pending if hand_off.abort().is_aborted(cx) => Poll::Ready(Ok(false)),
                polled => polled.map_ok(|()| true),
            });
            if !is_sent.await.map_err(ServeError)? {
                return Ok(());
            }
        }
        if !keeps_alive || shutdown.is_begun() {
            return io.shutdown().await.map_err(|error| ServeError(error.into()));
        }
    }
}

fn builder(limits: &Limits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(HyperTimer::new())
        .auto_date_header(false)
        .keep_alive(true)
        // A client may close its sending side and wait for the response. `InputEnd` detects one that has disconnected.
        .half_close(true)
        // With `true`, hyper would buffer a response without limit while the client doesn't read it.
        .pipeline_flush(false)
        // It also closes idle connections.
        .header_read_timeout(limits.head_patience)
        .max_headers(limits.headers_max)
        .max_header_size(limits.head_bytes_max)
        .max_buf_size(limits.buffer_bytes.max(8 * 1024));
    builder
}

/// Gives requests their [`InputEnd`], and offers the bodies of responses for a hand-off.
struct OfferingService<S, B> {
    service: S,
    end: InputEnd,
    hand_off: HandOff<B>,
}

impl<S, B> Service<Request<Incoming>> for OfferingService<S, B>
where
    S: Service<Request<Incoming>, Response = Response<B>>,
    B: Body,
{
    type Response = Response<OfferedBody<B>>;
    type Error = S::Error;
    type Future = Offering<S::Future, B>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        // An extension allocates, and few other requests need it.
        if request.method().is_safe() {
            request.extensions_mut().insert(self.end.clone());
        }
        Offering {
            framing: Framing::of_request(&request),
            has_body: !request.body().is_end_stream(),
            end: self.end.clone(),
            hand_off: self.hand_off.clone(),
            response: self.service.call(request),
        }
    }
}

pin_project! {
    /// The response of an [`OfferingService`].
    struct Offering<F, B> {
        #[pin]
        response: F,
        framing: Option<Framing>,
        has_body: bool,
        end: InputEnd,
        hand_off: HandOff<B>,
    }
}

impl<F: Future<Output = Result<Response<B>, E>>, B: Body, E> Future for Offering<F, B> {
    type Output = Result<Response<OfferedBody<B>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = ready!(this.response.poll(cx))?;
        this.hand_off.abort().fill(&mut response);
        let end = response.extensions_mut().remove::<InputEnd>();
        // Only hyper can read the rest of a request body.
        let has_request_ended = !*this.has_body || end.is_some();
        if let Some(end) = end {
            this.end.forward_to(end);
        }
        let framing = this.framing.filter(|_| has_request_ended);
        let framing = framing.and_then(|framing| framing.of_response(&response));
        Poll::Ready(Ok(response.map(|body| match framing {
            Some(framing) => this.hand_off.clone().offer(body, framing),
            None => OfferedBody::Kept { body },
        })))
    }
}
