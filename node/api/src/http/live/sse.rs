//! Server-sent events: a response that goes on with the stream, and ends with it or after a while.
//!
//! Readers at the tail share events that are encoded once ([`node_dataplane::service::waiters`]). A reader that is behind encodes
//! its own from bounded pieces of the stream, one event at a time, and only when the connection has taken the one before: a
//! slow reader falls behind in the stream, not in memory. The connection cuts off one that takes nothing at all.
//!
//! The response ends when the stream is deleted, when the next bytes are trimmed or cannot be read, when its authorization ends,
//! or, unless it is local, when the node has lost its group. Clients ignore an incomplete event at the end, and the next request returns the error.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use http_body::{Body, Frame};
use net::{rt::Instant, serve::InputEnd};
use node_dataplane::service::{
    ReadFailure,
    leaders::Leaders,
    mirror::Watch,
    read::Reading,
    waiters::{Event, EventPlace, StreamChange},
};
use node_model::stream::{Offset, StreamPosition};
use node_policy::budget::Claim;
use node_policy::config::Config;

use super::{
    cursor::Cursors,
    event::EventEncoding,
    format::{Control, EventFormat},
    heartbeat::Heartbeats,
    rewritten::{self, Part},
};
use crate::http::{
    authorization::Lease,
    headers::{STREAM_NEXT_OFFSET, value},
    json,
    query::cursor::Cursor,
    response::put_start,
    response_body::ResponseBody,
    rewrite::Encoder,
};

/// With `no`, a proxy such as nginx forwards each event at once instead of buffering.
pub(in crate::http) const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

const STREAM_SSE_DATA_ENCODING: HeaderName = HeaderName::from_static("stream-sse-data-encoding");

/// The client of an event stream.
pub(in crate::http) struct Subscriber {
    /// Registered before the stream is read again, so that no change is missed.
    pub(in crate::http) waiter: Watch,
    pub(in crate::http) slot: Claim,
    /// The cursor that the client sent.
    pub(in crate::http) cursor: Option<Cursor>,
    pub(in crate::http) format: EventFormat,
    pub(in crate::http) input_end: Option<InputEnd>,
    pub(in crate::http) lease: Option<Lease>,
    pub(in crate::http) leaders: Arc<Leaders>,
    pub(in crate::http) is_local: bool,
}

/// The events for one reader.
struct EventStream {
    state: State,
    waiter: Watch,
    _slot: Claim,
    format: EventFormat,
    /// Whether the reader has received its position.
    sent_position: bool,
    /// The end of what was read of the stream. The reader's position is before that if the last bytes wait for the next.
    seen: Offset,
    cursors: Arc<Cursors>,
    /// The least interval in the cursor of the next control event.
    cursor: u64,
    /// About how many bytes go into one event.
    event_bytes: u64,
    heartbeats: Heartbeats,
    lease: Option<Lease>,
    leaders: Arc<Leaders>,
    is_local: bool,
    /// The last control event reached the tail of a stale replica, and so had no `upToDate`.
    owes_up_to_date: bool,
}

