//! Requests of model clients.

use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use http::{Method, Request, Response, StatusCode, request::Builder};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::events::{Event, Events};
use super::{Client, OptionalHeader, is_true, long_names, not_done, request, rfc3339, text, unanswered, with_policy};
use crate::client::{error_code, malformed};
use crate::history::{Action, Answer, BucketOp, Ending, Live, NewStream, Op, OwnCall, OwnReply, Policy, Write};
use crate::transport::{Piece, Pieces};

/// A condition that matches what this entity tag does, in one of the forms of RFC 9110. The other tags are of no stream.
fn condition(tag: &str, form: u32) -> String {
    match form % 4 {
        0 if tag != "*" => format!("\"other\", {tag}"),
        1 if tag != "*" => format!("{tag}\t,W/\"a,b\" ,, \"\""),
        _ => tag.to_owned(),
    }
}

impl Client {
    /// Sends a request to a stream that only this client uses. Returns the id of its event, too.
    pub async fn own(&self, node: usize, stream: &Arc<str>, call: &OwnCall) -> (u32, Ending) {
        let id = self.begin(node, stream, Op::Bucket(BucketOp::OfSoleUser(Box::new(call.clone()))));
        let (request, body) = self.own_request(stream, call);
        let request = request
            .optional_header("If-Match", call.if_match.as_ref().map(|tag| condition(tag, id)))
            .optional_header(
                "If-None-Match",
                call.if_none_match.as_ref().map(|tag| condition(tag, id)),
            );
        let ending = match request.body(body) {
            Err(error) => malformed(error),
            Ok(request) if call.is_for_events() => self.own_events(node, request, call).await,
            Ok(request) => {
                // An append waits for a missing predecessor, and anew if the leader changes.
                let may_wait = matches!(&call.action, Action::Append(write) if write.producer.is_some());
                let deadline = self.deadline * if may_wait { 2 } else { 1 };
                let response = self.transport.call_slowly(node, request, call.pause, deadline);
                response
                    .await
                    .map_or_else(unanswered, |response| ending(call, &response))
            }
        };
        (id, self.end(id, ending))
    }

    async fn own_events(&self, node: usize, request: Request<Bytes>, call: &OwnCall) -> Ending {
        match self.transport.open(node, request, self.deadline).await {
            Err(error) => unanswered(error),
            Ok(response) if response.status() == StatusCode::OK => {
                let base64 = text(response.headers(), "Stream-SSE-Data-Encoding").is_some();
                let events = Events::new(base64, self.bare_events);
                match up_to_the_tail(response.into_body(), events, self.deadline).await {
                    Some(reply) => done(OwnReply { base64, ..reply }),
                    None => Ending::Unknown("event stream interrupted before the tail".into()),
                }
            }
            Ok(response) => match self.whole(response).await {
                Ok(response) => ending(call, &response),
                Err(ending) => ending,
            },
        }
    }

    fn own_request(&self, stream: &str, call: &OwnCall) -> (Builder, Bytes) {
        let below = |what: &str| format!("/_default/{}/{what}", encoded(stream));
        match &call.action {
            Action::Create(new) => self.create_own(stream, new),
            Action::Append(write) => with_write(request(Method::POST, path(stream)), write),
            Action::Delete => (request(Method::DELETE, path(stream)), Bytes::new()),
            Action::Head => (request(Method::HEAD, path(stream)), Bytes::new()),
            Action::Read {
                from,
                max_bytes,
                live,
                gzip,
            } => {
                let mut uri = format!("{}?offset={from}", path(stream));
                if let Some(max) = max_bytes {
                    uri.push_str(&format!("&max_bytes={max}"));
                }
                uri.push_str(match live {
                    Some(Live::LongPoll) => "&live=long-poll",
                    Some(Live::Sse) => "&live=sse",
                    None => "",
                });
                let request = request(Method::GET, uri).optional_header("Accept-Encoding", gzip.then_some("gzip"));
                (request, Bytes::new())
            }
            Action::Publish { at, blob } => {
                let uri = below(&format!("snapshot/{at:020}"));
                (request(Method::PUT, uri), blob.clone().into())
            }
            Action::Fetch { at } => (request(Method::GET, below(&format!("snapshot/{at:020}"))), Bytes::new()),
            Action::Trim { at } => (
                request(Method::PUT, below(&format!("retention/{at:020}"))),
                Bytes::new(),
            ),
        }
    }

    fn create_own(&self, stream: &str, new: &NewStream) -> (Builder, Bytes) {
        let expires_at = new.expires_ms.zip(self.transport.epoch_ms());
        let source = new.source.as_ref();
        let request = request(Method::PUT, path(stream))
            .optional_header("Stream-TTL", new.ttl_s)
            .optional_header(
                "Stream-Expires-At",
                expires_at.map(|(ms, epoch_ms)| rfc3339(epoch_ms + ms)),
            )
            .optional_header("Stream-Forked-From", source.map(|source| path(&source.stream)))
            .optional_header(
                "Stream-Fork-Offset",
                source.and_then(|source| source.offset).map(|at| format!("{at:020}")),
            )
            .optional_header(
                "Stream-Fork-Sub-Offset",
                source.filter(|source| source.sub > 0).map(|source| source.sub),
            );
        with_write(with_policy(request, new.keeps), &new.write)
    }
}

fn encoded(stream: &str) -> String {
    utf8_percent_encode(&long_names::on_the_server(stream), NON_ALPHANUMERIC).to_string()
}

fn path(stream: &str) -> String {
    super::path(&encoded(stream))
}

