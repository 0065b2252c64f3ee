//! Authorization of requests. A node without access rules uses only `lease`.
//!
//! | file | contents |
//! |---|---|
//! | `credentials` | the token of a request, and the response headers that follow from it |
//! | `permissions` | the permissions that a request requires |
//! | `denial` | 401, 403 and 503 responses |
//! | `claimant` | authorizes the requests of a worker by the credential of its claim |
//! | `lease` | ends a live read when its authorization ends |
//! | `recheck` | authorizes a request again at the end of its body |
//!
//! A request is rejected before any lookup, so a rejection does not reveal whether a stream exists.

pub(super) mod claimant;
mod credentials;
mod denial;
mod lease;
mod permissions;
mod recheck;

use std::sync::Arc;

use http::request::Parts;
use net::clock::Clock;
use node_dataplane::service::{Service, follow::Selection, revocations::Demand};
use node_model::stream::{StreamName, subscription::Config};
use node_policy::access::{Access, Account, Grant, Quota, Right, Target};
use node_policy::budget::ClientId;
use node_policy::config::OnSnapshot;

pub(super) use credentials::{Credentials, TokenSource, bearer};
pub(super) use denial::{avoid_forbidden, avoid_forbidden_for_producers, invalid_wake_token};
pub(super) use lease::Lease;
pub(super) use recheck::{AuthorizedBody, Recheck};

use super::{
    errors::{ApiError, ErrorCode},
    request::{ApiRequest, FollowRequest, SubscriptionRequest, WriteAction},
    routes::ClusterPath,
    usage::{Consumer, FollowUsage, rate_limited},
};
use permissions::Requirements;

/// The result of authorization. The default applies to a request that needs none.
#[derive(Default)]
pub(super) struct RequestContext {
    /// The client, if it has a token.
    pub(super) client: Option<ClientId>,
    /// The accounts that are charged for the request and its response.
    pub(super) consumer: Option<Consumer>,
    /// The quotas that a write counts against.
    pub(super) quotas: Vec<Quota>,
    /// For a live read.
    pub(super) lease: Option<Lease>,
    /// The permissions of the client when the head arrived. The methods check further ones against the latest.
    pub(super) grant: Option<Arc<Grant>>,
    /// Shared with the request's body.
    pub(super) recheck: Option<Arc<Recheck>>,
    /// Whether `grant` is that of a token.
    has_token: bool,
    /// The version of the rules and keys before `grant` was made.
    version: u64,
}

impl RequestContext {
    /// The permissions of the client at the end of the body, or at the head if no body was read.
    fn latest_grant(&self) -> Option<&Arc<Grant>> {
        self.recheck.as_deref().and_then(Recheck::grant).or(self.grant.as_ref())
    }

    /// Whether the client may read this.
    pub(super) fn may_read(&self, target: Target<'_>) -> bool {
        let grant = self.latest_grant();
        grant.is_none_or(|grant| grant.check(Right::Read, target).is_ok())
    }

    /// Checks the permissions of a follower, whose streams may be in the body, and charges their buckets. `None` without access rules.
    ///
    /// # Errors
    /// 403 without a permission; 401 if the request is anonymous; 429 at a limit.
    pub(super) fn admit_follower(
        &self,
        access: &Arc<Access>,
        clock: &Arc<dyn Clock>,
        head: &Parts,
        request: &FollowRequest,
    ) -> Result<Option<(Box<FollowUsage>, Lease)>, ApiError> {
        let Some(grant) = self.latest_grant() else {
            return Ok(None);
        };
        let selection = &request.query.selection;
        permissions::check_read(grant, selection).map_err(|missing| {
            let error = denial::missing_permission(&missing, self.has_token);
            let forbidden = request
                .paths
                .iter()
                .filter(|(stream, _)| !self.may_read(Target::stream(stream)));
            let paths: Vec<&str> = forbidden.map(|(_, path)| path.as_str()).collect();
            if paths.is_empty() {
                error
            } else {
                error.with_field("streams", paths)
            }
        })?;
        let usage = FollowUsage::new(access, grant, selection).map_err(rate_limited)?;
        let credentials = Credentials::of(head)?;
        let token = credentials.as_ref().and_then(|sent| sent.token_for(Right::Read));
        let lease = Lease::new(
            access.clone(),
            clock.clone(),
            token,
            selection.clone(),
            self.version,
            grant,
        );
        Ok(Some((Box::new(usage), lease)))
    }

    /// Checks the permissions that follow from the body of a request to a subscription: the streams to link, and the configuration
    /// if it is created.
    ///
    /// # Errors
    /// 403 without a permission; 401 if the request is anonymous.
    pub(super) fn check_subscription(&self, config: Option<&Config>, streams: &[StreamName]) -> Result<(), ApiError> {
        let Some(grant) = self.latest_grant() else {
            return Ok(());
        };
        permissions::check_subscription(grant, config, streams)
            .map_err(|missing| denial::missing_permission(&missing, self.has_token))
    }
}

