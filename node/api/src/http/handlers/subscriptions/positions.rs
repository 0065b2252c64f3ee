//! `…/positions`: the cursors of a subscription, for copies, imports and extracts.

use futures_util::{StreamExt, TryStreamExt, stream};
use http::{StatusCode, request::Parts};
use node_model::stream::{
    ReadPosition, StreamName,
    subscription::{Close, CopiedCursor, LinkStep, PageCursor, Subscription, SubscriptionId, SubscriptionRefusal},
};
use node_subscriptions::{Found, SubscriptionError};
use serde_json::json;

use super::{super::context::Context, cursors::CHECKS_AT_ONCE, errors, views};
use crate::http::{
    authorization::RequestContext,
    errors::{ApiError, ErrorCode},
    request::subscription_body::{self, CopiedPosition, Cursor, PositionAction},
    response::{self, HttpResult},
};

pub(super) async fn get(cx: &Context, head: &Parts, id: &SubscriptionId, after: Option<PageCursor>) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let failed = |error| errors::failed(error, head);
    let page = subscriptions.describe(id, after.clone(), cx.deadline()).await;
    let page = page.map_err(failed)?;
    let details = subscriptions.cursor_details(&page, after, cx.deadline()).await;
    let mut view = views::subscription(subscriptions, &page, &[]);
    for (place, details) in details.map_err(failed)?.into_iter().enumerate() {
        view["streams"][place]["incarnation"] = details.incarnation.to_string().into();
        view["streams"][place]["close_acked"] = details.is_close_acked.into();
    }
    view["fence_epoch"] = subscriptions.fence_epoch(&page.row).into();
    Ok(response::json(StatusCode::OK, &view))
}

pub(super) async fn post(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    row: &Subscription,
    body: &[u8],
) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let body = subscription_body::positions(body)?;
    let names: Vec<StreamName> = body.streams.iter().map(|position| position.stream.clone()).collect();
    context.check_subscription(None, &names)?;
    let found = subscriptions.streams(&Vec::from_iter(&names), cx.deadline()).await;
    let found = found.map_err(|error| errors::failed(error, head))?;
    let mut checks = Vec::new();
    for (position, found) in body.streams.into_iter().zip(found) {
        checks.push(step(cx, position, found));
    }
    let steps: Vec<(StreamName, LinkStep)> = stream::iter(checks)
        .buffered(CHECKS_AT_ONCE.get())
        .try_collect()
        .await?;
    let round = body.round.unwrap_or(row.transfers().round);
    let ends_round = steps.iter().any(|(_, step)| *step != LinkStep::Suspend);
    let response = json!({ "round": round.saturating_add(ends_round.into()) });
    let applied = subscriptions.transfer(row, round, body.fence_epoch, steps, cx.deadline());
    match applied.await {
        Ok(()) => Ok(response::json(StatusCode::OK, &response)),
        Err(SubscriptionError::Refused(SubscriptionRefusal::Fenced)) => {
            Err(ErrorCode::Fenced.with_message("round: it has ended; send an empty object to get the current one"))
        }
        Err(error) => Err(errors::failed(error, head)),
    }
}

async fn step(
    cx: &Context,
    position: CopiedPosition,
    found: Option<Found>,
) -> Result<(StreamName, LinkStep), ApiError> {
    let step = match (position.action, cursor(cx, &position, found).await?) {
        (PositionAction::Suspend, _) => LinkStep::Suspend,
        (PositionAction::Cancel, _) => LinkStep::Cancel,
        (PositionAction::Set, Some(cursor)) => LinkStep::Set(cursor),
        (PositionAction::Release | PositionAction::Set, cursor) => LinkStep::Release(cursor),
    };
    Ok((position.stream, step))
}

/// `None` if the stream is missing, or has no message at the offset: it is not the one that was copied.
async fn cursor(
    cx: &Context,
    position: &CopiedPosition,
    found: Option<Found>,
) -> Result<Option<CopiedCursor>, ApiError> {
    let (Some(acked), Some(found)) = (position.acked, found) else {
        return Ok(None);
    };
    let cursor = Cursor {
        stream: position.stream.clone(),
        position: ReadPosition::At(acked),
        incarnation: None,
    };
    // A cursor in trimmed data stays there, so that its worker notices the gap.
    let is_within = found.row.earliest < acked && acked < found.row.tail;
    if is_within && Box::pin(cursor.is_inside_message(cx, &found)).await? {
        return Ok(None);
    }
    let close = match position.is_close_acked {
        true => Close::Acknowledged,
        false => Close::Pending,
    };
    Ok(Some(CopiedCursor {
        current: found.tail(),
        acked,
        close: found.row.closed.is_some().then_some(close),
    }))
}
