//! Subscriptions over HTTP: the routes below `/v1/stream/__ds/`, and their admin requests.
//!
//! | file | contents |
//! |---|---|
//! | `worker`, `operator` | claims and acknowledgements; changes of a subscription, its cursors and its wakes |
//! | `positions` | the cursors that copies, imports and extracts read and write |
//! | `body`, `cursors` | the bodies of these requests; the offsets in them |
//! | `views`, `errors` | the JSON of responses; error responses |

mod body;
mod cursors;
mod errors;
mod operator;
mod positions;
mod views;
mod worker;

use bytes::Bytes;
use futures_util::future::join;
use http::{HeaderValue, StatusCode, header, request::Parts};
use http_body::Body;
use node_controlplane::admin_api::Rotation;
use node_dataplane::service::listing::Listing;
use node_model::stream::subscription::SubscriptionId;
use node_policy::access::{Access, SubscriptionQuota};
use node_subscriptions::NewSubscription;
use serde_json::json;

use self::body::read_body;
use super::{context::Context, plus_signs};
use crate::http::{
    authorization::RequestContext,
    connection::ConnectionInfo,
    errors::{ApiError, ErrorCode},
    request::{
        SubscriptionRequest,
        subscription_body::{self, Creation, invalid},
    },
    response::{self, HttpResult},
};

/// Answers a request to one subscription.
pub(super) async fn subscription(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    id: &SubscriptionId,
    request: SubscriptionRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let failed = |error| errors::failed(error, head);
    let changed = match request {
        SubscriptionRequest::Create => return create(cx, head, context, id, body).await,
        SubscriptionRequest::Claim => return worker::claim(cx, head, context, id, body).await,
        SubscriptionRequest::Wake(request) => return worker::report(cx, head, id, request, body).await,
        SubscriptionRequest::Operator(request) => return operator::operate(cx, head, context, id, request, body).await,
        SubscriptionRequest::Get { after, for_transfer } => {
            if for_transfer {
                return Box::pin(positions::get(cx, head, id, after)).await;
            }
            let description = subscriptions.describe(id, after, cx.deadline()).await.map_err(failed)?;
            let view = views::identified(subscriptions, &description).await;
            return Ok(response::json(StatusCode::OK, &view));
        }
        SubscriptionRequest::Status { after } => {
            let status = subscriptions.status(id, after, cx.deadline()).await.map_err(failed)?;
            return Ok(response::json(
                StatusCode::OK,
                &views::status(subscriptions, status).await,
            ));
        }
        SubscriptionRequest::Link => {
            let (body, _held) = read_body(cx, head, body).await?;
            let streams = subscription_body::link(&body)?;
            context.check_subscription(None, &streams)?;
            subscriptions
                .link(id, streams, quota(cx, context, id).as_ref(), cx.deadline())
                .await
        }
        SubscriptionRequest::Unlink(stream) => subscriptions.unlink(id, stream, cx.deadline()).await,
        SubscriptionRequest::Delete => subscriptions.delete(id, cx.deadline()).await,
    };
    changed.map_err(failed)?;
    Ok(response::no_content())
}

