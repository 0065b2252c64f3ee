//! Parser of request heads: method, path, query and headers become an [`ApiRequest`].
//!
//! Invalid input is refused, never guessed at: a header given twice, a part of the producer headers, a number with a sign. Only
//! unknown query parameters are ignored, as the protocol requires.

mod batch;
mod buckets;
mod copy;
mod follow;
pub(super) mod follow_body;
mod forks;
mod item_headers;
mod lifecycle;
mod listing;
mod read;
mod snapshots;
pub(super) mod subscription_body;
mod subscriptions;
mod write;
mod write_headers;

use http::{HeaderValue, Method, Uri, request::Parts};
use node_dataplane::service::Expected;
use node_dataplane::service::{copy::PageRequest, listing::Listing};
use node_model::stream::{StreamName, subscription::SubscriptionId};
use node_policy::config::Config;

pub(super) use batch::{Batch, BatchOptions, InvalidItem, Item, ItemRules};
pub(super) use buckets::{BucketRequest, not_a_stream, stream_remedy};
pub(super) use follow::{FollowMode, FollowOptions, FollowRequest, too_many_positions, too_many_streams};
pub(super) use read::{HeadRequest, LiveOptions, Mode, ReadRequest};
pub(super) use snapshots::SnapshotRequest;
pub(super) use subscriptions::{OperatorRequest, SubscriptionRequest, WakeRequest};
pub(super) use write::{Creation, ForkCreation, SharedOptions, Write, WriteAction};
pub(super) use write_headers::{RetentionRequest, UntypedAppend, no_messages};

use super::{
    console::ConsoleFile,
    errors::{ApiError, not_allowed},
    query,
    routes::{AdminEndpoint, ClusterPath, ReservedPath, Route, route_with_roots, stream_at, stream_in},
};
use listing::listing;

/// A request, without its body.
#[derive(Debug)]
pub(super) enum ApiRequest {
    /// OPTIONS.
    Preflight,
    /// GET or HEAD of a path of the node itself.
    Admin(AdminEndpoint),
    /// GET or HEAD of a file of the console.
    Console(ConsoleFile),
    /// GET or HEAD of the list of buckets.
    ListBuckets(Listing),
    /// GET or HEAD of the permissions of the request's token.
    Permissions,
    /// GET, HEAD or POST of a path that concerns the whole cluster.
    Cluster(ClusterPath),
    /// PUT, GET, HEAD, PATCH or DELETE of a bucket.
    Bucket(String, BucketRequest),
    /// GET or HEAD of the list of a bucket's streams.
    List(String, Listing),
    /// PUT, POST or DELETE of a stream.
    Write(Box<Write>),
    /// POST of writes to the streams in its body.
    Batch(BatchOptions),
    /// PATCH.
    SetRetention(StreamName, RetentionRequest),
    /// GET.
    Read(StreamName, ReadRequest),
    /// HEAD.
    Head(StreamName, HeadRequest),
    /// Anything about its snapshots, with the incarnation that the client expects.
    Snapshots(StreamName, SnapshotRequest, Expected),
    /// GET or HEAD of `/v1/copy`.
    CopyCapabilities,
    /// GET or HEAD of a stream for a copy.
    CopyPage(StreamName, PageRequest),
    /// POST of the next part of a copy.
    Import(StreamName),
    /// GET of many streams as one event stream.
    Follow(Box<FollowRequest>),
    /// POST of the same, for the streams in its body.
    FollowPositions(FollowOptions),
    /// Anything about one subscription.
    Subscription(SubscriptionId, SubscriptionRequest),
    /// GET or HEAD of the list of subscriptions.
    ListSubscriptions(Listing),
    /// GET or HEAD of the keys that verify webhook signatures.
    WebhookKeys,
}

impl ApiRequest {
    /// The bucket of a request about one bucket or one stream.
    pub(super) fn bucket(&self) -> Option<&str> {
        match self {
            Self::Bucket(bucket, _) | Self::List(bucket, _) => Some(bucket),
            _ => self.stream().map(StreamName::bucket),
        }
    }

    /// The stream of a request about one stream.
    pub(super) fn stream(&self) -> Option<&StreamName> {
        match self {
            Self::Preflight
            | Self::Console(_)
            | Self::Admin(_)
            | Self::Permissions
            | Self::Cluster(_)
            | Self::ListBuckets(_)
            | Self::Bucket(..)
            | Self::List(..)
            | Self::Batch(_)
            | Self::CopyCapabilities
            | Self::Follow(_)
            | Self::FollowPositions(_)
            | Self::Subscription(..)
            | Self::ListSubscriptions(_)
            | Self::WebhookKeys => None,
            Self::Write(write) => Some(&write.stream),
            Self::SetRetention(stream, _)
            | Self::Read(stream, _)
            | Self::Head(stream, _)
            | Self::CopyPage(stream, _)
            | Self::Import(stream)
            | Self::Snapshots(stream, ..) => Some(stream),
        }
    }

    /// The stream of a live read.
    pub(super) fn live_stream(&self) -> Option<&StreamName> {
        match self {
            Self::Read(stream, read) if read.live.is_some() => Some(stream),
            _ => None,
        }
    }

    /// The request headers that select the response, apart from those of CORS, compression and authorization.
    pub(super) fn varies_on(&self) -> Option<HeaderValue> {
        Some(HeaderValue::from_static(match self {
            Self::Read(_, read) if read.is_sse() => "last-event-id, stream-incarnation",
            Self::Read(..) | Self::Head(..) | Self::Snapshots(..) => "stream-incarnation",
            Self::Follow(_) => "last-event-id",
            _ => return None,
        }))
    }

