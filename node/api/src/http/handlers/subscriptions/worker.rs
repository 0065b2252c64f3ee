//! The requests of workers: `claim`, and those that a wake token authenticates.

use bytes::Bytes;
use http::{StatusCode, request::Parts};
use http_body::Body;
use node_model::stream::subscription::{BadRequest, StreamFailure, SubscriptionId};
use serde_json::json;

use super::{super::context::Context, body::read_body, cursors, errors, views};
use crate::http::{
    authorization::{RequestContext, bearer, claimant, invalid_wake_token},
    request::{
        WakeRequest,
        subscription_body::{self, ClaimBody, WakeBody, invalid},
    },
    response::{self, HttpResult},
};

pub(super) async fn claim(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    id: &SubscriptionId,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let ClaimBody { worker, claim_id } = subscription_body::claim(&read_body(cx, head, body).await?.0)?;
    let claimed = cx
        .subscriptions
        .claim(id, worker, claim_id.as_deref(), cx.deadline())
        .await;
    let mut claimed = claimed.map_err(|error| errors::failed(error, head))?;
    if let Some(grant) = &context.grant {
        claimed.bind(claimant::of(head, grant, &claimed.wake));
    }
    Ok(response::json(StatusCode::OK, &views::lease(&claimed)))
}

/// Answers `ack`, `callback` or `release`. Only the wake token authenticates these, so it is verified before the body is read.
pub(super) async fn report(
    cx: &Context,
    head: &Parts,
    id: &SubscriptionId,
    request: WakeRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let failed = |error| errors::failed(error, head);
    let token = bearer(&head.headers)?.ok_or_else(invalid_wake_token)?;
    let worker = subscriptions
        .authenticate(id, token, cx.deadline())
        .await
        .map_err(failed)?;
    match (request, worker.row.config.is_webhook()) {
        (WakeRequest::Callback, false) => return Err(invalid("this route is only for subscriptions of type webhook")),
        (WakeRequest::Ack | WakeRequest::Release, true) => return Err(invalid(BadRequest::NotPullWake)),
        _ => {}
    }
    let is_release = request == WakeRequest::Release;
    let (body, _held) = read_body(cx, head, body).await?;
    let mut body = WakeBody::parse(&body)?;
    let failures = body.failures(is_release)?;
    let wake = body.wake()?;
    let cursors = if is_release { Vec::new() } else { body.acks()? };
    let streams: Vec<_> = cursors.iter().map(|cursor| &cursor.stream).collect();
    let confirmation = body.confirmation()?;
    if confirmation.is_some() {
        if request != WakeRequest::Callback {
            return Err(invalid("if_response is only for the callback of a webhook"));
        }
        // Such a stream would be acknowledged up to its tail, beyond the given offset.
        let failures = failures.as_deref().unwrap_or_default();
        if let Some(stream) = streams.iter().find(|it| StreamFailure::of(failures, it).is_none()) {
            return Err(invalid(format!(
                "acks: with if_response, {} must also be in failed",
                stream.path()
            )));
        }
    }
    let fresh_token = body.access_token.as_deref();
    if let Some(credential) = &worker.claimant
        && let Err(denied) = claimant::check(
            &cx.node.access,
            credential,
            fresh_token,
            id,
            &streams,
            cx.clock.now_ms(),
        )
        .await
    {
        if denied.error.status.is_client_error() {
            subscriptions.deny(&worker, denied.is_final, cx.deadline()).await;
        }
        return Err(denied.error);
    }
    worker.check(wake).map_err(failed)?;
    let found = subscriptions.streams(&streams, cx.deadline()).await.map_err(failed)?;
    let acks = cursors::acks(cx, &worker, cursors, found).await?;
    let recorded = failures.as_ref().map_or(0, Vec::len);
    let deadline = cx.deadline();
    let next_wake = match (failures, confirmation) {
        (Some(failures), Some(confirmation)) => {
            subscriptions
                .prepare(&worker, acks, failures, confirmation, deadline)
                .await
        }
        (failures, _) => subscriptions.ack(&worker, acks, failures, is_release, deadline).await,
    };
    let next_wake = next_wake.map_err(failed)?;
    if is_release {
        return Ok(response::no_content());
    }
    let mut acked = json!({ "ok": true, "next_wake": next_wake });
    if recorded > 0 {
        acked["failed"] = recorded.into();
    }
    Ok(response::json(StatusCode::OK, &acked))
}