enum State {
    /// Between two events.
    Between(Box<Reading>),
    /// The bytes of an event are being fetched, and whether they are its first.
    Fetching(BoxFuture<'static, Fetched>, bool),
    /// A part of an event with rewritten messages is being encoded.
    Rewriting(BoxFuture<'static, (Box<Reading>, Result<Part, ReadFailure>)>),
    /// The data of an event is sent; this is its control event.
    PendingControl(Box<Reading>, Bytes),
    /// Nothing follows.
    Over,
}

/// Bytes of an event, the last of them if nothing of the reading is left.
type Fetched = (Box<Reading>, Result<Vec<Bytes>, ReadFailure>);

/// The next step.
enum Next {
    Send(Bytes),
    /// The state has changed.
    Continue,
    Wait,
}

/// The response that sends `reading`, and all later appends, as events.
pub(in crate::http) fn response(
    reading: Reading,
    subscriber: Subscriber,
    cursors: &Arc<Cursors>,
    config: &Config,
) -> Response<ResponseBody> {
    let Subscriber {
        waiter,
        slot,
        cursor,
        format,
        input_end,
        lease,
        leaders,
        is_local,
    } = subscriber;
    let next = reading.plan().start;
    let (now, lifetime) = (Instant::now(), cursors.jittered(config.http.sse_lifetime));
    let mut headers = HeaderMap::new();
    put_start(&mut headers, &reading);
    let events = EventStream {
        seen: next,
        state: State::Between(Box::new(reading)),
        waiter,
        _slot: slot,
        format,
        sent_position: false,
        cursor: cursors.after(cursor),
        cursors: cursors.clone(),
        event_bytes: config.cache.read_piece,
        heartbeats: Heartbeats::new(now, lifetime, config.http.sse_heartbeat, input_end),
        lease,
        leaders,
        is_local,
        owes_up_to_date: false,
    };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("no-cache, no-transform"),
    );
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    headers.insert(STREAM_NEXT_OFFSET, value(next));
    if format.encoding == EventEncoding::Base64 {
        headers.insert(STREAM_SSE_DATA_ENCODING, HeaderValue::from_static("base64"));
    }
    let mut response = Response::new(ResponseBody::Boxed(Box::pin(events)));
    *response.headers_mut() = headers;
    response
}

impl Body for EventStream {
    type Data = Bytes;
    type Error = ReadFailure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ReadFailure>>> {
        self.get_mut().poll_bytes(cx).map(|bytes| Some(Ok(Frame::data(bytes?))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.state, State::Over)
    }
}

impl EventStream {
    /// The next bytes to send; none at the end.
    fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        loop {
            match std::mem::replace(&mut self.state, State::Over) {
                State::Over => return Poll::Ready(None),
                State::PendingControl(reading, bytes) => {
                    self.state = State::Between(reading);
                    return Poll::Ready(Some(bytes));
                }
                State::Fetching(mut fetching, first) => match fetching.as_mut().poll(cx) {
                    Poll::Pending => {
                        self.state = State::Fetching(fetching, first);
                        return Poll::Pending;
                    }
                    Poll::Ready((reading, Ok(pieces))) => {
                        if let Some(bytes) = self.fetched(reading, pieces, first) {
                            return Poll::Ready(Some(bytes));
                        }
                    }
                    Poll::Ready((_, Err(failure))) => self.log_error(&failure),
                },
                State::Rewriting(mut encoding) => match encoding.as_mut().poll(cx) {
                    Poll::Pending => {
                        self.state = State::Rewriting(encoding);
                        return Poll::Pending;
                    }
                    Poll::Ready((reading, Ok(part))) => return Poll::Ready(Some(self.rewritten(reading, part))),
                    Poll::Ready((_, Err(failure))) => self.log_error(&failure),
                },
                State::Between(reading) => match self.next(reading, cx) {
                    // After the step, which may have chosen bytes that were appended after the end of the lease.
                    _ if self.has_lease_ended(cx) => self.state = State::Over,
                    Next::Send(bytes) => return Poll::Ready(Some(bytes)),
                    Next::Continue => {}
                    Next::Wait => return Poll::Pending,
                },
            }
        }
    }

    fn has_lease_ended(&mut self, cx: &mut Context<'_>) -> bool {
        let lease = self.lease.as_mut();
        lease.is_some_and(|lease| Pin::new(lease).poll(cx).is_ready())
    }

    fn log_error(&self, failure: &ReadFailure) {
        tracing::debug!(stream = ?self.waiter.stream(), broken = %failure, "SSE response ended by a read error");
    }