async fn create(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    id: &SubscriptionId,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let (body, _held) = read_body(cx, head, body).await?;
    let Creation {
        config,
        limits,
        triggers,
        has_default_fork_start,
        starts_paused,
        streams,
        spelling,
    } = subscription_body::create(&body)?;
    context.check_subscription(Some(&config), &streams)?;
    let warning = match spelling {
        // An application confirms its subscriptions at every start, also one that is older than this check.
        Err(advice) if subscriptions.describe(id, None, cx.deadline()).await.is_ok() => Some(advice),
        spelling => spelling.map_err(invalid)?,
    };
    let public_url = cx.node.config.subscriptions.base_url();
    let base_url = public_url.map(str::to_owned).or_else(|| request_url(head));
    if base_url.is_none() && config.is_webhook() {
        return Err(invalid(
            "cannot determine the callback URL; send a Host header, or set subscriptions.public_url",
        ));
    }
    let owner = context.grant.as_deref().zip(config.wake_stream());
    let owner = owner.and_then(|(grant, wake_stream)| Access::owner(grant, wake_stream));
    let new = NewSubscription {
        config,
        limits,
        triggers,
        has_default_fork_start,
        starts_paused,
        streams,
        base_url: base_url.unwrap_or_default(),
        owner,
    };
    let quota = quota(cx, context, id);
    let created = subscriptions.create(id, new, quota.as_ref(), cx.deadline());
    let is_new = created.await.map_err(|error| errors::failed(error, head))?;
    let linking = async {
        if triggers.existing_data {
            subscriptions.link_existing(id, cx.deadline()).await;
        }
    };
    // The description shows a stream as its link will be, so it need not wait for the links.
    let (description, ()) = join(subscriptions.describe(id, None, cx.deadline()), linking).await;
    // Any other error would claim that nothing was stored.
    let description = description.map_err(|error| {
        ErrorCode::OutcomeUnknown.with_message(format!(
            "the subscription was stored, but could not be read back ({error}); repeat the request"
        ))
    })?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let mut view = views::identified(subscriptions, &description).await;
    if let Some(warning) = warning {
        view["warnings"] = json!([warning]);
    }
    Ok(response::json(status, &view))
}

fn quota(cx: &Context, context: &RequestContext, id: &SubscriptionId) -> Option<SubscriptionQuota> {
    cx.node
        .access
        .subscription_quota(context.grant.as_deref()?, id.as_str())
}

/// `GET /cluster/subscriptions`
pub(super) async fn list(cx: &Context, head: &Parts, listing: Listing) -> HttpResult {
    let selects = |_: &str, prefix| async move {
        let first = cx.subscriptions.list(prefix, None, 1, cx.deadline()).await;
        Ok(!first.map_err(|error| errors::failed(error, head))?.rows.is_empty())
    };
    plus_signs::check(&head.uri, &["prefix", "after"], selects).await?;
    let after = listing.after.as_deref().map(SubscriptionId::parse).transpose();
    let after = after.map_err(|bad| ErrorCode::BadQuery.with_message(format!("after: {bad}")))?;
    let listed = cx
        .subscriptions
        .list(listing.prefix, after, listing.limit, cx.deadline());
    let listed = listed.await.map_err(|error| errors::failed(error, head))?;
    Ok(response::json(
        StatusCode::OK,
        &json!(views::page(&cx.subscriptions, listed)),
    ))
}

/// `GET /v1/stream/__ds/jwks.json`
pub(super) async fn webhook_keys(cx: &Context) -> HttpResult {
    let subscriptions = &cx.subscriptions;
    let keys = subscriptions.keys.jwks(cx.deadline()).await;
    let body = format!("{:#}\n", json!(keys.map_err(|error| errors::keys_failed(&error))?));
    let mut response = response::full(StatusCode::OK, "application/jwk-set+json", body.into());
    let caching = HeaderValue::from_static("public, max-age=300");
    response.headers_mut().insert(header::CACHE_CONTROL, caching);
    Ok(response)
}

/// `POST /cluster/rotate-webhook-key`
pub(super) async fn rotate_webhook_key(cx: &Context) -> Result<Rotation, ApiError> {
    let subscriptions = &cx.subscriptions;
    let rotation = subscriptions.keys.rotate(cx.deadline()).await;
    rotation.map_err(|error| errors::keys_failed(&error))
}

/// The scheme and host to which the client sent a request. Of several proxies, the first is the one that it connected to.
fn request_url(head: &Parts) -> Option<String> {
    let text = |name: &str| head.headers.get(name)?.to_str().ok();
    let authority = head.uri.authority().map(http::uri::Authority::as_str);
    let host = authority.or_else(|| text("host"));
    let host = host.filter(|host| !host.is_empty() && !host.contains('@'))?;
    let is_encrypted = match text("x-forwarded-proto").and_then(|schemes| schemes.split(',').next()) {
        Some(scheme) => scheme.trim().eq_ignore_ascii_case("https"),
        None => ConnectionInfo::of(head).is_encrypted,
    };
    let scheme = if is_encrypted { "https" } else { "http" };
    Some(format!("{scheme}://{host}"))
}
