//! Appends the rest of a source to a stream, and reads it back.
//!
//! No write follows another client's data, and each can be repeated. With history, it names its offset on the copy
//! route, and is conditional on there being no claim. Without, it is conditional on the `ETag` of the previous one, and
//! has a producer: see [`crate::lineage`].

use bytes::{Buf, Bytes};
use futures_util::future::join3;
use http::{Method, request::Builder};
use node_dataplane::copy_api::{self, CopySource, CopyStatus, IF_UNMODIFIED, Import, ProducerPage};

use crate::{
    CHANGED, Failure, Report, SourceStream, StreamInfo,
    client::{headers::with, response::header, target},
    conflict, lineage, messages,
    model::number,
    pieces::{Piece, Pieces},
    server_stream::ServerStream,
    turn::{LARGE, Turn},
};

pub(crate) struct Appender<'a> {
    stream: &'a ServerStream<'a>,
    source: &'a StreamInfo,
    /// `None` to write without history.
    identity: Option<CopySource>,
    report: &'a Report,
    /// The time of creation that the copy gets.
    created_ms: u64,
    tail: u64,
    etag: String,
    /// Whether the next write with history demands that no client has written. The first one cannot if one had already.
    is_conditional: bool,
    /// Whether writes without history have a [`lineage::stream_seq`].
    has_stream_seq: bool,
    /// Halved whenever the destination rejects a write for its size.
    write_bytes: usize,
    /// The size of the last single append that it has rejected.
    rejected_bytes: usize,
    /// The page that accompanies the next write at the source's tail.
    producers: ProducerPage,
}

impl<'a> Appender<'a> {
    pub(crate) fn new(
        stream: &'a ServerStream<'a>,
        source: &'a StreamInfo,
        has_history: bool,
        report: &'a Report,
    ) -> Self {
        Self {
            stream,
            source,
            identity: source.identity().filter(|_| has_history),
            report,
            // An earlier run may have restarted the retention. Newer data with an older age would end that at once.
            created_ms: match stream.version().and_then(|version| version.origin) {
                Some(origin) if Some(origin.source.incarnation) == source.token() => {
                    source.created_ms().max(stream.info.created_ms())
                }
                _ => source.created_ms(),
            },
            tail: stream.info.tail(),
            etag: stream.etag.clone(),
            is_conditional: match stream.version().and_then(|version| version.origin) {
                Some(origin) => origin.status != CopyStatus::Modified,
                None => stream.info.writer.as_ref().is_none_or(|it| it.stream_seq.is_none()),
            },
            has_stream_seq: false,
            write_bytes: usize::MAX,
            rejected_bytes: usize::MAX,
            producers: ProducerPage::default(),
        }
    }

    /// Makes retention by age count from now. The commit times stay, as for the data that a fork inherits.
    pub(crate) fn restart_retention(&mut self) {
        // The server lowers it to the present.
        self.created_ms = u64::MAX;
    }

    /// Makes a client's claim also stop the writes without history, unless the stream had one already.
    pub(crate) fn yield_to_claims(&mut self) {
        // A server without the copy route has no claims, and would not show that this `Stream-Seq` is no client's.
        self.has_stream_seq = self.stream.version().is_some() && self.stream.info.stream_seq().is_none();
    }

