//! Appends the rest of a source to a stream, and reads it back.
//!
//! Every write is conditional on the `ETag` of the previous one, so it never follows another client's data. Its
//! producer id names the source's incarnation, and its epoch is the offset at which it ends. That makes a retry a
//! duplicate, and lets a later run recognize an unmodified copy without reading it: see [`Appender::is_copy`].

use std::cell::{Cell, RefCell};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::join3;
use http::{Method, request::Builder};
use node::stream::BLOB_BYTES_MAX;

use super::{
    CHANGED, PIECE_BYTES, SourceStream, StreamInfo, conflict, messages,
    model::{number, with},
    report::Report,
    server_stream::ServerStream,
};
use crate::cli::{client::header, failure::Failure};

/// No server accepts a longer message.
const MESSAGE_BYTES_MAX: u64 = BLOB_BYTES_MAX;

pub(super) struct Appender<'a> {
    stream: &'a ServerStream<'a>,
    source: &'a StreamInfo,
    tail: Cell<u64>,
    etag: RefCell<String>,
    /// Halved whenever the destination rejects an append for its size.
    append_bytes: Cell<usize>,
}

impl<'a> Appender<'a> {
    pub(super) fn new(stream: &'a ServerStream<'a>, source: &'a StreamInfo) -> Self {
        Self {
            stream,
            source,
            tail: Cell::new(stream.info.tail()),
            etag: RefCell::new(stream.etag.clone()),
            append_bytes: Cell::new(usize::MAX),
        }
    }

    fn post(&self, epoch: u64, etag: &str) -> Builder {
        let incarnation = self.source.incarnation.as_deref().unwrap_or("unknown");
        self.stream
            .request(Method::POST, &self.stream.url)
            .header("producer-id", format!("holdfast-copy-{incarnation}"))
            .header("producer-epoch", epoch)
            .header("producer-seq", 0)
            .header("if-match", etag)
    }

    /// Whether the stream's last write was a copy from this incarnation of the source. The probe repeats the numbers of
    /// such a write under a precondition that never holds: it is either acknowledged as a duplicate, or rejected.
    pub(super) async fn is_copy(&self) -> Result<bool, Failure> {
        if self.source.incarnation.is_none() || self.tail.get() == 0 {
            return Ok(false);
        }
        let epoch = self.tail.get() + u64::from(self.stream.info.closed);
        let probe = || {
            self.post(epoch, "\"never\"")
                .header("stream-closed", "true")
                .header("content-length", 0)
        };
        match self.stream.remote.call(probe).await {
            Err(failure) if matches!(failure.status(), Some(403 | 409 | 412)) => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Appends and closes. Returns whether there was anything to do.
    pub(super) async fn copy(&self, source: &mut impl SourceStream, report: &Report) -> Result<bool, Failure> {
        let mut pieces = Pieces {
            offset: self.tail.get(),
            rest: BytesMut::new(),
            is_json: self.source.is_json(),
        };
        let (mut piece, mut written) = (pieces.next(source).await?, Bytes::new());
        while !piece.is_empty() || !written.is_empty() {
            let verifying = self.verify(self.tail.get(), written);
            let (appended, next, verified) = join3(self.append(piece.clone()), pieces.next(source), verifying).await;
            appended.and(verified)?;
            report.add_bytes(piece.len());
            (written, piece) = (piece, next?);
        }
        let closes = self.source.closed && !self.stream.info.closed;
        if closes {
            let close = || {
                let request = self.post(self.tail.get() + 1, &self.etag.borrow());
                let request = request.header("stream-closed", "true").header("content-length", 0);
                with(request, "stream-close-reason", self.source.close_reason.as_ref())
            };
            self.write(close, Bytes::new(), self.tail.get()).await?;
        }
        Ok(closes || self.tail.get() > self.stream.info.tail())
    }

    async fn append(&self, mut stored: Bytes) -> Result<(), Failure> {
        while !stored.is_empty() {
            let mut len = stored.len().min(self.append_bytes.get());
            let (least, body) = if self.source.is_json() {
                let first = messages::first_len(&stored);
                len = messages::whole_len(&stored[..len]).max(first);
                (first, messages::body(&stored.slice(..len)))
            } else {
                (1, stored.slice(..len))
            };
            let end = self.tail.get() + len as u64;
            let request = || {
                self.post(end, &self.etag.borrow())
                    .header("content-type", &self.source.content_type)
            };
            match self.write(request, body, end).await {
                Ok(()) => stored.advance(len),
                Err(failure) if len > least && is_too_large(&failure) => self.append_bytes.set(len / 2),
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    async fn write(&self, request: impl Fn() -> Builder, body: Bytes, end: u64) -> Result<(), Failure> {
        match self.stream.remote.send(request, body).await {
            Ok(response) if number(response.headers(), "stream-next-offset") == Some(end) => {
                self.tail.set(end);
                self.etag
                    .replace(header(response.headers(), "etag").unwrap_or_default().to_owned());
                Ok(())
            }
            Err(failure) if !matches!(failure.status(), Some(404 | 412)) && failure.code() != "producer_fenced" => {
                Err(failure)
            }
            _ => Err(conflict("another client changed the destination during the copy")),
        }
    }

    /// Checks that the stream has these bytes before `end`.
    async fn verify(&self, end: u64, mut expected: Bytes) -> Result<(), Failure> {
        while !expected.is_empty() {
            let start = end - expected.len() as u64;
            match self.stream.read_range(start, end).await {
                Ok(actual) if expected.starts_with(&actual) => expected.advance(actual.len()),
                Ok(_) => {
                    let message =
                        format!("verification failed after offset {start}: delete the destination, and repeat");
                    return Err(Failure::refused("verification_failed", message));
                }
                // Retention has trimmed them already.
                Err(failure) if failure.code() == CHANGED && !self.stream.info.retention.is_none() => break,
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}

fn is_too_large(failure: &Failure) -> bool {
    failure.status() == Some(413) || matches!(failure.code(), "json_too_many_messages" | "json_too_deep")
}

/// Divides a source into appends.
struct Pieces {
    /// Of the next read.
    offset: u64,
    rest: BytesMut,
    is_json: bool,
}

impl Pieces {
    /// Whole messages; empty at the tail.
    async fn next(&mut self, source: &mut impl SourceStream) -> Result<Bytes, Failure> {
        let mut whole = 0;
        while whole < PIECE_BYTES / 2 {
            let chunk = source.read(self.offset).await?;
            if (chunk.is_empty() && whole < self.rest.len()) || self.rest.len() as u64 > MESSAGE_BYTES_MAX {
                return Err(Failure::refused(
                    "invalid_json",
                    "the source has an unterminated JSON message",
                ));
            }
            if chunk.is_empty() {
                break;
            }
            self.offset += chunk.len() as u64;
            let len = if self.is_json {
                messages::whole_len(&chunk)
            } else {
                chunk.len()
            };
            if len > 0 {
                whole = self.rest.len() + len;
            }
            self.rest.extend_from_slice(&chunk);
        }
        Ok(self.rest.split_to(whole).freeze())
    }
}
