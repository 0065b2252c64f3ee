//! Preconditions of writes that are checked before their command is proposed.

use std::sync::Arc;

use node_dataplane::service::{Expected, Query, reader::Head};
use node_model::stream::{
    Command, Condition, IncarnationToken, Op, ReadPosition, StreamName, StreamPosition, StreamRow, same_content_type,
};

use super::context::Context;
use crate::http::{errors::ApiError, refusal, request::Write};

/// Turns the offset in `If-Match` into entity tags, which the state machine compares.
pub(super) async fn resolve_offset(cx: &Context, write: &mut Write) -> Result<(), ApiError> {
    let Some((tail, token)) = write.options.if_tail else {
        return Ok(());
    };
    let expected = Expected::of(write.options.incarnation).at(ReadPosition::At(tail), token);
    // Any replica that has the incarnation of a token will do.
    let head = look_up(cx, &write.stream, expected, token.is_some()).await?;
    if let Some(condition) = write.if_match() {
        *condition = Some(Condition::ends_at(&head.row.position(), tail));
    }
    // Otherwise a successor would reject it as a conflict, which its writer would try to resolve.
    write.options.incarnation = write.options.incarnation.or(token.and(Some(head.token)));
    Ok(())
}

/// The state of a stream, which must be as `expected`.
pub(super) async fn look_up(
    cx: &Context,
    stream: &StreamName,
    expected: Expected,
    local: bool,
) -> Result<Head, ApiError> {
    let query = Query {
        expected,
        ..Query::new(stream.clone(), ReadPosition::Start, local, cx.deadline())
    };
    cx.node.reader.head(&query).await.map_err(refusal::read_failed)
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
/// state, so this need not be one step with the write. `sent_type` is the content type of an append with a body.
pub(super) async fn check_if_none_match(
    cx: &Context,
    if_none_match: Option<&Condition>,
    stream: &StreamName,
    expected: Option<IncarnationToken>,
    sent_type: Option<&str>,
) -> Result<(), ApiError> {
    if if_none_match.is_none() {
        return Ok(());
    }
    // Boxed to keep the future of every write small.
    let (row, position) = Box::pin(row(cx, stream, expected)).await?;
    if !forbids(if_none_match, &position) {
        return Ok(());
    }
    // A condition counts only where the request would succeed without it (RFC 9110, 13.2.1).
    Err(objection(&row, &position, sent_type).unwrap_or_else(|| refusal::none_match(&position)))
}

/// [`check_if_none_match`] for the stream of a command.
pub(super) fn check_command(
    cx: &Context,
    if_none_match: Option<&Condition>,
    command: &Command,
) -> impl Future<Output = Result<(), ApiError>> {
    let expected = command.options.incarnation;
    check_if_none_match(cx, if_none_match, &command.stream, expected, content_type(command))
}

/// The content type of an append with a body.
pub(super) fn content_type(command: &Command) -> Option<&str> {
    match &command.op {
        Op::Append(append) => append.content_type.as_deref(),
        _ => None,
    }
}

/// Whether an `If-None-Match` names a stream in this state.
pub(super) fn forbids(if_none_match: Option<&Condition>, position: &StreamPosition) -> bool {
    if_none_match.is_some_and(|condition| condition.forbids_write(position))
}

/// The error for any append with a body, if the stream is closed or of another type.
pub(super) fn objection(row: &StreamRow, position: &StreamPosition, sent_type: Option<&str>) -> Option<ApiError> {
    let sent = sent_type?;
    if position.closed {
        return Some(refusal::closed(position));
    }
    let is_same = same_content_type(sent, &row.content_type);
    (!is_same).then(|| refusal::content_type_mismatch(&row.content_type))
}
