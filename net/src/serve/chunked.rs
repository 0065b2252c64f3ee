//! Writer for the rest of an HTTP/1 response body of unknown length. It holds no buffer while it waits.

use std::future::poll_fn;
use std::io::{self, IoSlice, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING};
use http::{HeaderMap, Method, Request, Response, Version};
use http_body::Body;
use hyper::rt::Write as _;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::error::BoxError;
use crate::conn::HyperIo;

/// The most frames of a body that are written at once, as one chunk.
const FRAMES_MAX: usize = 4;

/// No further frame is taken beyond so many bytes, so that a slow client costs about one.
const GATHERED_BYTES: usize = 16 << 10;

/// How hyper delimits a body of unknown length, and what follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Framing {
    /// If not, the body ends with the connection, as in HTTP/1.0.
    is_chunked: bool,
    pub(super) keeps_alive: bool,
}

impl Framing {
    /// The framing that a request allows. `None` if its response has no body.
    pub(super) fn of_request(request: &Request<impl Body>) -> Option<Self> {
        let framing = Self {
            is_chunked: true,
            keeps_alive: true,
        };
        (request.method() != Method::HEAD).then(|| framing.limited_by(request.version(), request.headers()))
    }

    /// The framing of the response to that request. `None` if its length is known, or it chooses a framing itself.
    pub(super) fn of_response(self, response: &Response<impl Body>) -> Option<Self> {
        let headers = response.headers();
        let is_framed = response.body().size_hint().exact().is_some()
            || [CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER]
                .iter()
                .any(|name| headers.contains_key(name));
        (!is_framed).then(|| self.limited_by(response.version(), headers))
    }

    fn limited_by(self, version: Version, headers: &HeaderMap) -> Self {
        let values = headers.get_all(CONNECTION).into_iter();
        let mut options = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        let closes = options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"));
        let is_chunked = self.is_chunked && version >= Version::HTTP_11;
        Self {
            is_chunked,
            keeps_alive: self.keeps_alive && is_chunked && !closes,
        }
    }
}

/// A body whose head and earlier chunks are written.
pub(super) struct Rest<B> {
    pub(super) body: Pin<Box<B>>,
    pub(super) framing: Framing,
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>>> Rest<B> {
    /// Writes the body to its end. The connection is flushed whenever the body waits.
    ///
    /// # Errors
    /// Those of the body and of the connection. The last chunk is not written then, so the client sees that the response is incomplete.
    pub(super) async fn send(mut self, io: &mut (impl AsyncWrite + Unpin)) -> Result<(), BoxError> {
        loop {
            let mut frames = [const { Bytes::new() }; FRAMES_MAX];
            let has_ended = poll_fn(|cx| {
                let gathered = self.gather(&mut frames, cx);
                if gathered.is_pending() {
                    let _is_flushed = Pin::new(&mut *io).poll_flush(cx)?;
                }
                gathered
            });
            let has_ended = has_ended.await?;
            write(io, &frames, self.framing.is_chunked, has_ended).await?;
            if has_ended {
                return Ok(io.flush().await?);
            }
        }
    }

    /// Takes the frames that are ready, or waits for one. Returns whether the body has ended.
    fn gather(&mut self, frames: &mut [Bytes], cx: &mut Context<'_>) -> Poll<Result<bool, BoxError>> {
        let (mut count, mut bytes) = (0, 0);
        while count < frames.len() && bytes < GATHERED_BYTES {
            match self.body.as_mut().poll_frame(cx).map_err(Into::into)? {
                Poll::Pending if count == 0 => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(None) => return Poll::Ready(Ok(true)),
                Poll::Ready(Some(frame)) => {
                    frames[count] = frame.into_data().unwrap_or_default();
                    bytes += frames[count].len();
                    count += 1;
                }
            }
            if self.body.is_end_stream() {
                return Poll::Ready(Ok(true));
            }
        }
        Poll::Ready(Ok(false))
    }
}

/// Writes frames as one chunk, and the last chunk if the body has ended.
fn write(
    io: &mut (impl AsyncWrite + Unpin),
    frames: &[Bytes; FRAMES_MAX],
    is_chunked: bool,
    has_ended: bool,
) -> impl Future<Output = io::Result<()>> {
    let len: usize = frames.iter().map(Bytes::len).sum();
    let mut written = 0;
    poll_fn(move |cx| {
        let mut size = io::Cursor::new([0; 18]);
        let mut slices = [IoSlice::new(&[]); FRAMES_MAX + 3];
        // An empty chunk would end the body.
        if is_chunked && len > 0 {
            write!(size, "{len:X}\r\n")?;
            slices[0] = IoSlice::new(&size.get_ref()[..size.position() as usize]);
            slices[FRAMES_MAX + 1] = IoSlice::new(b"\r\n");
        }
        for (slice, frame) in slices[1..].iter_mut().zip(frames) {
            *slice = IoSlice::new(frame);
        }
        if is_chunked && has_ended {
            slices[FRAMES_MAX + 2] = IoSlice::new(b"0\r\n\r\n");
        }
        let mut rest = &mut slices[..];
        IoSlice::advance_slices(&mut rest, written);
        while !rest.is_empty() {
            // As hyper's own writes, so that short ones are joined.
            let count = ready!(Pin::new(&mut HyperIo::new(&mut *io)).poll_write_vectored(cx, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            written += count;
            IoSlice::advance_slices(&mut rest, count);
        }
        Poll::Ready(Ok(()))
    })
}
