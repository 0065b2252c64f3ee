//! Client of durable streams. Every call is recorded, and ends as done, refused or unknown.
//!
//! Unknown are the outcomes of a timeout, a lost connection, a 504 or any other 5xx after the request was sent: a write may have taken
//! effect, may do so later, or never. Refused are only calls that certainly had no effect: those never sent, and those the server refused.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::request::Builder;
use http::{Method, Request, Response};

use crate::history::{Answer, Append, BucketOp, Create, Ending, Fork, Live, Op, Policy, Read, Recorder, Refusal};
use crate::record::{Content, Format, LEN_MIN, Parser, Tag};
use crate::transport::{Transport, TransportError};

pub mod batch;
mod events;
mod live;
pub(crate) mod long_names;
mod own;
mod response;
pub mod sse;

pub(crate) use response::{error_code, is_true, not_done, offset, position, text};

/// The offset that means the beginning.
pub const BEGINNING: &str = "-1";

/// One client. It has one call at a time.
pub struct Client {
    /// Its number, unique in the run.
    pub id: u32,
    /// The connection to the nodes.
    pub transport: Arc<dyn Transport>,
    /// The recorder of its calls.
    pub recorder: Recorder,
    /// How long it waits for an answer.
    pub deadline: Duration,
    /// Whether the server keeps only the value of a number in JSON and may write `1.50` as `1.5`, which the protocol allows.
    pub numbers_anew: bool,
    /// Whether the server puts no space behind `data:` in events. By the standard, a line of text that begins with a space loses it then,
    /// which the checkers report. With this option such a space is kept.
    pub bare_events: bool,
    tags: u32,
    sessions: u32,
}

/// The position of a reader between two GETs.
#[derive(Clone, Debug)]
pub struct Cursor {
    pub(crate) from: String,
    pub(crate) session: u32,
    pub(crate) before: Option<Content>,
    parser: Parser,
}

impl Client {
    /// A client without any calls.
    #[must_use]
    pub fn new(id: u32, transport: Arc<dyn Transport>, recorder: Recorder, deadline: Duration) -> Self {
        Self {
            id,
            transport,
            recorder,
            deadline,
            numbers_anew: false,
            bare_events: false,
            tags: 0,
            sessions: 0,
        }
    }

    /// An unused tag.
    pub fn tag(&mut self) -> Tag {
        self.tags += 1;
        Tag {
            client: self.id,
            number: self.tags,
        }
    }

    /// An append of a new record of this length.
    pub(crate) fn new_append(&mut self, stream: &str, len: u32) -> Append {
        Append {
            tag: Some(self.tag()),
            len,
            content_type: Format::of(stream).content_type().into(),
            ..Append::default()
        }
    }

    /// A create with a new record, so that reads show which creation of the stream they saw.
    pub(crate) fn new_create(&mut self, stream: &str, len: u32) -> Create {
        Create {
            tag: Some(self.tag()),
            len,
            content_type: Format::of(stream).content_type().into(),
            ..Create::default()
        }
    }

    /// Creates a stream.
    pub async fn create(&self, node: usize, stream: &Arc<str>, create: Create) -> Ending {
        let body = create.tag.map(|tag| Format::of(stream).body(tag, create.len));
        let uri = if create.in_bucket {
            format!("/{stream}")
        } else {
            path(stream)
        };
        let expires_at = create.expires_ms.zip(self.transport.epoch_ms());
        let request = request(Method::PUT, uri)
            .header("Content-Type", &create.content_type)
            .optional_header("Stream-Closed", create.closed.then_some("true"))
            .optional_header("Stream-TTL", create.ttl_s)
            .optional_header(
                "Stream-Expires-At",
                expires_at.map(|(ms, epoch_ms)| rfc3339(epoch_ms + ms)),
            );
        let request = with_policy(request, create.keeps.unwrap_or_default());
        self.call(node, stream, Op::Create(create), request, body.unwrap_or_default())
            .await
    }

    /// Creates a stream as a fork of another, which has the same format.
    pub async fn fork(&self, node: usize, stream: &Arc<str>, fork: Fork) -> Ending {
        let format = Format::of(stream);
        let body = format.body(fork.tag, fork.len);
        // In JSON the sub-offset is a number of messages.
        let sub = match format {
            Format::Json => fork.sub / u64::from(LEN_MIN),
            Format::Bytes | Format::Text => fork.sub,
        };
        let request = request(Method::PUT, path(stream))
            .header("Stream-Forked-From", path(&fork.source))
            .optional_header("Stream-Fork-Offset", fork.offset.map(|offset| format!("{offset:020}")))
            .optional_header("Stream-Fork-Sub-Offset", (fork.sub > 0).then_some(sub));
        self.call(node, stream, Op::Fork(fork), request, body).await
    }

