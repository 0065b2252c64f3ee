//! Handlers: they execute a parsed and authorized request against the [service](node_dataplane::service), and build its response.
//!
//! Each file uses only those in the rows above it.
//!
//! | file | contents |
//! |---|---|
//! | `context` | the state that all handlers share |
//! | `memory` | runs reads within their budget |
//! | `plus_signs` | rejects a `+` in a query that was meant as a space |
//! | `revocation` | revokes a static access token |
//! | `subscriptions` | subscriptions, their wakes, and the keys of webhooks |
//! | `admin`, `cluster`, `console`, `permissions` | health and metrics of this node; the admin API; the console; the permissions of a token |
//! | `buckets`, `listing`, `quotas` | buckets; lists of buckets and streams; quota checks of writes |
//! | `conditions` | preconditions of writes |
//! | `read`, `submit` | GET and HEAD; the path of a command to the service |
//! | `append`, `create`, `forks`, `retention` | POST; PUT; PUT of a fork; PATCH |
//! | `write`, `batch` | any write to a stream; many writes in one request |
//! | `copy` | reads and writes of faithful copies |
//! | `live`, `follow`, `snapshots` | long-poll and server-sent events; many streams in one response; snapshots and trimming |

mod admin;
mod append;
mod batch;
mod buckets;
mod cluster;
mod conditions;
mod console;
mod context;
mod copy;
mod create;
mod follow;
mod forks;
mod listing;
mod live;
mod memory;
mod permissions;
mod plus_signs;
mod quotas;
mod read;
mod retention;
mod revocation;
mod snapshots;
mod submit;
mod subscriptions;
mod write;

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;
use node_model::stream::subscription::BATCH_MAX;

pub(super) use buckets::or_no_bucket;
pub(super) use context::{Context, Shared};

use super::{
    authorization::{Lease, RequestContext},
    request::{ApiRequest, SubscriptionRequest},
    response::{self, HttpResult},
};

/// Dispatches a request to its handler. Handlers are boxed, so that a request holds only the memory of its own.
pub(super) async fn handle(
    cx: &Context,
    head: &Parts,
    context: &mut RequestContext,
    request: ApiRequest,
    body: impl Body<Data = Bytes>,
) -> HttpResult {
    let quotas = &context.quotas;
    match request {
        ApiRequest::Preflight => Ok(response::preflight(&head.headers)),
        ApiRequest::Admin(endpoint) => Ok(Box::pin(admin::report(cx, endpoint)).await),
        ApiRequest::Console(file) => Ok(console::response(file, &head.headers)),
        ApiRequest::ListBuckets(listing) => {
            Box::pin(memory::listing(
                cx,
                head,
                listing.limit,
                Box::pin(listing::list_buckets(cx, head, listing)),
            ))
            .await
        }
        ApiRequest::Permissions => Ok(permissions::describe(context.grant.as_deref())),
        ApiRequest::Cluster(path) => Box::pin(cluster::cluster(cx, head, path, body)).await,
        ApiRequest::Bucket(bucket, request) => Box::pin(buckets::bucket(cx, &bucket, request, head, body)).await,
        ApiRequest::List(bucket, listing) => {
            Box::pin(memory::listing(
                cx,
                head,
                listing.limit,
                Box::pin(listing::list(cx, head, context, &bucket, listing)),
            ))
            .await
        }
        ApiRequest::Write(write) => Box::pin(write::single(cx, head, quotas, write, body)).await,
        ApiRequest::Batch(options) => Box::pin(batch::batch(cx, head, options, body)).await,
        ApiRequest::SetRetention(stream, request) => {
            Box::pin(retention::set_retention(cx, head, stream, request)).await
        }
        ApiRequest::Read(stream, read) => match read.live {
            None if read.from_snapshot => {
                Box::pin(memory::repeatable(cx, head, || snapshots::read(cx, &stream, &read))).await
            }
            None => Box::pin(memory::repeatable(cx, head, || read::catch_up(cx, &stream, &read))).await,
            Some(options) => {
                let lease = context.lease.take().or_else(|| Lease::while_unprotected(&cx.node));
                let handler = |holder| Box::pin(live::live_read(cx, head, &stream, &read, options, lease, holder));
                Box::pin(memory::live(cx, head, read.is_sse(), handler)).await
            }
        },
        ApiRequest::Head(stream, request) => Box::pin(read::head(cx, stream, request)).await,
        ApiRequest::Snapshots(stream, request, expected) => {
            Box::pin(snapshots::snapshots(cx, head, stream, request, expected, body)).await
        }
        ApiRequest::CopyCapabilities => Box::pin(copy::capabilities(cx, context.grant.as_deref())).await,
        ApiRequest::CopyPage(stream, page) => {
            Box::pin(memory::repeatable(cx, head, || copy::page(cx, head, &stream, &page))).await
        }
        ApiRequest::Import(stream) => Box::pin(copy::import(cx, head, quotas, stream, body)).await,
        ApiRequest::Follow(request) => {
            let handler = |holder| Box::pin(follow::get(cx, head, context, *request, holder));
            Box::pin(memory::live(cx, head, true, handler)).await
        }
        ApiRequest::FollowPositions(options) => {
            let handler = |holder| Box::pin(follow::post(cx, head, context, options, body, holder));
            Box::pin(memory::live(cx, head, true, handler)).await
        }
        ApiRequest::Subscription(
            id,
            request @ (SubscriptionRequest::Get { .. } | SubscriptionRequest::Status { .. }),
        ) => {
            let handler = Box::pin(subscriptions::subscription(cx, head, context, &id, request, body));
            Box::pin(memory::listing(cx, head, BATCH_MAX, handler)).await
        }
        ApiRequest::Subscription(id, request) => {
            Box::pin(subscriptions::subscription(cx, head, context, &id, request, body)).await
        }
        ApiRequest::ListSubscriptions(listing) => {
            Box::pin(memory::listing(
                cx,
                head,
                listing.limit,
                Box::pin(subscriptions::list(cx, head, listing)),
            ))
            .await
        }
        ApiRequest::WebhookKeys => Box::pin(subscriptions::webhook_keys(cx)).await,
    }
}
