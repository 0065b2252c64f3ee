//! Parser of request heads: method, path, query and headers become an [`ApiRequest`].
//!
//! Invalid input is refused, never guessed at: a header given twice, a part of the producer headers, a number with a sign. Only
//! unknown query parameters are ignored, as the protocol requires.

mod buckets;
mod forks;
mod listing;
mod read;
mod snapshots;
mod write;

use http::{Method, Uri, header, request::Parts};

pub(super) use buckets::{BucketRequest, not_a_stream};
pub(super) use read::{HeadRequest, LiveOptions, Mode, ReadRequest};
pub(super) use snapshots::SnapshotRequest;
pub(super) use write::{no_messages, sequence, typed};

use super::{
    console::ConsoleFile,
    errors::{ApiError, not_allowed},
    headers::condition,
    routes::{AdminEndpoint, ClusterPath, Route, route, stream_at, stream_in},
};
use crate::{
    service::listing::Listing,
    stream::{Append, Create, Delete, ForkRequest, StreamName},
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
    /// GET, HEAD or POST of a path that concerns the whole cluster.
    Cluster(ClusterPath),
    /// PUT, GET, HEAD or DELETE of a bucket.
    Bucket(String, BucketRequest),
    /// GET or HEAD of the list of a bucket's streams.
    List(String, Listing),
    /// PUT.
    Create(StreamName, Create),
    /// PUT of a fork.
    Fork(StreamName, ForkRequest),
    /// POST.
    Append(StreamName, Append),
    /// DELETE.
    Delete(StreamName, Delete),
    /// GET.
    Read(StreamName, ReadRequest),
    /// HEAD.
    Head(StreamName, HeadRequest),
    /// Anything about its snapshots.
    Snapshots(StreamName, SnapshotRequest),
}

impl ApiRequest {
    /// The bucket that it concerns.
    pub(super) fn bucket(&self) -> Option<&str> {
        match self {
            Self::Preflight | Self::Console(_) | Self::Admin(_) | Self::Cluster(_) | Self::ListBuckets(_) => None,
            Self::Bucket(bucket, _) | Self::List(bucket, _) => Some(bucket),
            Self::Create(stream, _)
            | Self::Fork(stream, _)
            | Self::Append(stream, _)
            | Self::Delete(stream, _)
            | Self::Read(stream, _)
            | Self::Head(stream, _)
            | Self::Snapshots(stream, _) => Some(stream.bucket()),
        }
    }

    /// The stream of a live read.
    pub(super) fn live_stream(&self) -> Option<&StreamName> {
        match self {
            Self::Read(stream, read) if read.live.is_some() => Some(stream),
            _ => None,
        }
    }

    /// Makes a read local if it names no `consistency`.
    pub(super) fn read_locally_by_default(&mut self, uri: &Uri) {
        let mut names = uri.query().unwrap_or("").split('&').map(|pair| pair.split('=').next());
        if names.any(|name| name == Some("consistency")) {
            return;
        }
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
            ) => *local = true,
            _ => {}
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
pub(super) fn parse(head: &Parts) -> Result<ApiRequest, ApiError> {
    let Parts {
        method, uri, headers, ..
    } = head;
    if method == Method::OPTIONS {
        return Ok(ApiRequest::Preflight);
    }
    let stream = match route(uri.path())? {
        Route::Stream(path) => stream_at(&path)?,
        Route::InBucket(bucket, name) => stream_in(bucket, &name)?,
        Route::SubResource(bucket, name, resource) => {
            let request = snapshots::request(head, resource)?;
            return Ok(ApiRequest::Snapshots(stream_in(bucket, &name)?, request));
        }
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
        Route::Admin(_) => return Err(not_allowed("GET, HEAD, OPTIONS")),
    };
    if matches!(*method, Method::PUT | Method::POST | Method::DELETE) {
        // Evaluated when the stream is known; an invalid one is refused before the body arrives.
        condition(headers, &header::IF_NONE_MATCH)?;
    }
    Ok(match *method {
        Method::GET => ApiRequest::Read(stream, read::read(uri, headers)?),
        Method::HEAD => ApiRequest::Head(stream, read::head(uri, headers)?),
        Method::POST => ApiRequest::Append(stream, write::append(headers)?),
        Method::PUT => match forks::request(headers)? {
            Some(request) => ApiRequest::Fork(stream, request),
            None => ApiRequest::Create(stream, write::create(headers)?),
        },
        Method::DELETE => ApiRequest::Delete(stream, write::delete(headers)?),
        _ => return Err(not_allowed("GET, HEAD, PUT, POST, DELETE, OPTIONS")),
    })
}
