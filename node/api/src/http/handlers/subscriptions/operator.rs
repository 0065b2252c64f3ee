//! The requests of operators: change or pause a subscription, move a cursor, retry streams, and end a wake.

use bytes::Bytes;
use http::{StatusCode, request::Parts};
use http_body::Body;
use node_model::stream::PrintedOffset;
use node_model::stream::subscription::{Operation, Subscription, SubscriptionId, SubscriptionRefusal};
use node_subscriptions::SubscriptionError;
use serde_json::json;

use super::{super::context::Context, body::read_body, cursors, errors, positions};
use crate::http::{
    authorization::RequestContext,
    request::{
        OperatorRequest,
        subscription_body::{self, Cursor, invalid},
    },
    response::{self, HttpResult},
};

pub(super) async fn operate(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    id: &SubscriptionId,
    request: OperatorRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let failed = |error| errors::failed(error, head);
    let (body, _held) = read_body(cx, head, body).await?;
    let row = subscriptions.changeable(id, cx.deadline()).await.map_err(failed)?;
    if context.grant.is_some() {
        let streams = subscriptions
            .explicit_streams(&row, cx.deadline())
            .await
            .map_err(failed)?;
        context.check_subscription(Some(&row.config), &streams)?;
    }
    let operation = match request {
        OperatorRequest::Change => Operation::Change(subscription_body::changes(&body)?),
        OperatorRequest::EndWake(generation) => Operation::EndWake(generation),
        OperatorRequest::Seek => {
            let cursor = subscription_body::seek(&body)?;
            // Before the lookup, whose errors reveal the offsets of the stream.
            context.check_subscription(None, std::slice::from_ref(&cursor.stream))?;
            return seek(cx, head, &row, cursor).await;
        }
        OperatorRequest::Positions => return Box::pin(positions::post(cx, head, context, &row, &body)).await,
        OperatorRequest::Pause | OperatorRequest::Resume => {
            let is_paused = request == OperatorRequest::Pause;
            subscriptions
                .pause(&row, is_paused, cx.deadline())
                .await
                .map_err(failed)?;
            return Ok(response::no_content());
        }
        OperatorRequest::Retry => {
            let retried = subscriptions.retry(&row, subscription_body::retry(&body)?, cx.deadline());
            let retried = retried.await.map_err(failed)?;
            return Ok(response::json(StatusCode::OK, &json!({ "retried": retried })));
        }
    };
    subscriptions
        .operate(&row, operation, cx.deadline())
        .await
        .map_err(failed)?;
    Ok(response::no_content())
}

async fn seek(cx: &Context, head: &Parts, row: &Subscription, cursor: Cursor) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let found = subscriptions.streams(&[&cursor.stream], cx.deadline()).await;
    let found = found.map_err(|error| errors::failed(error, head))?.pop().flatten();
    let found = found.ok_or_else(|| invalid("stream: it does not exist"))?;
    let offset = cursors::target(cx, &cursor, &found).await?;
    let [acked, tail] = [offset, found.row.tail].map(|offset| PrintedOffset(offset, Some(found.token)).to_string());
    let moved = json!({ "path": cursor.stream.path(), "acked_offset": acked, "tail_offset": tail });
    let seek = Operation::Seek {
        stream: cursor.stream,
        offset,
        current: found.tail(),
    };
    match subscriptions.operate(row, seek, cx.deadline()).await {
        Ok(_) => Ok(response::json(StatusCode::OK, &moved)),
        Err(SubscriptionError::Refused(SubscriptionRefusal::InvalidOffset { reason, .. })) => {
            Err(invalid(format!("stream: {reason}")))
        }
        Err(error) => Err(errors::failed(error, head)),
    }
}
