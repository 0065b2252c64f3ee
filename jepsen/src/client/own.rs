//! Requests of model clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};

use super::events::{Event, Events};
use super::{Client, malformed, not_done, text, unanswered};
use crate::history::extensions::Details;
use crate::history::{Action, Answer, BucketOp, Ending, Op, OwnCall, OwnReply};
use crate::transport::{Piece, Pieces};

mod reply;
mod request;

impl Client {
    /// Sends a request to a stream that only this client uses. Returns the id of its event, too.
    pub async fn own(&self, node: usize, stream: &Arc<str>, call: &OwnCall) -> (u32, Ending) {
        let id = self.begin(node, stream, Op::Bucket(BucketOp::OfSoleUser(Box::new(call.clone()))));
        let ending = match request::build(stream, call, id, self.transport.epoch_ms()) {
            Err(error) => malformed(error),
            Ok(request) if call.is_for_events() => self.own_events(node, request, call).await,
            Ok(request) => {
                // An append waits for a missing predecessor, and anew if the leader changes.
                let may_wait = matches!(&call.action, Action::Append(write) if write.producer.is_some());
                let deadline = self.deadline * if may_wait { 2 } else { 1 };
                let response = self.transport.call_slowly(node, request, call.pause, deadline);
                response
                    .await
                    .map_or_else(unanswered, |response| self.own_ending(call, &response))
            }
        };
        (id, self.end(id, ending))
    }

    async fn own_events(&self, node: usize, request: Request<Bytes>, call: &OwnCall) -> Ending {
        match self.transport.open(node, request, self.deadline).await {
            Err(error) => unanswered(error),
            Ok(response) if response.status() == StatusCode::OK => {
                let base64 = text(response.headers(), "Stream-SSE-Data-Encoding").is_some();
                let OwnReply {
                    earliest, mut details, ..
                } = reply::of_headers(response.headers());
                let events = Events::new(base64, self.bare_events);
                match up_to_the_tail(response.into_body(), events, self.deadline, &mut details).await {
                    Some(last) => self.own_done(
                        call,
                        OwnReply {
                            base64,
                            earliest,
                            details,
                            ..last
                        },
                    ),
                    None => Ending::Unknown("event stream interrupted before the tail".into()),
                }
            }
            Ok(response) => match self.whole(response).await {
                Ok(response) => self.own_ending(call, &response),
                Err(ending) => ending,
            },
        }
    }

    fn own_ending(&self, call: &OwnCall, response: &Response<Bytes>) -> Ending {
        match is_unclear(response.status()) {
            true => not_done(&Op::Head, response),
            false => self.own_done(call, reply::of_response(call, response)),
        }
    }

    fn own_done(&self, call: &OwnCall, mut reply: OwnReply) -> Ending {
        reply.details.epoch_ms = self.transport.epoch_ms();
        if !call.options.is_extended {
            reply.details = Details::default();
        }
        Ending::Done(Answer::Own(Box::new(reply)))
    }
}

/// Whether an answer says nothing of the stream. After 408 the server may have begun to read.
fn is_unclear(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT
}

/// The last control event, with the data before it; `None` if there is none, or the response broke off or stalled before the tail.
async fn up_to_the_tail(
    mut body: Box<dyn Pieces>,
    mut events: Events,
    timeout: Duration,
    details: &mut Details,
) -> Option<OwnReply> {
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
                        next: reply::offset(&next, details),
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
            let reply =
                up_to_the_tail(body, Events::new(false, false), Duration::ZERO, &mut Details::default()).now_or_never();
            assert_eq!(reply.expect("all pieces are ready").is_some(), is_response);
        }
    }
}
