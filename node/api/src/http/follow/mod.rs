//! The response body of `/v1/follow`: server-sent events with the changes of many streams.
//!
//! | file | contents |
//! |---|---|
//! | `events` | builds events from the streams that have changed |
//! | `item` | the JSON of one stream in an event |
//! | `pacing` | how long a response pauses between events |
//! | `reads` | keeps slow and failing reads from delaying other streams |
//!
//! This file decides when an event or a heartbeat is sent, and when the response ends. The next event is built only when the connection
//! has taken the previous one.

mod events;
mod item;
mod pacing;
mod reads;

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream;
use net::{
    rt::{self, Instant},
    serve::InputEnd,
};
use node_dataplane::service::follow::Follower;
use node_policy::config::Config;

pub(super) use item::{Encoding, Format};

use super::{
    authorization::Lease, live::heartbeat::Heartbeats, request::FollowMode, response_body::ResponseBody,
    usage::FollowUsage,
};
use events::Events;
use pacing::{EventCost, Pacer};

/// The client of a response.
pub(super) struct Client {
    pub(super) usage: Option<Box<FollowUsage>>,
    pub(super) lease: Option<Lease>,
    pub(super) input_end: InputEnd,
    pub(super) mode: FollowMode,
    /// The time after which the response ends.
    pub(super) lifetime: Duration,
}

struct Session {
    events: Events,
    lease: Option<Lease>,
    heartbeats: Heartbeats,
    pacer: Pacer,
    /// When the last event was built, until it is charged. An event of a backlog is free: a pause would not merge it
    /// with another.
    uncharged: Option<Instant>,
}

/// What is due.
enum Due {
    End,
    Heartbeat(Bytes),
    Event,
}

/// The events of a follower.
pub(super) fn body(follower: Follower, format: Format, client: Client, config: &Config) -> ResponseBody {
    let now = Instant::now();
    let session = Session {
        events: Events::new(follower, format, client.mode, client.usage, config),
        lease: client.lease,
        heartbeats: Heartbeats::new(now, client.lifetime, config.http.sse_heartbeat, Some(client.input_end)),
        pacer: Pacer::default(),
        uncharged: None,
    };
    let pieces = stream::unfold(Box::new(session), |mut session| async move {
        let piece = session.next().await?;
        Some((Ok(piece), session))
    });
    ResponseBody::pieces(pieces, None)
}

impl Session {
    /// The next bytes to send; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(throttle) = self.events.throttle.take() {
            rt::sleep(throttle).await;
        }
        if self.events.is_inside_event() {
            return self.events.continue_event().await;
        }
        if let Some(built) = self.uncharged.take().filter(|_| !self.events.is_over) {
            self.charge(built).await;
        }
        while !self.events.is_over {
            match poll_fn(|cx| self.poll_due(cx)).await {
                Due::End => break,
                Due::Heartbeat(heartbeat) => {
                    self.events.follower.recheck_stale();
                    return Some(heartbeat);
                }
                Due::Event if Instant::now() < self.pacer.not_before() => {
                    rt::sleep_until(self.pacer.not_before()).await;
                }
                Due::Event => {
                    // Boxed to keep an idle follower small.
                    let event = Box::pin(self.events.next_event());
                    let event = match &mut self.lease {
                        Some(lease) => lease.guard(event).await.ok()?,
                        None => event.await,
                    };
                    if event.is_some() && !self.events.has_backlog {
                        self.uncharged = Some(Instant::now());
                    } else {
                        rt::yield_now().await;
                    }
                    if event.is_some() {
                        return event;
                    }
                }
            }
        }
        None
    }

    /// Charges the event that the connection has just taken.
    async fn charge(&mut self, built: Instant) {
        // The connection sends the event during this yield, and all other tasks that are ready get their turn.
        let yielded = Instant::now();
        if rt::may_others_run() {
            rt::yield_now().await;
        }
        let cost = EventCost {
            id_bytes: self.events.id_bytes,
            queued: yielded.elapsed(),
        };
        self.pacer.charge(built, cost);
    }

    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<Due> {
        let has_ended = |lease: &mut Lease| Pin::new(lease).poll(cx).is_ready();
        if self.lease.as_mut().is_some_and(has_ended) || self.events.follower.is_shutting_down() {
            return Poll::Ready(Due::End);
        }
        if !self.events.has_started {
            return Poll::Ready(Due::Event);
        }
        if self.events.follower.has_lost_a_group() {
            return Poll::Ready(Due::End);
        }
        self.heartbeats.watch_input(cx);
        if let Poll::Ready(heartbeat) = self.heartbeats.poll_next(cx) {
            return Poll::Ready(heartbeat.map_or(Due::End, Due::Heartbeat));
        }
        self.events.follower.poll_ready(cx).map(|()| Due::Event)
    }
}
