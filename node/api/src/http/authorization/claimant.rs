//! The authorization of a worker, which ends when its credential expires, is revoked, or loses a permission. A request
//! may present a fresh access token of the same client instead of that of the claim.

use http::request::Parts;
use node_model::stream::{
    StreamName,
    subscription::{Claimant, SubscriptionId, WakeView},
};
use node_policy::access::{Access, Denied, Grant, JwtError, Right, Target};

use super::{
    super::errors::{ApiError, ErrorCode},
    bearer, denial,
};

/// The credential of a claim that `grant` has authorized.
pub(in crate::http) fn of(head: &Parts, grant: &Grant, wake: &WakeView) -> Claimant {
    Claimant {
        token: bearer(&head.headers).ok().flatten().map(str::to_owned),
        is_reader: wake
            .streams
            .iter()
            .all(|entry| grant.allows(Right::Read, Target::stream(&entry.stream))),
        client: grant.account.client(),
    }
}

/// The rejection of a worker's request.
pub(in crate::http) struct Rejection {
    pub(in crate::http) error: ApiError,
    /// False if the worker may repeat the request with another access token.
    pub(in crate::http) is_final: bool,
}

/// Checks that a credential may still work on a subscription, and read the streams that it acknowledges if it could at its claim.
///
/// # Errors
/// 401 or 403, as for a new request with it; 503 if it cannot be verified now.
pub(in crate::http) async fn check(
    access: &Access,
    claimant: &Claimant,
    fresh_token: Option<&str>,
    id: &SubscriptionId,
    acknowledged: &[&StreamName],
    now_ms: u64,
) -> Result<(), Rejection> {
    if access.is_open() {
        return Ok(());
    }
    let fresh_token = fresh_token.filter(|_| claimant.client.is_some());
    let grant = access
        .authenticate(fresh_token.or(claimant.token.as_deref()), now_ms)
        .await;
    let grant = grant.map_err(|denied| Rejection {
        is_final: fresh_token.is_none() || !matches!(denied, Denied::Expired | Denied::Jwt(JwtError::Expired)),
        error: denial::unauthenticated(denied),
    })?;
    if fresh_token.is_some() && grant.account.client() != claimant.client {
        let error =
            ErrorCode::Forbidden.with_message("access_token does not belong to the client that claimed the wake");
        return Err(Rejection { error, is_final: false });
    }
    let reads = acknowledged
        .iter()
        .filter(|_| claimant.is_reader)
        .map(|stream| (Right::Read, Target::stream(stream)));
    let mut required = [(Right::Subscribe, Target::subscription(id.as_str()))]
        .into_iter()
        .chain(reads);
    required
        .try_for_each(|(right, target)| grant.check(right, target))
        .map_err(|missing| Rejection {
            error: denial::missing_permission(&missing, claimant.token.is_some()),
            is_final: true,
        })
}
