//! Live reads: long-poll and server-sent events.
//!
//! Both begin like any other read, linearizable by default. Then they wait for what this node applies or mirrors.

use std::{future::pending, sync::Arc};

use http::request::Parts;
use net::{
    rt::{self, Either},
    serve::InputEnd,
};
use node_dataplane::service::{read::Reading, waiters::StreamChange};
use node_model::stream::StreamName;
use node_policy::budget::{Claim, Holder};

use super::{context::Context, read};
use crate::http::{
    authorization::Lease,
    errors::ApiError,
    headers::{STREAM_CURSOR, value},
    lifetime,
    live::{
        event::EventEncoding,
        format::EventFormat,
        sse::{self, Subscriber},
    },
    query::cursor::Cursor,
    refusal,
    request::{LiveOptions, Mode, ReadRequest},
    response::{self, HttpResult},
};

/// Handles a live read, which ends with its `lease`.
pub(super) async fn live_read(
    cx: &Context,
    head: &Parts,
    stream: &StreamName,
    read: &ReadRequest,
    options: LiveOptions,
    lease: Option<Lease>,
    holder: Arc<Holder>,
) -> HttpResult {
    let slot = cx.node.waiters.slots.claim(cx.client).held_by(&holder);
    let input_end = head.extensions.get::<InputEnd>();
    match (options.mode, lease) {
        (Mode::LongPoll, None) => long_poll(cx, stream, read, input_end, slot).await,
        (Mode::LongPoll, Some(mut lease)) => {
            Box::pin(lease.guard(long_poll(cx, stream, read, input_end, slot))).await?
        }
        (Mode::Sse, lease) => {
            Box::pin(events(
                cx,
                stream,
                read,
                options.reconnects,
                input_end.cloned(),
                lease,
                slot,
            ))
            .await
        }
    }
}

/// Responds with server-sent events.
async fn events(
    cx: &Context,
    stream: &StreamName,
    read: &ReadRequest,
    reconnects: bool,
    input_end: Option<InputEnd>,
    lease: Option<Lease>,
    mut slot: Claim,
) -> HttpResult {
    let reading = read::begin(cx, stream, read, cx.node.config.cache.read_piece).await?;
    if reconnects && reading.plan().is_empty() && reading.plan().closed {
        // 204 is the only response after which a browser's event source does not reconnect.
        return Ok(response::nothing_yet(&reading));
    }
    take(&mut slot).await?;
    let subscriber = Subscriber {
        waiter: cx.node.mirrors.watch(stream),
        slot,
        cursor: read.cursor,
        format: EventFormat {
            encoding: EventEncoding::of(&reading),
            form: read.form(&reading),
            identity: cx.cursor_identity(stream, reading.token()),
        },
        input_end,
        lease,
        leaders: cx.node.leaders.clone(),
        is_local: read.local,
    };
    let keep_alive = cx.node.reader.keep_alive(stream, reading.lifetime());
    Ok(sse::response(
        reading.keeping(keep_alive),
        subscriber,
        &cx.cursors,
        &cx.node.config,
    ))
}

/// Responds as soon as there is data or the stream is closed, or with an empty response after a timeout.
async fn long_poll(
    cx: &Context,
    stream: &StreamName,
    read: &ReadRequest,
    input_end: Option<&InputEnd>,
    mut slot: Claim,
) -> HttpResult {
    let want_bytes = read::want_bytes(cx, read);
    // Boxed, so that its memory is freed before the wait.
    let mut reading = Box::pin(read::begin(cx, stream, read, want_bytes)).await?;
    if !says_something(&reading) {
        take(&mut slot).await?;
        until_something(cx, stream, read.local, &mut reading, input_end).await?;
        // The read waited at the tail, so it starts between two messages.
        if let Err(failure) = read::limited(&mut reading, want_bytes).await {
            // The newest row shows whether the data was trimmed or deleted meanwhile.
            let cause = reading.go_on(&cx.node.mirrors.watch(stream), want_bytes).err();
            return Err(refusal::read_failed(cause.unwrap_or(failure.into())));
        }
    }
    let identity = cx.cursor_identity(stream, reading.token());
    let cursor = Cursor::new(cx.cursors.after(read.cursor), identity, reading.plan().end);
    let mut response = if reading.plan().is_empty() {
        let mut nothing = response::nothing_yet(&reading);
        lifetime::put_lifetime(nothing.headers_mut(), reading.lifetime());
        if cx.is_stale(stream, read.local) {
            response::withhold_up_to_date(nothing.headers_mut());
        }
        nothing
    } else {
        read::read_response(cx, stream, read, reading)
    };
    response.headers_mut().insert(STREAM_CURSOR, value(cursor));
    Ok(response)
}

/// Waits until there are bytes or the stream is closed, or for the timeout. A client that has closed its sending side gets a
/// response at once: it may be gone, and only a response shows that.
async fn until_something(
    cx: &Context,
    stream: &StreamName,
    is_local: bool,
    reading: &mut Reading,
    input_end: Option<&InputEnd>,
) -> Result<(), ApiError> {
    let ended = async {
        match input_end {
            Some(input_end) => input_end.reached().await,
            None => pending().await,
        }
    };
    let mut ended = std::pin::pin!(ended);
    let until = rt::Instant::now() + cx.node.config.http.long_poll_timeout;
    let mut waiter = cx.node.mirrors.watch(stream);
    let _kept = cx.node.reader.keep_alive(stream, reading.lifetime());
    while waiter.last_change() != StreamChange::Shutdown {
        reading
            .go_on(&waiter, cx.node.config.http.max_read)
            .map_err(refusal::read_failed)?;
        if says_something(reading) {
            break;
        }
        if let Some(error) = cx.node.leaders.lost(stream).filter(|_| !is_local) {
            return Err(refusal::read_failed(error));
        }
        let changed = rt::timeout_at(until, waiter.change());
        if !matches!(rt::race(changed, ended.as_mut()).await, Either::Left(Ok(_))) {
            break;
        }
    }
    Ok(())
}

fn says_something(reading: &Reading) -> bool {
    reading.left() > 0 || reading.plan().closed
}

async fn take(slot: &mut Claim) -> Result<(), ApiError> {
    slot.resize(1).await.map_err(|_| refusal::too_many_wait())
}
