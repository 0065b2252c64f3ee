//! Runs the handlers of reads within `http.max_read_memory`.

use std::sync::Arc;

use http::{Method, Response, request::Parts};
use http_body::Body;
use net::rt::{self, Either, Instant};
use node_policy::budget::{Claim, Holder};

use super::context::Context;
use crate::http::{
    charged_body::{Charge, FREE_BYTES},
    errors::ErrorCode,
    gzip, refusal,
    response::HttpResult,
    response_body::ResponseBody,
};

/// The memory that one entry of a listing needs while it is built: a candidate from each of four groups, and its JSON.
const ENTRY_BYTES: usize = 6 * 1024;

/// The most that a response holds at a time; 0 if that is not worth a claim.
fn cost(cx: &Context, head: &Parts, response: &Response<ResponseBody>) -> usize {
    let len = response.body().size_hint();
    let bytes = match response.body() {
        _ if head.method == Method::HEAD || len.upper().is_some_and(|len| len <= FREE_BYTES as u64) => return 0,
        ResponseBody::Full(bytes) => bytes.len(),
        _ => len.upper().unwrap_or(u64::MAX).min(2 * cx.node.config.cache.read_piece) as usize,
    };
    bytes + gzip::encoder_bytes(&head.headers, response.headers())
}

/// A response that holds this claim until it is sent, and ends if the claim is revoked.
pub(super) fn charged(response: Response<ResponseBody>, claim: Claim) -> Response<ResponseBody> {
    if claim.amount() == 0 {
        return response;
    }
    let holder = Arc::default();
    Charge::Whole(Arc::new(claim.held_by(&holder))).apply(response, holder)
}

async fn unless_revoked(holder: &Holder, handler: impl Future<Output = HttpResult>) -> HttpResult {
    match rt::race(holder.revoked(), handler).await {
        Either::Right(result) => result,
        Either::Left(()) => Err(ErrorCode::Backpressure.with_message(
            "this client exceeds its share of http.max_waiters or http.max_read_memory; retry later, or on another node",
        )),
    }
}

/// A read that can be repeated. If its response does not fit, that is dropped while the request waits for memory.
pub(super) async fn repeatable<F>(cx: &Context, head: &Parts, handler: impl Fn() -> F) -> HttpResult
where
    F: Future<Output = HttpResult>,
{
    let (mut claim, deadline) = (cx.read_memory.claim(cx.client), cx.deadline());
    loop {
        let response = handler().await?;
        let bytes = cost(cx, head, &response);
        if claim.try_resize(bytes) {
            return Ok(charged(response, claim));
        }
        drop(response);
        if Instant::now() >= deadline || claim.wait_for(bytes, deadline).await.is_err() {
            return Err(refusal::no_read_memory());
        }
    }
}

/// A read that lists up to so many `entries`. It waits for their memory before it begins.
pub(super) async fn listing(
    cx: &Context,
    head: &Parts,
    entries: usize,
    handler: impl Future<Output = HttpResult>,
) -> HttpResult {
    let mut claim = cx.read_memory.claim(cx.client);
    let admitted = claim.wait_for(entries * ENTRY_BYTES, cx.deadline()).await;
    admitted.map_err(|_| refusal::no_read_memory())?;
    let holder = Arc::default();
    claim.set_holder(Some(&holder));
    let response = unless_revoked(&holder, handler).await?;
    settle(cx, head, response, claim).await
}

/// A live read, whose handler takes its claims for the holder that it is given.
pub(super) async fn live<F>(
    cx: &Context,
    head: &Parts,
    is_sse: bool,
    handler: impl FnOnce(Arc<Holder>) -> F,
) -> HttpResult
where
    F: Future<Output = HttpResult>,
{
    let holder = Arc::<Holder>::default();
    // A long-poll may outlast the deadline, and its error may need a lookup of the bucket.
    let response = unless_revoked(&holder, handler(holder.clone()))
        .await
        .inspect_err(|_| cx.restart_deadline())?;
    if !is_sse {
        return settle(cx, head, response, cx.read_memory.claim(cx.client)).await;
    }
    let charge = Charge::PerFrame {
        budget: cx.read_memory.clone(),
        client: cx.client,
        piece: cx.node.config.cache.read_piece as usize,
    };
    Ok(charge.apply(response, holder))
}

async fn settle(cx: &Context, head: &Parts, response: Response<ResponseBody>, mut claim: Claim) -> HttpResult {
    let bytes = cost(cx, head, &response);
    claim.resize(bytes).await.map_err(|_| refusal::no_read_memory())?;
    Ok(charged(response, claim))
}
