//! Live reads: long-polls and server-sent events.
//!
//! They are recorded as reads, because what they return must be the content of the stream at some time between their beginning and
//! their end. So every property of reads is checked for them, too.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response};

use super::events::{Event, Events};
use super::{Client, Cursor, malformed, not_done, path, request, response, text, unanswered};
use crate::history::{Answer, Ending, Live, Op, Seen};
use crate::record::Format;
use crate::transport::{Piece, Pieces};

impl Client {
    /// One long-poll; moves the cursor behind what it returned. The server may take as long as `patience`.
    pub async fn long_poll(&self, node: usize, stream: &Arc<str>, cursor: &mut Cursor, patience: Duration) -> Ending {
        let id = self.begin(node, stream, Op::Read(cursor.read(false, Some(Live::LongPoll))));
        let uri = format!("{}?live=long-poll&offset={}", path(stream), cursor.from);
        let ending = match self.get(node, uri, patience).await {
            Ok(response) if matches!(response.status().as_u16(), 200 | 204) => {
                response::records(stream, &response, cursor)
            }
            Ok(response) => not_done(&Op::Head, &response),
            Err(ending) => ending,
        };
        self.end(id, ending)
    }

    /// Events for the time `span`, or until the server ends them; moves the cursor to the last position that the server reported.
    /// Whatever came before the response broke off is an answer.
    pub async fn events(&self, node: usize, stream: &Arc<str>, cursor: &mut Cursor, span: Duration) -> Ending {
        let id = self.begin(node, stream, Op::Read(cursor.read(false, Some(Live::Sse))));
        let until_ns = self.transport.now_ns() + u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        let uri = format!("{}?live=sse&offset={}", path(stream), cursor.from);
        let ending = match self.open(node, uri).await {
            Ok(response) => self.receive_events(stream, response, cursor, until_ns).await,
            Err(ending) => ending,
        };
        self.end(id, ending)
    }

    /// A successful response in pieces, or the outcome of a call without one.
    async fn open(&self, node: usize, uri: String) -> Result<Response<Box<dyn Pieces>>, Ending> {
        let request = request(Method::GET, uri).body(Bytes::new()).map_err(malformed)?;
        let response = self
            .transport
            .open(node, request, self.deadline)
            .await
            .map_err(unanswered)?;
        if response.status().as_u16() == 200 {
            return Ok(response);
        }
        Err(match self.whole(response).await {
            Ok(response) => not_done(&Op::Head, &response),
            Err(ending) => ending,
        })
    }

    /// A response with all of its body, or the outcome of a call whose response breaks off.
    pub(super) async fn whole(&self, response: Response<Box<dyn Pieces>>) -> Result<Response<Bytes>, Ending> {
        let (head, mut body) = response.into_parts();
        let mut whole = Vec::new();
        loop {
            match body.next(self.deadline).await {
                Piece::Bytes(bytes) => whole.extend_from_slice(&bytes),
                Piece::End => return Ok(Response::from_parts(head, whole.into())),
                Piece::Late | Piece::Broken(_) => return Err(Ending::Unknown("response truncated".into())),
            }
        }
    }

