//! The authorization of a worker, which ends when the credential of its claim expires, is revoked, or loses a permission.

use http::request::Parts;

use super::{super::errors::ApiError, bearer, denial};
use crate::{
    access::{Access, Grant, Right, Target},
    stream::{
        StreamName,
        subscription::{Claimant, SubscriptionId, WakeView},
    },
};

/// The credential of a claim that `grant` has authorized.
pub(in crate::http) fn of(head: &Parts, grant: &Grant, wake: &WakeView) -> Claimant {
    Claimant {
        token: bearer(&head.headers).ok().flatten().map(str::to_owned),
        is_reader: wake
            .streams
            .iter()
            .all(|entry| grant.allows(Right::Read, Target::stream(&entry.stream))),
    }
}

/// Checks that a credential may still work on a subscription, and read the streams that it acknowledges if it could at its claim.
///
/// # Errors
/// 401 or 403, as for a new request with it; 503 if it cannot be verified now.
pub(in crate::http) async fn check(
    access: &Access,
    claimant: &Claimant,
    id: &SubscriptionId,
    acknowledged: &[&StreamName],
    now_ms: u64,
) -> Result<(), ApiError> {
    if access.is_open() {
        return Ok(());
    }
    let grant = access.authenticate(claimant.token.as_deref(), now_ms).await;
    let grant = grant.map_err(denial::unauthenticated)?;
    let reads = acknowledged
        .iter()
        .filter(|_| claimant.is_reader)
        .map(|stream| (Right::Read, Target::stream(stream)));
    let mut required = [(Right::Subscribe, Target::subscription(id.as_str()))]
        .into_iter()
        .chain(reads);
    required
        .try_for_each(|(right, target)| grant.check(right, target))
        .map_err(|missing| denial::missing_permission(&missing, claimant.token.is_some()))
}
