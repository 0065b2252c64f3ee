//! The offsets that workers acknowledge and operators set. They are spelled as in a read.

use futures_util::{StreamExt, TryStreamExt, stream};
use net::rt::Quantum;
use node_dataplane::service::{Expected, ReadError};
use node_model::stream::{Offset, ReadPosition, subscription::Ack};
use node_subscriptions::{Found, lease::Bearer};

use super::super::{context::Context, read::check_boundary};
use crate::http::{
    errors::{ApiError, ErrorCode},
    refusal,
    request::subscription_body::{Cursor, invalid},
};

/// Offsets whose boundaries are checked at once. Each may need a read from the object store.
pub(super) const CHECKS_AT_ONCE: Quantum = Quantum::new(1..=16);

impl Cursor {
    /// Its offset in the present incarnation of its stream.
    fn offset(&self, found: Option<&Found>) -> Offset {
        match (self.position, found) {
            (ReadPosition::At(offset), _) => offset,
            (ReadPosition::Start, Some(found)) => found.row.earliest,
            (ReadPosition::Now, Some(found)) => found.row.tail,
            (_, None) => Offset(0),
        }
    }

    fn is_of_other_incarnation(&self, found: &Found) -> bool {
        self.incarnation.is_some_and(|token| token != found.token)
    }

    /// Whether no read can begin at its offset, because that is inside a JSON message.
    pub(super) async fn is_inside_message(&self, cx: &Context, found: &Found) -> Result<bool, ApiError> {
        match check_boundary(cx, &self.stream, &found.row, self.offset(Some(found))).await {
            Ok(()) => Ok(false),
            Err(error) if error.status.is_client_error() => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// The acknowledgements of a worker, given their streams. One for an incarnation outside its wake is dropped.
pub(super) async fn acks(
    cx: &Context,
    worker: &Bearer,
    cursors: Vec<Cursor>,
    found: Vec<Option<Found>>,
) -> Result<Vec<Ack>, ApiError> {
    let checks: Vec<_> = cursors
        .into_iter()
        .zip(found)
        .map(|(cursor, found)| ack(cx, worker, cursor, found))
        .collect();
    let acks: Vec<Option<Ack>> = stream::iter(checks)
        .buffered(CHECKS_AT_ONCE.get())
        .try_collect()
        .await?;
    Ok(acks.into_iter().flatten().collect())
}

async fn ack(cx: &Context, worker: &Bearer, cursor: Cursor, found: Option<Found>) -> Result<Option<Ack>, ApiError> {
    if let Some(found) = &found {
        let subscriptions = &cx.subscriptions;
        let is_recreated =
            || subscriptions.lists_other_incarnation(worker, &cursor.stream, found.row.incarnation, cx.deadline());
        if cursor.is_of_other_incarnation(found) {
            // The state machine then ignores the offset, but an undo counts the jobs before it as finished.
            if !Box::pin(is_recreated()).await {
                return Ok(None);
            }
        } else if Box::pin(cursor.is_inside_message(cx, found)).await? {
            if Box::pin(is_recreated()).await {
                return Ok(None);
            }
            let message = format!(
                "invalid offset for {}: the offset is inside a JSON message",
                cursor.stream.path()
            );
            return Err(ErrorCode::InvalidOffset.with_message(message));
        }
    }
    Ok(Some(Ack {
        offset: cursor.offset(found.as_ref()),
        current: found.as_ref().map(Found::tail),
        stream: cursor.stream,
    }))
}

/// The offset to which an operator moves a cursor. A read must be able to begin there.
pub(super) async fn target(cx: &Context, cursor: &Cursor, found: &Found) -> Result<Offset, ApiError> {
    let offset = cursor.offset(Some(found));
    let (earliest, tail) = (found.row.earliest, found.row.tail);
    let expected = Expected::default().at(cursor.position, cursor.incarnation);
    let checked = cx
        .node
        .reader
        .check(expected, &found.row, found.token, cx.deadline())
        .await;
    checked.map_err(|error| match error {
        ReadError::IncarnationMismatch { .. } => invalid("offset: it belongs to another incarnation of the stream"),
        error => refusal::read_failed(error),
    })?;
    if !(earliest..=tail).contains(&offset) {
        return Err(invalid(format!(
            "offset: the stream has the offsets from {earliest} to {tail}"
        )));
    }
    match cursor.is_inside_message(cx, found).await? {
        true => Err(invalid(
            "offset: it is inside a JSON message; use an offset returned by this server",
        )),
        false => Ok(offset),
    }
}