    /// Appends, closes, or both.
    pub async fn append(&self, node: usize, stream: &Arc<str>, append: Append) -> Ending {
        let body = append
            .tag
            .map(|tag| Format::of(stream).bodies(tag, append.len, append.more));
        let content_type = Some(&append.content_type).filter(|content_type| !content_type.is_empty());
        let producer = append.producer.as_ref();
        let request = request(Method::POST, path(stream))
            .optional_header("Content-Type", content_type)
            .optional_header("Stream-Closed", append.close.then_some("true"))
            .optional_header("Producer-Id", producer.map(|producer| &producer.id))
            .optional_header("Producer-Epoch", producer.map(|producer| producer.epoch))
            .optional_header("Producer-Seq", producer.map(|producer| producer.seq))
            .optional_header("Stream-Seq", append.seq.as_ref())
            .optional_header("If-Match", append.if_match.as_ref());
        self.call(node, stream, Op::Append(append), request, body.unwrap_or_default())
            .await
    }

    /// Deletes a stream.
    pub async fn delete(&self, node: usize, stream: &Arc<str>) -> Ending {
        let request = request(Method::DELETE, path(stream));
        self.call(node, stream, Op::Delete, request, Bytes::new()).await
    }

    /// Sends a request to a bucket.
    pub async fn bucket(&self, node: usize, bucket: &Arc<str>, op: BucketOp) -> Ending {
        let uri = format!("/{bucket}");
        let request = match &op {
            BucketOp::OfSoleUser(call) => return Box::pin(self.own(node, bucket, call)).await.1,
            BucketOp::Make => request(Method::PUT, uri),
            BucketOp::MakeKeeping(policy) => with_policy(request(Method::PUT, uri), *policy),
            BucketOp::Drop => request(Method::DELETE, uri),
            BucketOp::Count => request(Method::GET, uri),
            BucketOp::List { prefix, after, limit } => {
                let query = format!("prefix={prefix}&after={after}&limit={limit}");
                request(Method::GET, format!("{uri}/streams?{query}"))
            }
        };
        self.call(node, bucket, Op::Bucket(op), request, Bytes::new()).await
    }

    /// Asks for the tail of a stream.
    pub async fn head(&self, node: usize, stream: &Arc<str>) -> Ending {
        let request = request(Method::HEAD, path(stream));
        self.call(node, stream, Op::Head, request, Bytes::new()).await
    }

    /// A cursor at the beginning of a stream.
    pub fn from_the_beginning(&mut self) -> Cursor {
        Cursor {
            before: Some(Content::default()),
            ..self.from_offset(BEGINNING)
        }
    }

    /// The same for a stream that may be a fork, in which records may be cut short.
    pub fn from_the_beginning_of_a_fork(&mut self) -> Cursor {
        Cursor {
            parser: Parser::of_a_fork(),
            ..self.from_the_beginning()
        }
    }

    /// A cursor at an offset from an answer. The content before it is unknown.
    pub fn from_offset(&mut self, offset: &str) -> Cursor {
        self.sessions += 1;
        Cursor {
            from: offset.into(),
            session: self.sessions,
            before: None,
            parser: Parser::default().with_numbers_anew(self.numbers_anew),
        }
    }

    /// One GET; moves the cursor behind what it returned.
    pub async fn read(&self, node: usize, stream: &Arc<str>, cursor: &mut Cursor, local: bool) -> Ending {
        let consistency = if local { "&consistency=local" } else { "" };
        let uri = format!("{}?offset={}{consistency}", path(stream), cursor.from);
        let id = self.begin(node, stream, Op::Read(cursor.read(local, None)));
        let ending = match self.get(node, uri, self.deadline).await {
            Ok(response) if response.status().as_u16() == 200 => response::records(stream, &response, cursor),
            Ok(response) => not_done(&Op::Head, &response),
            Err(ending) => ending,
        };
        self.end(id, ending)
    }