/// Authenticates a request, checks its permissions, and charges it to the rate limits of its token and its bucket. A listing of
/// buckets is restricted to those that the token may read.
///
/// # Errors
/// 401 without a valid token, 403 without a permission, 429 at a rate limit, 503 if the token cannot be verified now.
pub(super) async fn authorize(
    node: &Service,
    clock: &Arc<dyn Clock>,
    head: &Parts,
    credentials: Result<Option<Credentials<'_>>, ApiError>,
    request: &mut ApiRequest,
) -> Result<RequestContext, ApiError> {
    let access = &node.access;
    if !node.revocations.is_synchronized() {
        Box::pin(await_revocations(node, clock, head, request)).await?;
    }
    if matches!(request, ApiRequest::Permissions) {
        let credentials = credentials?;
        let token = credentials.as_ref().and_then(|sent| sent.token_for(Right::Metrics));
        let grant = access.authenticate(token, clock.now_ms()).await;
        let grant = grant.map_err(denial::unauthenticated)?;
        return Ok(RequestContext {
            consumer: Some(Consumer::new(access.clone(), &grant, request).map_err(rate_limited)?),
            grant: Some(grant),
            ..RequestContext::default()
        });
    }
    // Each item is authorized and charged as a request of its own. The client is needed for its share of the memory.
    if matches!(request, ApiRequest::Batch(_)) {
        let credentials = credentials?;
        let token = credentials.as_ref().and_then(|sent| sent.token_for(Right::Append));
        let grant = access.authenticate(token, clock.now_ms()).await;
        return Ok(RequestContext {
            client: ClientId::of_account(&grant.map_err(denial::unauthenticated)?.account),
            ..RequestContext::default()
        });
    }
    // Read first, so that neither a lease nor the recheck misses a later change.
    let version = access.version();
    let snapshots_trim = node.config.http.on_snapshot == OnSnapshot::Trim;
    let Some(required) = Requirements::of(head, request, access.policy(), snapshots_trim) else {
        return Ok(RequestContext::default());
    };
    let credentials = credentials?;
    let token = credentials.as_ref().and_then(|sent| sent.token_for(required.right()));
    let grant = access.authenticate(token, clock.now_ms()).await;
    let grant = grant.map_err(denial::unauthenticated)?;
    required
        .check(&grant)
        .map_err(|missing| denial::missing_permission(&missing, token.is_some()))?;
    if let ApiRequest::ListBuckets(listing) = request {
        let readable = grant.buckets(Right::Read);
        listing.only = readable.map(|buckets| buckets.into_iter().map(str::to_owned).collect());
    }
    let consumer = Consumer::new(access.clone(), &grant, request).map_err(rate_limited)?;
    let lease = request.live_stream().map(|stream| {
        let selection = Selection::Streams([stream.clone()].into());
        Lease::new(access.clone(), clock.clone(), token, selection, version, &grant)
    });
    Ok(RequestContext {
        client: ClientId::of_account(&grant.account),
        consumer: Some(consumer),
        quotas: quotas(access, &grant, request),
        lease,
        recheck: Some(Recheck::new(version, &grant)),
        grant: Some(grant),
        has_token: token.is_some(),
        version,
    })
}

/// Delays a request that relies on a static token until this node knows the revocations from before its start.
async fn await_revocations(
    node: &Service,
    clock: &Arc<dyn Clock>,
    head: &Parts,
    request: &mut ApiRequest,
) -> Result<(), ApiError> {
    let credentials = Credentials::of(head).ok().flatten();
    let token = credentials.as_ref().and_then(|sent| sent.token_for(Right::Read));
    let grant = node.access.grant(token, clock.now_ms());
    let is_static = grant.is_ok_and(|grant| matches!(grant.account, Account::Token(_)));
    let is_local = request.local_flag().is_some_and(|local| *local);
    let demand = match &*request {
        // A wake token contains the access token of its claim.
        ApiRequest::Subscription(_, SubscriptionRequest::Wake(_)) => Demand::Quorum,
        _ if !is_static => return Ok(()),
        ApiRequest::Permissions | ApiRequest::Cluster(ClusterPath::Scrub) => Demand::Status,
        _ if permissions::is_public(head, request) => return Ok(()),
        ApiRequest::Admin(_) | ApiRequest::Cluster(_) if head.method.is_safe() => Demand::Status,
        ApiRequest::ListBuckets(listing) | ApiRequest::ListSubscriptions(listing) if listing.local => Demand::LocalRead,
        _ if is_local => Demand::LocalRead,
        _ => Demand::Quorum,
    };
    let waited = node.revocations.wait(demand).await;
    waited.map_err(|error| ErrorCode::NoLeader.with_message(error.to_string()))
}

/// The client of a request, unless only its address identifies it.
pub(super) async fn identify(access: &Arc<Access>, clock: &Arc<dyn Clock>, head: &Parts) -> Option<ClientId> {
    if access.is_open() {
        return None;
    }
    let credentials = Credentials::of(head).ok().flatten();
    let token = credentials.as_ref().and_then(|sent| sent.token_for(Right::Read));
    match access.authenticate(token, clock.now_ms()).await {
        Ok(grant) => ClientId::of_account(&grant.account),
        Err(_) => Some(ClientId::UNAUTHENTICATED),
    }
}

fn quotas(access: &Access, grant: &Grant, request: &ApiRequest) -> Vec<Quota> {
    let (right, stream) = match request {
        ApiRequest::Write(write) if matches!(write.action, WriteAction::AppendOrCreate(..)) => {
            let stream = &write.stream;
            // The token may have one of the rights, and anonymous access the other.
            let both = [Right::Create, Right::Append].map(|right| access.write_quotas(grant, right, stream));
            let mut quotas = both.concat();
            quotas.sort();
            quotas.dedup();
            return quotas;
        }
        ApiRequest::Write(write) if !write.is_deletion() => (permissions::write_right(&write.action), &write.stream),
        ApiRequest::Import(stream) => (Right::Append, stream),
        _ => return Vec::new(),
    };
    access.write_quotas(grant, right, stream)
}
