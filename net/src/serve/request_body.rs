//! Request body that knows whether it was read to its end.
//!
//! Over HTTP/1 the next request follows the body. What a service leaves unread is read and discarded, up to a time limit; after
//! that the response says that the connection closes.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, HeaderValue};
use http::request::Parts;
use http::{Response, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::input_end::InputEnd;
use crate::rt;

/// How long the rest of a body is read and discarded: a client that is still sending a refused body should receive the response,
/// not a reset connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a request. After the service has used it, call [`RequestBody::finish`].
#[derive(Debug)]
pub struct RequestBody<B = Incoming> {
    body: B,
    version: Version,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The client waits for `100 Continue`, which the first read sends.
    AwaitsContinue,
    Reading,
    Ended,
    /// The body is incomplete or its framing is wrong.
    Broken,
}

impl<B: Body<Data = Bytes> + Unpin> RequestBody<B> {
    /// The body that belongs to this request head.
    pub fn new(head: &Parts, body: B) -> Self {
        let expected = head.headers.get(EXPECT);
        let progress = if body.is_end_stream() {
            Progress::Ended
        } else if expected.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue")) {
            Progress::AwaitsContinue
        } else {
            Progress::Reading
        };
        Self {
            body,
            version: head.version,
            progress,
        }
    }

    /// Discards the rest of the body, for a limited time. If its end isn't reached, the response gets `Connection: close`, since
    /// further requests on the connection can't be parsed. (HTTP/2 has separate streams and doesn't need this.)
    pub async fn finish<R>(&mut self, response: &mut Response<R>) {
        if self.progress == Progress::Reading {
            let rest = async { while let Some(Ok(_)) = self.frame().await {} };
            // `progress` shows whether the end was reached.
            let _ = rt::timeout(DRAIN_TIMEOUT, rest).await;
        }
        if self.progress != Progress::Ended && self.version <= Version::HTTP_11 {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
            response.extensions_mut().remove::<InputEnd>();
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.progress == Progress::AwaitsContinue {
            self.progress = Progress::Reading;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.progress = match &frame {
            None => Progress::Ended,
            Some(Err(_)) => Progress::Broken,
            Some(Ok(_)) if self.body.is_end_stream() => Progress::Ended,
            Some(Ok(_)) => Progress::Reading,
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