    async fn receive_events(
        &self,
        stream: &str,
        response: Response<Box<dyn Pieces>>,
        cursor: &mut Cursor,
        until_ns: u64,
    ) -> Ending {
        let format = Format::of(stream);
        let base64 = text(response.headers(), "Stream-SSE-Data-Encoding").is_some();
        let mut body = response.into_body();
        let mut events = Events::new(base64, self.bare_events);
        // Only bytes are encoded; text and JSON are sent as they are.
        let mut wrong_encoding = (base64 != (format == Format::Bytes))
            .then(|| format!("wrong event encoding for the content type (base64: {base64})"));
        // Data alone is no answer: only a control event says where it ends.
        let (mut seen, mut has_begun) = (Seen::default(), false);
        // Data since the last control event. In JSON each piece is an array of its own.
        let mut data: Vec<Vec<u8>> = Vec::new();
        let first_by_ns = self.transport.now_ns() + self.deadline.as_nanos() as u64;
        loop {
            // The first event may take as long as any answer, because old data may come from the object store.
            let until_ns = if has_begun { until_ns } else { until_ns.max(first_by_ns) };
            let left_ns = until_ns.saturating_sub(self.transport.now_ns());
            let bytes = match body.next(Duration::from_nanos(left_ns)).await {
                Piece::Bytes(bytes) => bytes,
                Piece::Late | Piece::End => break,
                Piece::Broken(why) => {
                    seen.broke_off = Some(why);
                    break;
                }
            };
            seen.heard_ns = Some(self.transport.now_ns());
            for event in events.take(&bytes) {
                has_begun |= !matches!(event, Event::Data(_));
                match event {
                    Event::Data(piece) => data.push(piece),
                    Event::Control {
                        next,
                        up_to_date,
                        closed,
                    } => {
                        let next = super::position(&next).to_owned();
                        for piece in data.drain(..) {
                            let (tags, garbage) = cursor.advance(format, &piece);
                            seen.bytes += format.stored_bytes(&piece);
                            seen.tags.extend(tags);
                            seen.garbage = garbage.or(seen.garbage.take());
                        }
                        seen.garbage = seen.garbage.take().or(wrong_encoding.take());
                        seen.next.clone_from(&next);
                        // The end of a closed stream is a tail, too.
                        seen.up_to_date = up_to_date || closed;
                        seen.closed = closed;
                        cursor.from = next;
                    }
                    Event::Garbage(what) => seen.garbage = seen.garbage.take().or(Some(what)),
                }
            }
            if left_ns == 0 {
                break;
            }
        }
        if !has_begun {
            return Ending::Unknown("response ended before the first event".into());
        }
        seen.after = cursor.before;
        seen.inside_a_record = cursor.parser.inside_a_record();
        Ending::Done(Answer::Read(seen))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use http::Request;

    use super::*;
    use crate::history::Recorder;
    use crate::record::Tag;
    use crate::transport::{Fut, Transport, TransportError};

    /// Responds to every request with these bytes.
    struct Fixed(String);

    impl Transport for Fixed {
        fn call(
            &self,
            _: usize,
            _: Request<Bytes>,
            _: Duration,
        ) -> Fut<'_, Result<http::Response<Bytes>, TransportError>> {
            unreachable!("events come in pieces")
        }

        fn open(
            &self,
            _: usize,
            _: Request<Bytes>,
            _: Duration,
        ) -> Fut<'_, Result<http::Response<Box<dyn Pieces>>, TransportError>> {
            let body: Box<dyn Pieces> = Box::new(Some(Bytes::from(self.0.clone())));
            Box::pin(std::future::ready(Ok(http::Response::new(body))))
        }

        fn now_ns(&self) -> u64 {
            0
        }

        fn sleep(&self, _: Duration) -> Fut<'_, ()> {
            Box::pin(std::future::ready(()))
        }
    }

    #[test]
    fn each_data_event_of_json_before_a_control_event_is_an_array() {
        let tags = [1, 2].map(|number| Tag { client: 1, number });
        let events = tags.map(|tag| {
            let record = Format::Json.record(tag, 40);
            format!("event: data\ndata: [{}]\n\n", String::from_utf8_lossy(&record))
        });
        let control = "event: control\ndata: {\"streamNextOffset\":\"80\",\"upToDate\":true}\n\n";
        let transport = Fixed(events.concat() + control);
        let mut client = Client::new(1, Arc::new(transport), Recorder::new(true), Duration::from_secs(1));
        let mut cursor = client.from_the_beginning();
        let stream = "log-1".into();
        let read = client.events(0, &stream, &mut cursor, Duration::from_secs(1));
        let Some(Ending::Done(Answer::Read(seen))) = read.now_or_never() else {
            panic!("all pieces are ready");
        };
        assert_eq!((&seen.tags[..], seen.garbage, seen.bytes), (&tags[..], None, 80));
    }
}
