//! Response bodies: one buffer, pieces that are fetched while the client drains them, or events.
//!
//! hyper asks for the next piece when the one before has gone to the socket's buffer, and at most one more is fetched ahead. So a slow
//! client costs two pieces of memory, whatever the length of the response. If the stream is deleted or trimmed meanwhile, or
//! a byte turns out damaged, the body ends in an error and hyper cuts the connection: the client sees that `Content-Length`
//! was not reached, never bytes that are not the stream's.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use http_body::{Body, Frame, SizeHint};
use node_dataplane::service::{
    ReadFailure,
    read::{PipelinedReading, Reading},
};

use super::{
    json,
    rewrite::{Encoder, Form},
};

/// What is sent after the head of a response.
pub enum ResponseBody {
    /// One buffer; empty for none.
    Full(Bytes),
    /// Pieces that are fetched one after the other.
    Pieces {
        pieces: BoxStream<'static, Result<Bytes, ReadFailure>>,
        /// Bytes still to be sent.
        left: u64,
        /// Whether `left` is exact, and not only a lower bound.
        is_exact: bool,
    },
    /// A body that is defined in a higher layer: server-sent events, or a body under a rate limit.
    Boxed(Pin<Box<dyn Body<Data = Bytes, Error = ReadFailure> + Send>>),
}

impl ResponseBody {
    /// Everything that `reading` has; as a JSON array if `json`.
    pub(super) fn read(reading: PipelinedReading, json: bool) -> Self {
        let stored = reading.left();
        if stored == 0 {
            return Self::Full(Bytes::from_static(if json { b"[]" } else { b"" }));
        }
        let pieces = stream::try_unfold((reading, true), move |(mut reading, first)| async move {
            if reading.left() == 0 {
                return Ok(None);
            }
            let mut piece = reading.next().await?;
            if json {
                piece = json::render(&piece, first, reading.left() == 0);
            }
            Ok(Some((piece, (reading, false))))
        });
        Self::pieces(pieces, Some(if json { json::array_len(stored) } else { stored }))
    }

    /// Everything that `reading` has, as a JSON array of messages in this form.
    pub(super) fn rewritten(reading: Reading, form: Form) -> Self {
        let stored = reading.left();
        let state = Some(Box::new((Encoder::new(form), reading)));
        let pieces = stream::try_unfold(state, |state| async move {
            let Some(mut state) = state else { return Ok(None) };
            let (encoder, reading) = &mut *state;
            let mut out = Vec::new();
            let is_complete = encoder.next(reading, &mut out).await?;
            Ok(Some((out.into(), (!is_complete).then_some(state))))
        });
        Self::Pieces {
            pieces: pieces.boxed(),
            left: stored,
            is_exact: false,
        }
    }

    /// Pieces with this many bytes together, if that is known.
    pub(super) fn pieces(
        pieces: impl Stream<Item = Result<Bytes, ReadFailure>> + Send + 'static,
        left: Option<u64>,
    ) -> Self {
        Self::Pieces {
            pieces: pieces.boxed(),
            left: left.unwrap_or(0),
            is_exact: left.is_some(),
        }
    }
}

impl From<Bytes> for ResponseBody {
    fn from(bytes: Bytes) -> Self {
        Self::Full(bytes)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = ReadFailure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ReadFailure>>> {
        let piece = match self.get_mut() {
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(std::mem::take(bytes)))),
            Self::Pieces { pieces, left, .. } => pieces.as_mut().poll_next(cx).map_ok(|piece| {
                *left = left.saturating_sub(piece.len() as u64);
                piece
            }),
            Self::Boxed(body) => return body.as_mut().poll_frame(cx),
        };
        piece.map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.is_empty(),
            Self::Pieces { left, is_exact, .. } => *is_exact && *left == 0,
            Self::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Pieces { left, is_exact, .. } if *is_exact => SizeHint::with_exact(*left),
            Self::Pieces { left, .. } => {
                let mut hint = SizeHint::new();
                hint.set_lower(*left);
                hint
            }
            Self::Boxed(body) => body.size_hint(),
        }
    }
}