    /// The step after an event. The response ends unless this sets a state.
    fn next(&mut self, mut reading: Box<Reading>, cx: &mut Context<'_>) -> Next {
        if self.sent_position {
            self.heartbeats.watch_input(cx);
        }
        match self.heartbeats.poll_next(cx) {
            Poll::Ready(None) => return Next::Continue,
            Poll::Ready(Some(heartbeat)) => {
                self.state = State::Between(reading);
                return Next::Send(heartbeat);
            }
            Poll::Pending => {}
        }
        if reading.left() > 0 {
            self.state = if self.format.form.rewrites() {
                self.rewrite(reading, None)
            } else {
                self.fetch(reading, true)
            };
            return Next::Continue;
        }
        if !self.sent_position {
            let plan = reading.plan();
            let (next, up_to_date, closed) = (plan.end, plan.at_tail, final_control(&reading));
            return self.send_position(reading, next, up_to_date, closed);
        }
        match self.waiter.change_after(reading.row().position()) {
            StreamChange::Shutdown | StreamChange::Gone => return Next::Continue,
            StreamChange::Unknown => {
                if reading.go_on(&self.waiter, self.event_bytes).is_err() {
                    return Next::Continue;
                }
                let (end, closed) = (reading.plan().end, reading.plan().closed);
                if reading.left() > 0 && (end > self.seen || closed) {
                    self.state = State::Between(reading);
                    return Next::Continue;
                }
                let next = reading.at();
                if let closed @ Some(_) = final_control(&reading) {
                    return self.send_position(reading, next, true, closed);
                }
                reading.stand_at(next);
            }
            StreamChange::At(position) => {
                let at = reading.at();
                if position.earliest > at {
                    return Next::Continue;
                }
                if position.tail > self.seen.max(at) || position.closed && position.tail > at {
                    return self.send_new_bytes(reading, position);
                }
                if position.tail == at && position.closed {
                    return self.send_position(reading, at, true, Some(Control::Closed(position.close_reason)));
                }
            }
        }
        if self.owes_up_to_date && !self.is_stale() {
            let at = reading.at();
            return self.send_position(reading, at, true, None);
        }
        if !self.is_local && self.leaders.lost(self.waiter.stream()).is_some() {
            return Next::Continue;
        }
        let changed = self.waiter.poll_change(cx).is_ready();
        self.state = State::Between(reading);
        if changed { Next::Continue } else { Next::Wait }
    }

    fn is_stale(&self) -> bool {
        self.is_local && self.leaders.is_stale(self.waiter.stream())
    }

    /// Sends the bytes after the reader's position.
    fn send_new_bytes(&mut self, mut reading: Box<Reading>, position: StreamPosition) -> Next {
        let near = position.tail.0 - reading.at().0 <= self.event_bytes;
        // Shared events say `upToDate`.
        let event = if near && !self.is_stale() {
            self.shared(&reading, position)
        } else {
            None
        };
        let Some(event) = event else {
            if reading.go_on(&self.waiter, self.event_bytes).is_ok() {
                self.state = State::Between(reading);
            }
            return Next::Continue;
        };
        reading.stand_at(event.next);
        self.seen = event.seen;
        self.owes_up_to_date = false;
        if event.last {
            return Next::Send(event.whole);
        }
        if event.cursor >= self.cursor {
            self.cursor = event.cursor;
            self.state = State::Between(reading);
            return Next::Send(event.whole);
        }
        let mut own = Vec::with_capacity(self.format.encoding.event_len(0));
        self.format
            .write_control(&mut own, event.next, Control::at_tail(self.cursor));
        self.state = State::PendingControl(reading, own.into());
        Next::Send(event.whole.slice(..event.data_len))
    }

    /// The shared event from the reader's position to the tail, if its bytes are in memory and not all of them wait.
    fn shared(&self, reading: &Reading, position: StreamPosition) -> Option<Event> {
        let place = EventPlace {
            incarnation: position.incarnation,
            from: reading.at(),
            encoding: self.format.key(),
        };
        self.waiter.shared(place, || {
            let mut pieces = reading.recent(position.tail)?;
            let later = if position.closed {
                0
            } else {
                self.format.encoding.leave_unfinished(&mut pieces)
            };
            let next = Offset(position.tail.0 - later);
            let len = (next.0 - place.from.0) as usize;
            if len == 0 {
                return None;
            }
            let mut whole = Vec::with_capacity(self.format.encoding.event_len(len));
            if self.format.form.rewrites() {
                rewritten::whole(&mut whole, reading, &pieces, next, self.format, self.event_bytes)?;
            } else {
                let id = self.format.offset(next);
                self.format.encoding.write(&mut whole, &pieces, true, Some(id));
            }
            let data_len = whole.len();
            let cursor = self.cursors.now();
            let control = if position.closed {
                Control::Closed(position.close_reason)
            } else {
                Control::at_tail(cursor)
            };
            self.format.write_control(&mut whole, next, control);
            Some(Event {
                whole: whole.into(),
                data_len,
                next,
                seen: position.tail,
                cursor,
                last: position.closed,
            })
        })
    }

