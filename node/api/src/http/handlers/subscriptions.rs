//! Subscriptions over HTTP: the routes below `/v1/stream/__ds/`, and their admin requests.

mod errors;
mod views;

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header, request::Parts};
use http_body::Body;
use serde_json::json;

use super::context::Context;
use crate::{
    admin_api::Rotation,
    http::{
        authorization::{RequestContext, bearer, invalid_wake_token},
        body::{self, Reservation},
        connection::ConnectionInfo,
        errors::{ApiError, ErrorCode},
        request::{
            SubscriptionRequest, WakeRequest,
            subscription_body::{self, WakeBody, invalid},
        },
        response::{self, HttpResult},
    },
    service::listing::Listing,
    stream::subscription::{BadRequest, SubscriptionId},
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
    let subscriptions = &cx.node.subscriptions;
    let failed = |error| errors::failed(error, head);
    let changed = match request {
        SubscriptionRequest::Create => return create(cx, head, context, id, body).await,
        SubscriptionRequest::Wake(request) => return wake(cx, head, id, request, body).await,
        SubscriptionRequest::Get { after } => {
            let description = subscriptions.describe(id, after, cx.deadline()).await.map_err(failed)?;
            let view = views::subscription(&description, public_url(cx));
            return Ok(response::json(StatusCode::OK, &view));
        }
        SubscriptionRequest::Claim => {
            let worker = subscription_body::claim(&read_body(cx, head, body).await?.0)?;
            let wake = subscriptions.claim(id, worker, cx.deadline()).await.map_err(failed)?;
            return Ok(response::json(StatusCode::OK, &views::lease(&wake)));
        }
        SubscriptionRequest::Link => {
            let (body, _held) = read_body(cx, head, body).await?;
            let streams = subscription_body::link(&body)?;
            context.check_subscription(None, &streams)?;
            subscriptions.link(id, streams, cx.deadline()).await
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
    let subscriptions = &cx.node.subscriptions;
    let (body, _held) = read_body(cx, head, body).await?;
    let (config, streams) = subscription_body::create(&body)?;
    context.check_subscription(Some(&config), &streams)?;
    let base_url = public_url(cx).map(str::to_owned).or_else(|| request_url(head));
    if base_url.is_none() && config.is_webhook() {
        return Err(invalid(
            "cannot determine the callback URL; send a Host header, or set subscriptions.public_url",
        ));
    }
    let created = subscriptions.create(id, config, streams, base_url.unwrap_or_default(), cx.deadline());
    let is_new = created.await.map_err(|error| errors::failed(error, head))?;
    // Any other error would claim that nothing was stored.
    let description = subscriptions.describe(id, None, cx.deadline()).await.map_err(|error| {
        ErrorCode::OutcomeUnknown.with_message(format!(
            "the subscription was stored, but could not be read back ({error}); repeat the request"
        ))
    })?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let view = views::subscription(&description, public_url(cx));
    Ok(response::json(status, &view))
}

/// Answers `ack`, `callback` or `release`. Only the wake token authenticates these, so it is verified before the body is read.
async fn wake(
    cx: &Context,
    head: &Parts,
    id: &SubscriptionId,
    request: WakeRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let subscriptions = &cx.node.subscriptions;
    let failed = |error| errors::failed(error, head);
    let token = bearer(&head.headers)?.ok_or_else(invalid_wake_token)?;
    let worker = subscriptions
        .authenticate(id, token, cx.deadline())
        .await
        .map_err(failed)?;
    match (request, worker.row.config.is_webhook()) {
        (WakeRequest::Callback, false) => return Err(invalid("this route is only for subscriptions of type webhook")),
        (WakeRequest::Ack | WakeRequest::Release, true) => return Err(invalid(BadRequest::NotPullWake)),
        _ => {}
    }
    let (body, _held) = read_body(cx, head, body).await?;
    let body = WakeBody::parse(&body)?;
    let wake = body.wake()?;
    if request == WakeRequest::Release {
        subscriptions
            .release(&worker, wake, cx.deadline())
            .await
            .map_err(failed)?;
        return Ok(response::no_content());
    }
    let acks = body.acks()?;
    let acked = subscriptions.ack(&worker, wake, acks, body.is_done(), cx.deadline());
    let next_wake = acked.await.map_err(failed)?;
    Ok(response::json(
        StatusCode::OK,
        &json!({ "ok": true, "next_wake": next_wake }),
    ))
}

/// `GET /cluster/subscriptions`
pub(super) async fn list(cx: &Context, head: &Parts, listing: Listing) -> HttpResult {
    let after = listing.after.as_deref().map(SubscriptionId::parse).transpose();
    let after = after.map_err(|bad| ErrorCode::BadQuery.with_message(format!("after: {bad}")))?;
    let listed = cx
        .node
        .subscriptions
        .list(listing.prefix, after, listing.limit, cx.deadline());
    let (rows, has_more) = listed.await.map_err(|error| errors::failed(error, head))?;
    Ok(response::json(StatusCode::OK, &json!(views::page(rows, has_more))))
}

/// `GET /v1/stream/__ds/jwks.json`
pub(super) async fn webhook_keys(cx: &Context) -> HttpResult {
    let subscriptions = &cx.node.subscriptions;
    subscriptions
        .require_upgrade()
        .await
        .map_err(errors::upgrade_unfinished)?;
    let keys = subscriptions.keys.jwks(cx.deadline()).await;
    let body = format!("{:#}\n", json!(keys.map_err(|error| errors::keys_failed(&error))?));
    let mut response = response::full(StatusCode::OK, "application/jwk-set+json", body.into());
    let caching = HeaderValue::from_static("public, max-age=300");
    response.headers_mut().insert(header::CACHE_CONTROL, caching);
    Ok(response)
}

/// `POST /cluster/rotate-webhook-key`
pub(super) async fn rotate_webhook_key(cx: &Context) -> Result<Rotation, ApiError> {
    let subscriptions = &cx.node.subscriptions;
    subscriptions
        .require_upgrade()
        .await
        .map_err(errors::upgrade_unfinished)?;
    let rotation = subscriptions.keys.rotate(cx.deadline()).await;
    rotation.map_err(|error| errors::keys_failed(&error))
}

async fn read_body(
    cx: &Context,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<(Bytes, Reservation), ApiError> {
    let mut limits = cx.bodies.limits(&head.headers);
    limits.max_bytes = limits.max_bytes.min(subscription_body::BYTES_MAX);
    body::collect(body, limits, &cx.bodies.budget).await
}

fn public_url(cx: &Context) -> Option<&str> {
    cx.node.config.subscriptions.base_url()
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
