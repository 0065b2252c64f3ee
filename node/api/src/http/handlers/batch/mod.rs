//! `POST /v1/append`: writes to many streams in one request.
//!
//! Each item is parsed into the same [`Write`](crate::http::request::Write) as a single request, so it has the same
//! semantics, permissions, quotas and limits.
//!
//! | file | contents |
//! |---|---|
//! | `execution` | runs the items, concurrently but in order within a stream |
//! | `item` | authorizes, executes and counts one item |
//! | `results` | the lines of the response |

mod execution;
mod item;
mod results;

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, request::Parts};
use http_body::Body;
use net::rt::{self, Instant};
use tokio::sync::mpsc;

use super::{context::Context, memory};
use crate::http::{
    body::Limits,
    charged_body::FREE_BYTES,
    errors::{ApiError, ErrorCode},
    refusal,
    request::{Batch, BatchOptions, ItemRules},
    response::{self, HttpResult},
    response_body::ResponseBody,
};
use item::Items;

/// Parsing does not yield, so this also bounds how long it delays other requests.
const BODY_BYTES_MAX: u64 = 2 << 20;

/// Charged for an item in flight, besides its body: the futures of its write, and its log entry.
const ITEM_BYTES: usize = 8 * 1024;

/// Charged for a result until the client has read it.
const RESULT_BYTES: usize = 512;

/// How long the first results wait for the others. A response that is sent whole costs both sides one system call,
/// instead of one for its head, for each group, and for its end.
const LINGER: Duration = Duration::from_millis(5);

const REMEDY: &str = "send fewer items per request, and large bodies as single appends";

pub(super) async fn batch(
    cx: &Context,
    head: &Parts,
    options: BatchOptions,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let config = &cx.node.config.http;
    let limits = Limits {
        // Each item reserves its body again, and once more for JSON. A permitted request must fit on an idle node.
        max_bytes: BODY_BYTES_MAX.min(config.max_body).min(config.max_inflight / 4),
        remedy: REMEDY,
        ..cx.bodies.limits(&head.headers)
    };
    let (body, mut held) = cx.collect(body, limits).await?;
    let batch = Batch::parse(&body)?;
    let count = batch.item_count();
    check_fits(count, config.max_inflight)?;
    // All memory is reserved before the first write, so that a rejected request stores nothing.
    held.grow(count * ITEM_BYTES).await?;
    let mut unread = cx.read_memory.claim(cx.client);
    if count * RESULT_BYTES > FREE_BYTES {
        let reserved = unread.resize(count * RESULT_BYTES).await;
        reserved.map_err(|_| refusal::no_read_memory())?;
    }
    let rules = ItemRules {
        http: config,
        // Read first: a member has learned of any restore before.
        is_member: cx.node.membership.is_member(),
        restore: cx.node.membership.last_restore(),
    };
    let items = batch.items(&body, rules)?;
    // The reservation now covers the bodies of the items.
    drop(batch);
    drop(body);
    let shared = Items::new(cx, head);
    let deadline = options.wait.map_or(cx.deadline(), |wait| {
        cx.deadline().min(Instant::now() + wait.min(config.request_deadline))
    });

    // Every message has at least one result, so the execution never waits for the channel.
    let (sender, mut receiver) = mpsc::channel(count);
    let mut running = Box::pin(async move {
        // As with a single request, a client that disconnects cancels its unfinished writes.
        rt::race(sender.closed(), execution::run(&shared, items, deadline, &sender)).await;
        drop(held);
    });
    let mut response = response::full(StatusCode::OK, "application/x-ndjson", Bytes::new());
    if rt::timeout(LINGER, &mut running).await.is_ok() {
        let lines: Vec<Bytes> = std::iter::from_fn(|| receiver.try_recv().ok()).collect();
        *response.body_mut() = Bytes::from(lines.concat()).into();
    } else {
        // The response body must not drive the writes: a client that stops reading would suspend them while other
        // requests wait for their quotas or lookups.
        drop(rt::spawn("write a batch", running));
        let lines = stream::poll_fn(move |cx| receiver.poll_recv(cx).map(|lines| lines.map(Ok)));
        *response.body_mut() = ResponseBody::pieces(lines, None);
    }
    // nginx would hold back all results until the slowest.
    response
        .headers_mut()
        .insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(memory::charged(response, unread))
}

/// A request that can never fit into the budget must not get 503, after which a client would repeat it forever.
fn check_fits(count: usize, max_inflight: u64) -> Result<(), ApiError> {
    let max_items = max_inflight / 4 / ITEM_BYTES as u64;
    if count as u64 <= max_items {
        return Ok(());
    }
    let message = format!("the request has {count} items, but http.max_inflight allows {max_items}; {REMEDY}");
    Err(ErrorCode::BodyTooLarge
        .with_message(message)
        .with_field("max_items", max_items))
}
