//! Preconditions of writes that are checked before their command is proposed.

use std::sync::Arc;

use http::{header, request::Parts};

use super::context::Context;
use crate::{
    http::{
        errors::ApiError,
        headers::{self, condition},
        refusal, request,
    },
    service::log_format,
    stream::{
        Append, IncarnationToken, LOG_FORMAT_ATTEMPTS, LOG_FORMAT_ENDINGS, LOG_FORMAT_HISTORY, LOG_FORMAT_STORAGE,
        LifecycleOptions, Offset, StreamName, StreamPosition, StreamRow, same_content_type,
    },
};

/// Fails unless the cluster has negotiated [`LOG_FORMAT_HISTORY`].
pub(super) async fn require_upgrade(cx: &Context) -> Result<(), ApiError> {
    // Boxed to keep the future of every write small.
    let negotiated = Box::pin(log_format::wait_for(&cx.node.membership, LOG_FORMAT_HISTORY)).await;
    negotiated.map_err(|_| refusal::upgrade_unfinished())
}

/// Fails unless the cluster has negotiated [`LOG_FORMAT_ENDINGS`].
pub(super) async fn require_lifecycle(cx: &Context) -> Result<(), ApiError> {
    let negotiated = Box::pin(log_format::wait_for(&cx.node.membership, LOG_FORMAT_ENDINGS)).await;
    negotiated.map_err(refusal::lifecycle_unsupported)
}

/// Fails unless the cluster has negotiated [`LOG_FORMAT_ATTEMPTS`].
pub(super) async fn require_attempts(cx: &Context) -> Result<(), ApiError> {
    let negotiated = Box::pin(log_format::wait_for(&cx.node.membership, LOG_FORMAT_ATTEMPTS)).await;
    negotiated.map_err(refusal::attempts_unsupported)
}

/// The [`LifecycleOptions`] of a write, if the cluster supports them.
pub(super) async fn lifecycle(cx: &Context, head: &Parts, may_create: bool) -> Result<LifecycleOptions, ApiError> {
    let options = request::lifecycle(&head.headers, may_create)?;
    if options != LifecycleOptions::default() {
        require_lifecycle(cx).await?;
    }
    Ok(options)
}

/// The `Stream-Start-Offset` of a PUT, if the cluster supports it.
pub(super) async fn start_offset(cx: &Context, head: &Parts) -> Result<Option<Offset>, ApiError> {
    let start = request::start_offset(&head.method, &head.headers)?;
    if start.is_some() {
        let negotiated = Box::pin(log_format::wait_for(&cx.node.membership, LOG_FORMAT_STORAGE)).await;
        negotiated.map_err(|_| refusal::upgrade_unfinished())?;
    }
    Ok(start)
}

/// The `Stream-Incarnation` of a write, for the options of its command.
pub(super) async fn incarnation(cx: &Context, head: &Parts) -> Result<Option<IncarnationToken>, ApiError> {
    let token = headers::incarnation(&head.headers)?;
    if token.is_some() {
        require_upgrade(cx).await?;
    }
    Ok(token)
}

/// The linearizable row of a stream, and its position with its token, which must be `expected` if that is given.
pub(super) async fn row(
    cx: &Context,
    stream: &StreamName,
    expected: Option<IncarnationToken>,
) -> Result<(Arc<StreamRow>, StreamPosition), ApiError> {
    let found = cx.node.reader.row(stream, false, cx.deadline()).await;
    let (view, row, _) = found.map_err(refusal::read_failed)?;
    let position = identified(stream, &row, view.restores(), expected)?;
    Ok((row, position))
}

/// The position of a stream with its token, which must be `expected` if that is given.
pub(super) fn identified(
    stream: &StreamName,
    row: &StreamRow,
    restores: u64,
    expected: Option<IncarnationToken>,
) -> Result<StreamPosition, ApiError> {
    let current = IncarnationToken::of(stream, row, restores);
    if expected.is_some_and(|expected| expected != current) {
        return Err(refusal::incarnation_mismatch(current));
    }
    Ok(StreamPosition {
        token: Some(current),
        ..row.position()
    })
}

/// Refuses a POST, PATCH or DELETE whose `If-None-Match` names the present state of the stream. A stream never returns to an earlier
/// state, so this need not be one step with the write.
pub(super) async fn check_if_none_match(
    cx: &Context,
    head: &Parts,
    stream: &StreamName,
    expected: Option<IncarnationToken>,
    append: Option<&Append>,
) -> Result<(), ApiError> {
    if !head.headers.contains_key(header::IF_NONE_MATCH) {
        return Ok(());
    }
    // Boxed to keep the future of every write small.
    let (row, position) = Box::pin(row(cx, stream, expected)).await?;
    if !forbids(head, &position)? {
        return Ok(());
    }
    // A condition counts only where the request would succeed without it (RFC 9110, 13.2.1).
    let objection = append.and_then(|append| objection(&row, &position, append));
    Err(objection.unwrap_or_else(|| refusal::none_match(&position)))
}

/// Whether the request's `If-None-Match` names a stream in this state.
pub(super) fn forbids(head: &Parts, position: &StreamPosition) -> Result<bool, ApiError> {
    let condition = condition(&head.headers, &header::IF_NONE_MATCH)?;
    Ok(condition.is_some_and(|condition| condition.forbids_write(position)))
}

/// The error for any append with a body, if the stream is closed or of another type.
pub(super) fn objection(row: &StreamRow, position: &StreamPosition, append: &Append) -> Option<ApiError> {
    let sent = append.content_type.as_ref()?;
    if position.closed {
        return Some(refusal::closed(position));
    }
    let is_same = same_content_type(sent, &row.content_type);
    (!is_same).then(|| refusal::content_type_mismatch(&row.content_type))
}