    /// Makes a read local if it names no `consistency`.
    pub(super) fn read_locally_by_default(&mut self, uri: &Uri) {
        if let Some(local) = self.local_flag() {
            *local |= !query::pairs(uri).any(|(name, _)| name == "consistency");
        }
    }

    /// The field of a read that selects local consistency.
    pub(super) fn local_flag(&mut self) -> Option<&mut bool> {
        match self {
            Self::Read(_, ReadRequest { local, .. })
            | Self::Head(_, HeadRequest { local, .. })
            | Self::List(_, Listing { local, .. })
            | Self::Bucket(_, BucketRequest::Get { local })
            | Self::Snapshots(
                _,
                SnapshotRequest::Newest { local }
                | SnapshotRequest::Fetch { local, .. }
                | SnapshotRequest::Bootstrap { local },
                _,
            ) => Some(local),
            Self::Follow(follow) => Some(&mut follow.query.local),
            Self::FollowPositions(options) => Some(&mut options.local),
            _ => None,
        }
    }

    /// Whether this node answers from its own state.
    pub(super) fn is_local(&self) -> bool {
        matches!(
            self,
            ApiRequest::Read(_, ReadRequest { local: true, .. }) | ApiRequest::Head(_, HeadRequest { local: true, .. })
        )
    }
}

/// Parses the head of a request.
pub(super) fn parse(head: &Parts, config: &Config) -> Result<ApiRequest, ApiError> {
    let Parts {
        method, uri, headers, ..
    } = head;
    if method == Method::OPTIONS {
        return Ok(ApiRequest::Preflight);
    }
    let stream = match route_with_roots(uri, &config.http)? {
        Route::Stream(path) => stream_at(&path)?,
        Route::InBucket(bucket, name) => stream_in(bucket, &name)?,
        Route::SubResource(bucket, name, resource) => {
            let (request, expected) = snapshots::request(head, resource)?;
            return Ok(ApiRequest::Snapshots(stream_in(bucket, &name)?, request, expected));
        }
        Route::Resource(resource, path) => {
            let (request, expected) = snapshots::request_with_query(head, resource)?;
            return Ok(ApiRequest::Snapshots(stream_at(&path)?, request, expected));
        }
        Route::Reserved(ReservedPath::Subscription(id, resource)) => {
            let (id, request) = subscriptions::request(head, id, resource)?;
            return Ok(ApiRequest::Subscription(id, request));
        }
        Route::Reserved(ReservedPath::Keys) if method == Method::GET || method == Method::HEAD => {
            return Ok(ApiRequest::WebhookKeys);
        }
        Route::Copy(path) => {
            return match *method {
                Method::GET | Method::HEAD => Ok(ApiRequest::CopyPage(stream_at(&path)?, copy::page(uri)?)),
                Method::POST => stream_at(&path).map(ApiRequest::Import),
                _ => Err(not_allowed("GET, HEAD, POST, OPTIONS")),
            };
        }
        Route::CopyCapabilities if method == Method::GET || method == Method::HEAD => {
            return Ok(ApiRequest::CopyCapabilities);
        }
        Route::Subscriptions => return listing(method, uri).map(ApiRequest::ListSubscriptions),
        Route::Follow if method == Method::GET => {
            let request = follow::get(head, config.http.follow_streams as usize)?;
            return Ok(ApiRequest::Follow(Box::new(request)));
        }
        Route::Follow if method == Method::POST => return follow::post(head).map(ApiRequest::FollowPositions),
        Route::Follow => return Err(not_allowed("GET, POST, OPTIONS")),
        Route::Batch if method == Method::POST => return BatchOptions::parse(uri).map(ApiRequest::Batch),
        Route::Batch => return Err(not_allowed("POST, OPTIONS")),
        Route::Bucket(bucket) => {
            let request = BucketRequest::parse(&bucket, method, uri, headers)?;
            return Ok(ApiRequest::Bucket(bucket.into_owned(), request));
        }
        Route::Console(file) => return file.check(method).map(ApiRequest::Console),
        Route::Buckets => return listing(method, uri).map(ApiRequest::ListBuckets),
        Route::Streams(bucket) => return Ok(ApiRequest::List(bucket.into_owned(), listing(method, uri)?)),
        Route::Admin(endpoint) if method == Method::GET || method == Method::HEAD => {
            return Ok(ApiRequest::Admin(endpoint));
        }
        Route::Cluster(path) => {
            path.check(method)?;
            return Ok(ApiRequest::Cluster(path));
        }
        Route::Permissions if method == Method::GET || method == Method::HEAD => return Ok(ApiRequest::Permissions),
        Route::Admin(_) | Route::Permissions | Route::CopyCapabilities | Route::Reserved(ReservedPath::Keys) => {
            return Err(not_allowed("GET, HEAD, OPTIONS"));
        }
    };
    Ok(match *method {
        Method::GET => {
            let read = read::read(&stream, uri, headers, config.http.state_offsets)?;
            ApiRequest::Read(stream, read)
        }
        Method::HEAD => ApiRequest::Head(stream, read::head(uri, headers)?),
        Method::PUT | Method::POST | Method::DELETE => {
            ApiRequest::Write(Write::parse(method, stream, headers, &config.http)?)
        }
        Method::PATCH => ApiRequest::SetRetention(stream, write_headers::retention(headers)?),
        _ => return Err(not_allowed("GET, HEAD, PUT, POST, PATCH, DELETE, OPTIONS")),
    })
}