    /// GETs until the tail is reached, or one fails; returns the outcome of the last one.
    pub async fn read_to_tail(&self, node: usize, stream: &Arc<str>, cursor: &mut Cursor, local: bool) -> Ending {
        loop {
            let from = cursor.from.clone();
            let ending = self.read(node, stream, cursor, local).await;
            match &ending {
                // Without progress the loop would never end.
                Ending::Done(Answer::Read(seen)) if !seen.up_to_date && seen.next != from => {}
                _ => return ending,
            }
        }
    }

    /// Records the beginning of a call, and returns the event's id.
    pub(crate) fn begin(&self, node: usize, stream: &Arc<str>, op: Op) -> u32 {
        self.recorder.invoke(self.id, node, stream, op, self.transport.now_ns())
    }

    /// Records the end of a call, and returns its outcome.
    pub(crate) fn end(&self, id: u32, ending: Ending) -> Ending {
        self.recorder.end(id, ending.clone(), self.transport.now_ns());
        ending
    }

    /// The response to a GET, or the outcome of a call without one.
    pub(crate) async fn get(&self, node: usize, uri: String, deadline: Duration) -> Result<Response<Bytes>, Ending> {
        let request = request(Method::GET, uri).body(Bytes::new()).map_err(malformed)?;
        self.transport.call(node, request, deadline).await.map_err(unanswered)
    }

    pub(crate) async fn call(&self, node: usize, stream: &Arc<str>, op: Op, request: Builder, body: Bytes) -> Ending {
        self.call_slowly(node, stream, op, request, body, Duration::ZERO).await
    }

    /// The same, with a pause in the middle of the body.
    pub(crate) async fn call_slowly(
        &self,
        node: usize,
        stream: &Arc<str>,
        op: Op,
        request: Builder,
        body: Bytes,
        pause: Duration,
    ) -> Ending {
        let id = self.begin(node, stream, op.clone());
        let ending = match request.body(body) {
            Err(error) => malformed(error),
            Ok(request) => match self.transport.call_slowly(node, request, pause, self.deadline).await {
                Ok(response) => response::outcome(&op, &response),
                Err(error) => unanswered(error),
            },
        };
        self.end(id, self.recorder.credited(id, ending.clone()));
        ending
    }
}

impl Cursor {
    /// Moves behind these bytes, and returns the records that they complete, and a description of anything else.
    fn advance(&mut self, format: Format, bytes: &[u8]) -> (Vec<Tag>, Option<String>) {
        match self.parser.take_as(format, bytes) {
            Ok(tags) => {
                let after = |before| tags.iter().copied().fold(before, Content::then);
                self.before = self.before.map(after);
                (tags, None)
            }
            Err(garbage) => (Vec::new(), Some(garbage.to_string())),
        }
    }

    /// A read from here on.
    pub(crate) fn read(&self, local: bool, live: Option<Live>) -> Read {
        Read {
            from: self.from.clone(),
            local,
            session: self.session,
            before: self.before,
            bootstrap: false,
            live,
        }
    }
}

pub(crate) fn request(method: Method, uri: String) -> Builder {
    Request::builder().method(method).uri(uri)
}

/// A header that only some requests have.
trait OptionalHeader {
    fn optional_header(self, name: &str, value: Option<impl ToString>) -> Self;
}

impl OptionalHeader for Builder {
    fn optional_header(self, name: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.header(name, value.to_string()),
            None => self,
        }
    }
}

fn with_policy(request: Builder, policy: Policy) -> Builder {
    request
        .optional_header("Stream-Retention-Age", policy.age_s)
        .optional_header("Stream-Retention-Bytes", policy.bytes)
}

fn path(stream: &str) -> String {
    format!("/v1/stream/{stream}")
}

/// A time in Unix milliseconds, as the protocol writes it.
fn rfc3339(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

/// The outcome of a call whose request can't be built.
fn malformed(error: http::Error) -> Ending {
    let code = format!("invalid request: {error}");
    Ending::Refused(Refusal::Other { status: 0, code })
}

/// The outcome of a call without a response.
fn unanswered(error: TransportError) -> Ending {
    if error.sent {
        Ending::Unknown(error.why)
    } else {
        Ending::Refused(Refusal::NotSent)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_are_written_in_utc_with_milliseconds() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_767_225_600_000, "2026-01-01T00:00:00.000Z"),
            (1_772_323_199_250, "2026-02-28T23:59:59.250Z"),
            (1_772_323_200_000, "2026-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(super::rfc3339(ms), text);
        }
    }
}