    /// Asks a server without the copy route whether the last write was a copy from the source. The request repeats the
    /// numbers of such a write under a precondition that never holds: it is a duplicate, or it is rejected.
    pub(crate) async fn wrote_last(&self) -> Result<bool, Failure> {
        let probe = || self.close(lineage::epoch(self.tail, self.stream.info.closed), "\"never\"");
        match self.stream.remote.call(probe).await {
            Err(failure) if matches!(failure.status(), Some(403 | 409 | 412)) => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Writes the data, and then the state of its writers.
    pub(crate) async fn copy(mut self, source: &mut dyn SourceStream, turn: Turn) -> Result<(), Failure> {
        let pieces = Pieces::new(self.source, self.tail).in_turn(turn);
        if self.identity.is_none() {
            self.append_all(pieces.merged(), source).await?;
            if self.source.closed && !self.stream.info.closed {
                let close = || self.close(lineage::epoch(self.tail, true), &self.etag);
                self.send(&close, Bytes::new(), self.tail).await?;
            }
            return Ok(());
        }
        self.producers = source.producers("").await?;
        if self.tail == self.source.tail() {
            self.write(&Piece::default()).await?;
        }
        self.append_all(pieces, source).await?;
        debug_assert_eq!(self.tail, self.source.tail(), "producers follow the last data");
        while let Some(after) = self.producers.next.take() {
            self.producers = source.producers(&after).await?;
            self.write(&Piece::default()).await?;
        }
        Ok(())
    }

    /// While a piece is written, the next one is read, and the previous one is read back.
    async fn append_all(&mut self, mut pieces: Pieces, source: &mut dyn SourceStream) -> Result<(), Failure> {
        let (mut next, mut written) = (pieces.next(source).await?, Bytes::new());
        while let Some(piece) = next {
            if written.len() > LARGE.get() {
                // In parallel, five such pieces would be in memory.
                verify(self.stream, self.tail, std::mem::take(&mut written)).await?;
            }
            let verifying = verify(self.stream, self.tail, written);
            written = piece.data.clone();
            let (appended, read, verified) = join3(self.append(piece), pieces.next(source), verifying).await;
            appended.and(verified)?;
            self.report.add_bytes(written.len());
            next = read?;
        }
        verify(self.stream, self.tail, written).await
    }

    async fn append(&mut self, mut piece: Piece) -> Result<(), Failure> {
        let is_json = self.source.is_json();
        while !piece.data.is_empty() {
            // An append is split only if one of its size has been rejected alone.
            let first = piece.appends.first().map_or(0, |append| append.len as usize);
            let whole = if first < self.rejected_bytes { first } else { 0 };
            let head = piece.head(self.write_bytes.max(whole), is_json);
            match self.write(&head).await {
                Ok(()) => {
                    if piece.remove(&head) {
                        self.report.omit(
                            "the boundaries of large appends",
                            "they exceed a limit of the destination",
                        );
                    }
                }
                Err(failure) if is_too_large(&failure) && head.head(0, is_json).data.len() < head.data.len() => {
                    self.write_bytes = head.data.len() / 2;
                    if head.appends.len() == 1 {
                        self.rejected_bytes = head.data.len();
                    }
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    async fn write(&mut self, piece: &Piece) -> Result<(), Failure> {
        let end = self.tail + piece.data.len() as u64;
        self.etag = if let Some(source) = self.identity {
            // A small stream thus gets its data, its producers and its close in one atomic write.
            let is_last = end == self.source.tail();
            let import = Import {
                records_end: false,
                source,
                created_at_ms: self.created_ms,
                offset: self.tail,
                appends: piece.appends.clone(),
                producers: if is_last {
                    self.producers.producers.clone()
                } else {
                    Vec::new()
                },
                finish: self
                    .source
                    .writer
                    .clone()
                    .filter(|_| is_last && self.producers.next.is_none()),
            };
            let url = target::resource(&self.stream.url, "copy")?;
            let condition = self.is_conditional.then_some(true);
            let request = || with(self.stream.request(Method::POST, &url), IF_UNMODIFIED, condition);
            self.send(&request, copy_api::encode(&import, &piece.data), end).await?
        } else {
            let body = if self.source.is_json() {
                messages::body(&piece.data)
            } else {
                piece.data.clone()
            };
            let request = || {
                self.post(lineage::epoch(end, false), &self.etag)
                    .header("content-type", &self.source.content_type)
            };
            self.send(&request, body, end).await?
        };
        self.tail = end;
        self.is_conditional = true;
        Ok(())
    }

    fn post(&self, epoch: u64, etag: &str) -> Builder {
        let seq = self.has_stream_seq.then(|| lineage::stream_seq(epoch));
        with(self.stream.request(Method::POST, &self.stream.url), "stream-seq", seq)
            .header("producer-id", lineage::producer_id(self.source))
            .header("producer-epoch", epoch)
            .header("producer-seq", 0)
            .header("if-match", etag)
    }

    fn close(&self, epoch: u64, etag: &str) -> Builder {
        let request = self
            .post(epoch, etag)
            .header("stream-closed", "true")
            .header("content-length", 0);
        with(request, "stream-close-reason", self.source.close_reason.as_ref())
    }

    /// Sends a write that ends at `end`, and returns the new `ETag`.
    async fn send(&self, request: &dyn Fn() -> Builder, body: Bytes, end: u64) -> Result<String, Failure> {
        // The copy route acknowledges a repetition with the present tail.
        let is_expected = |tail: u64| tail == end || (tail > end && self.identity.is_some());
        match self.stream.remote.send(request, body).await {
            Ok(response) if number(response.headers(), "stream-next-offset").is_some_and(is_expected) => {
                Ok(header(response.headers(), "etag").unwrap_or_default().to_owned())
            }
            Err(failure) if !is_lost_race(&failure) => Err(failure),
            _ => Err(conflict("another client changed the destination during the copy")),
        }
    }
}

/// Checks that the stream has these bytes before `end`.
async fn verify(stream: &ServerStream<'_>, end: u64, mut expected: Bytes) -> Result<(), Failure> {
    while !expected.is_empty() {
        let start = end - expected.len() as u64;
        match stream.reader().read_range(start, end).await {
            Ok(actual) if expected.starts_with(&actual) => expected.advance(actual.len()),
            Ok(_) => {
                let message = format!("verification failed after offset {start}: delete the destination, and repeat");
                return Err(Failure::refused("verification_failed", message));
            }
            // Retention has trimmed them already.
            Err(failure) if failure.code() == CHANGED && !stream.info.retention.is_none() => break,
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

fn is_lost_race(failure: &Failure) -> bool {
    failure.status() == Some(412) || matches!(failure.code(), "producer_fenced" | "stream_seq_conflict")
}

fn is_too_large(failure: &Failure) -> bool {
    failure.status() == Some(413) || matches!(failure.code(), "json_too_many_messages" | "json_too_deep")
}