    /// Fetches the bytes of an event, or of JSON the next piece of one.
    fn fetch(&self, mut reading: Box<Reading>, first: bool) -> State {
        let is_json = self.format.encoding == EventEncoding::Json;
        let fetching = Box::pin(async move {
            let pieces = async {
                if first && is_json {
                    reading.align_end(json::END).await?;
                }
                let mut pieces = vec![reading.next().await?];
                while !is_json && reading.left() > 0 {
                    pieces.push(reading.next().await?);
                }
                Ok::<_, ReadFailure>(pieces)
            };
            let fetched = pieces.await;
            (reading, fetched)
        });
        State::Fetching(fetching, first)
    }

    /// Encodes an event, or a part of one, from fetched bytes; nothing if all of them wait for the next.
    fn fetched(&mut self, mut reading: Box<Reading>, mut pieces: Vec<Bytes>, first: bool) -> Option<Bytes> {
        let (plan, closed) = (*reading.plan(), final_control(&reading));
        let len: usize = pieces.iter().map(Bytes::len).sum();
        let mut out = Vec::with_capacity(self.format.encoding.event_len(len));
        if reading.left() > 0 {
            self.format.encoding.write(&mut out, &pieces, first, None);
            self.state = self.fetch(reading, false);
            return Some(out.into());
        }
        let later = if plan.closed {
            0
        } else {
            self.format.encoding.leave_unfinished(&mut pieces)
        };
        let next = Offset(plan.end.0 - later);
        self.seen = plan.end;
        reading.stand_at(next);
        if !pieces.is_empty() {
            self.format
                .encoding
                .write(&mut out, &pieces, first, Some(self.format.offset(next)));
        } else if self.sent_position {
            self.state = State::Between(reading);
            return None;
        }
        self.write_position(&mut out, next, plan.at_tail, closed);
        if !plan.closed {
            self.state = State::Between(reading);
        }
        Some(out.into())
    }

    /// Encodes the next part of an event with rewritten messages.
    fn rewrite(&self, mut reading: Box<Reading>, encoder: Option<Encoder>) -> State {
        let format = self.format;
        State::Rewriting(Box::pin(async move {
            let part = rewritten::part(&mut reading, encoder, format).await;
            (reading, part)
        }))
    }

    /// The bytes of a part, and after the last one the control event.
    fn rewritten(&mut self, mut reading: Box<Reading>, Part { mut bytes, rest }: Part) -> Bytes {
        if rest.is_some() {
            self.state = self.rewrite(reading, rest);
            return bytes.into();
        }
        let (plan, closed) = (*reading.plan(), final_control(&reading));
        self.seen = plan.end;
        reading.stand_at(plan.end);
        self.write_position(&mut bytes, plan.end, plan.at_tail, closed);
        if !plan.closed {
            self.state = State::Between(reading);
        }
        bytes.into()
    }

    /// Sends a control event alone.
    fn send_position(
        &mut self,
        reading: Box<Reading>,
        next: Offset,
        up_to_date: bool,
        closed: Option<Control>,
    ) -> Next {
        let mut out = Vec::with_capacity(self.format.encoding.event_len(0));
        self.write_position(&mut out, next, up_to_date, closed);
        if closed.is_none() {
            self.state = State::Between(reading);
        }
        Next::Send(out.into())
    }

    fn write_position(&mut self, out: &mut Vec<u8>, next: Offset, up_to_date: bool, closed: Option<Control>) {
        self.sent_position = true;
        self.cursor = self.cursor.max(self.cursors.now());
        self.owes_up_to_date = up_to_date && closed.is_none() && self.is_stale();
        let up_to_date = up_to_date && !self.owes_up_to_date;
        let interval = self.cursor;
        self.format
            .write_control(out, next, closed.unwrap_or(Control::Open { interval, up_to_date }));
    }
}

/// The last control event, if a reading reaches the end of a closed stream.
fn final_control(reading: &Reading) -> Option<Control> {
    reading
        .plan()
        .closed
        .then(|| Control::Closed(reading.row().close_reason()))
}
