//! Quota checks of writes, and their errors.

use http::header;
use node_dataplane::service::quotas::{Admission, Amount, NoRoom, QuotaFull, Resource, Room};
use node_model::stream::Command;
use node_policy::access::Quota;

use super::context::Context;
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::retry_after,
    refusal,
};

/// Admits a create or an append to its quotas. Called once the body has arrived: its size is known then, and a slow client
/// delays no other.
///
/// # Errors
/// See [`rejected`].
pub(super) async fn admit(cx: &Context, quotas: &[Quota], command: &Command) -> Result<Admission, ApiError> {
    let admitted = cx.node.quotas.admit(quotas, command, cx.deadline()).await;
    admitted.map_err(rejected)
}

/// Reserves capacity for a fork that does not exist yet, with its first bytes.
///
/// # Errors
/// See [`rejected`].
pub(super) async fn reserve_fork(cx: &Context, quotas: &[Quota], body: &[u8]) -> Result<Room, ApiError> {
    let fork = Amount {
        streams: 1,
        stored: body.len() as u64,
    };
    let reserved = cx.node.quotas.reserve(quotas, fork, cx.deadline()).await;
    reserved.map_err(rejected)
}

/// 429 at a full quota, 503 if the deadline passes, 500 if usage cannot be counted.
fn rejected(error: NoRoom) -> ApiError {
    match error {
        NoRoom::Full(full) => quota_exceeded(full),
        NoRoom::Busy => ErrorCode::Backpressure
            .with_message("too many writes are waiting for the same quota; nothing was stored, retry later"),
        NoRoom::Uncounted(error) => ErrorCode::ReadFailed.with_message(format!(
            "this node cannot determine quota usage ({error}); nothing was stored, retry on another node"
        )),
        NoRoom::Lookup(error) => refusal::read_failed(error),
    }
}

fn quota_exceeded(full: QuotaFull) -> ApiError {
    let (key, unit, remedy) = match full.resource {
        Resource::Streams => ("streams", "streams", "delete streams"),
        Resource::Stored => ("stored", "stored bytes", "delete or trim streams"),
    };
    let limit = full.limit;
    ErrorCode::QuotaExceeded
        .with_message(format!(
            "the quota of {limit} {unit} is full; nothing was stored: {remedy}, or raise `{key}` in the access rules"
        ))
        .with_field("quota", key)
        .with_field("limit", limit)
        .with_header(header::RETRY_AFTER, retry_after(full.recount_in))
}