fn with_write(request: Builder, write: &Write) -> (Builder, Bytes) {
    let producer = write.producer.as_ref();
    let request = request
        .header("Content-Type", &write.content_type)
        .optional_header("Content-Encoding", write.gzip.then_some("gzip"))
        .optional_header("Stream-Closed", write.close.then_some("true"))
        .optional_header("Producer-Id", producer.map(|producer| &producer.id))
        .optional_header("Producer-Epoch", producer.map(|producer| producer.epoch))
        .optional_header("Producer-Seq", producer.map(|producer| producer.seq))
        .optional_header("Stream-Seq", write.seq.as_ref());
    let body = if write.gzip {
        in_gzip(&write.sent)
    } else {
        write.sent.clone()
    };
    (request, body.into())
}

fn in_gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.expect("memory takes all that is written")
}

/// Nothing if it is damaged: a compressed response is never empty.
fn from_gzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let decoded = GzDecoder::new(bytes).read_to_end(&mut plain);
    decoded.map(|_| plain).unwrap_or_default()
}

/// Whether an answer says nothing of the stream. After 408 the server may have begun to read.
fn is_unclear(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT
}

fn done(reply: OwnReply) -> Ending {
    Ending::Done(Answer::Own(Box::new(reply)))
}

fn ending(call: &OwnCall, response: &Response<Bytes>) -> Ending {
    match is_unclear(response.status()) {
        true => not_done(&Op::Head, response),
        false => done(reply(call, response)),
    }
}

/// The last control event, with the data before it; `None` if there is none, or the response broke off or stalled before the tail.
async fn up_to_the_tail(mut body: Box<dyn Pieces>, mut events: Events, timeout: Duration) -> Option<OwnReply> {
    let (mut last, mut data, mut confirmed) = (None::<OwnReply>, Vec::new(), 0);
    while !last.as_ref().is_some_and(|reply| reply.up_to_date) {
        let bytes = match body.next(timeout).await {
            Piece::Bytes(bytes) => bytes,
            Piece::End => break,
            Piece::Late | Piece::Broken(_) => return None,
        };
        for event in events.take(&bytes) {
            match event {
                Event::Data(piece) => data.push(piece),
                // It differs from what is stored.
                Event::Garbage(what) => data.push(what.into()),
                Event::Control {
                    next,
                    up_to_date,
                    closed,
                } => {
                    confirmed = data.len();
                    last = Some(OwnReply {
                        status: 200,
                        next: next.parse().ok(),
                        up_to_date: up_to_date || closed,
                        closed,
                        ..OwnReply::default()
                    });
                }
            }
        }
    }
    data.truncate(confirmed);
    Some(OwnReply { events: data, ..last? })
}

fn reply(call: &OwnCall, response: &Response<Bytes>) -> OwnReply {
    let headers = response.headers();
    let number = |name| text(headers, name).and_then(|value| value.parse::<u64>().ok());
    let is_error = response.status().is_client_error();
    let status = response.status().as_u16();
    let is_compressed = text(headers, "Content-Encoding").is_some();
    let etag = text(headers, "ETag");
    OwnReply {
        status,
        code: match (&call.action, status) {
            // It has no body.
            (Action::Head, 404) => "stream_not_found".into(),
            (Action::Head, 410) => "stream_gone".into(),
            (Action::Head, 412) => "precondition_failed".into(),
            _ if is_error => error_code(response.body()),
            _ => String::new(),
        },
        next: number("Stream-Next-Offset"),
        closed: is_true(headers, "Stream-Closed"),
        up_to_date: is_true(headers, "Stream-Up-To-Date"),
        etag: match is_compressed {
            true => etag.map(|etag| etag.trim_start_matches("W/").to_owned()),
            false => etag,
        },
        content_type: text(headers, "Content-Type"),
        ttl_s: number("Stream-TTL").and_then(|ttl_s| ttl_s.try_into().ok()),
        keeps: Policy {
            age_s: number("Stream-Retention-Age").and_then(|age_s| age_s.try_into().ok()),
            bytes: number("Stream-Retention-Bytes"),
        },
        is_fresh: text(headers, "Cache-Control").is_some_and(|caching| caching.contains("max-age")),
        earliest: number("Stream-Earliest-Offset"),
        snapshot: number("Stream-Snapshot-Offset"),
        producer: number("Producer-Epoch").zip(number("Producer-Seq")),
        expected: number("Producer-Expected-Seq"),
        body: match call.action {
            Action::Read { .. } if is_compressed => from_gzip(response.body()),
            Action::Read { .. } | Action::Fetch { .. } if !is_error => response.body().to_vec(),
            _ => Vec::new(),
        },
        ..OwnReply::default()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::transport::Fut;

    impl Pieces for std::array::IntoIter<Piece, 2> {
        fn next(&mut self, _: Duration) -> Fut<'_, Piece> {
            Box::pin(std::future::ready(Iterator::next(self).unwrap_or(Piece::End)))
        }
    }

    #[test]
    fn events_before_the_tail_are_a_response_only_if_the_server_ends_them() {
        let control = Bytes::from("event: control\ndata: {\"streamNextOffset\":\"5\"}\n\n");
        for (last, is_response) in [
            (Piece::End, true),
            (Piece::Late, false),
            (Piece::Broken("reset".into()), false),
        ] {
            let body = Box::new([Piece::Bytes(control.clone()), last].into_iter());
            let reply = up_to_the_tail(body, Events::new(false, false), Duration::ZERO).now_or_never();
            assert_eq!(reply.expect("all pieces are ready").is_some(), is_response);
        }
    }
}
