//! `POST /v1/append`: writes to many streams in one request.
//!
//! Each item takes the pipeline of a single request, so it has the same semantics, permissions, quotas and limits.
//!
//! | file | contents |
//! |---|---|
//! | `execution` | runs the items, concurrently but in order within a stream |
//! | `results` | the lines of the response |

mod execution;
mod results;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header, request::Parts};
use http_body::Body;
use net::rt::{self, Instant};
use tokio::sync::mpsc;

pub(in crate::http) use execution::Pipeline;

use super::{context::Context, memory};
use crate::http::{
    body::Limits,
    charged_body::FREE_BYTES,
    errors::{ApiError, ErrorCode},
    refusal,
    request::{Batch, BatchOptions},
    response::{self, HttpResult},
    response_body::ResponseBody,
};

/// Parsing does not yield, so this also bounds how long it delays other requests.
const BODY_BYTES_MAX: u64 = 2 << 20;

/// Charged for an item in flight, besides its body: its headers, and the futures of its write.
const ITEM_BYTES: usize = 8 * 1024;

/// Charged for a result until the client has read it.
const RESULT_BYTES: usize = 512;

const REMEDY: &str = "send fewer items per request, and large bodies as single appends";

pub(super) async fn batch(
    cx: &Context,
    head: &Parts,
    options: BatchOptions,
    body: impl Body<Data = Bytes>,
    pipeline: Box<dyn Pipeline>,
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
    let mut items = batch.into_items(options)?;
    if let Some(credentials) = head.headers.get(header::AUTHORIZATION) {
        for item in items.iter_mut().flatten() {
            item.headers.insert(header::AUTHORIZATION, credentials.clone());
        }
    }
    let deadline = options.wait.map_or(cx.deadline(), |wait| {
        cx.deadline().min(Instant::now() + wait.min(config.request_deadline))
    });

    // The response body must not drive the writes: a client that stops reading would suspend them while other requests
    // wait for their quotas or lookups. Every message has at least one result, so the task never waits for the channel.
    let (sender, mut receiver) = mpsc::channel(count);
    drop(rt::spawn("write a batch", async move {
        // As with a single request, a client that disconnects cancels its unfinished writes.
        rt::race(sender.closed(), execution::run(&*pipeline, items, deadline, &sender)).await;
        drop(held);
    }));
    let lines = stream::poll_fn(move |cx| receiver.poll_recv(cx).map(|lines| lines.map(Ok)));
    let mut response = response::full(StatusCode::OK, "application/x-ndjson", Bytes::new());
    *response.body_mut() = ResponseBody::pieces(lines, None);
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
