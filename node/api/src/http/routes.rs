//! Routes: what a path names.
//!
//! Streams have two forms of paths: `/v1/stream/{path}`, where the path may hold slashes, and `/{bucket}/{stream}`, where each
//! is one segment and further segments name a resource of the stream. The resources of a stream with any name are at
//! `/v1/{resource}/{path}`: a suffix would be part of the name. Each of `http.stream_roots` is an alias of `/v1/stream`.

mod cluster;
mod subscriptions;

use std::borrow::Cow;

use http::{Uri, request::Parts};
use node_model::stream::StreamName;
use node_policy::config::{
    self, Config,
    roots::{self, BUCKET_QUERY, SERVER_SEGMENTS, is_bucket_name},
};
use percent_encoding::percent_decode_str;

pub(super) use cluster::ClusterPath;
pub(super) use subscriptions::{ReservedPath, SubscriptionResource};

use super::{
    console::ConsoleFile,
    errors::{ApiError, ErrorCode},
};

/// The route of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// `/v1/stream/{path}`, the path percent-decoded and not yet checked as a name.
    Stream(Cow<'a, str>),
    /// `/v1/snapshot/{path}`, `/v1/retention/{path}` or `/v1/bootstrap/{path}`, the path as above.
    Resource(Resource, Cow<'a, str>),
    /// `/v1/stream/__ds/…`
    Reserved(ReservedPath<'a>),
    /// `/v1/copy`
    CopyCapabilities,
    /// `/v1/copy/{path}`, the path as above.
    Copy(Cow<'a, str>),
    /// `/v1/follow`
    Follow,
    /// `/v1/append`
    Batch,
    /// `/{bucket}`, percent-decoded: any name that a path may begin with.
    Bucket(Cow<'a, str>),
    /// `/{bucket}/streams`, the same.
    Streams(Cow<'a, str>),
    /// `/{bucket}/{stream}`, the bucket's name checked, the stream's percent-decoded and not yet checked.
    InBucket(&'a str, Cow<'a, str>),
    /// `/{bucket}/{stream}/…`, the names as above.
    SubResource(&'a str, Cow<'a, str>, SubResource<'a>),
    /// `/`, or another file of the console.
    Console(ConsoleFile),
    /// `/cluster/buckets`
    Buckets,
    /// `/cluster/permissions`
    Permissions,
    /// `/cluster/subscriptions`
    Subscriptions,
    /// A path of the node itself.
    Admin(AdminEndpoint),
    /// A path of the whole cluster.
    Cluster(ClusterPath),
}

/// Health, status or description of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdminEndpoint {
    /// `/healthz`
    Health,
    /// `/readyz/local`
    ReadyLocal,
    /// `/readyz/cluster`
    ReadyCluster,
    /// `/readyz/serving`
    ReadyServing,
    /// `/cluster/status`
    Status,
    /// `/cluster/hot-cold-stats`
    TierSizes,
    /// `/metrics`
    Metrics,
    /// `/openapi.json`
    OpenApi,
}

/// A resource of a stream with any name. Its offset is a query parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Snapshot,
    Retention,
    Bootstrap,
}

const RESOURCES: [(&str, Resource); 3] = [
    ("/v1/snapshot/", Resource::Snapshot),
    ("/v1/retention/", Resource::Retention),
    ("/v1/bootstrap/", Resource::Bootstrap),
];

/// A resource of a stream in a bucket. (On the route `/v1/stream/{path}` the same segments are part of a stream's name.)
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SubResource<'a> {
    /// `snapshot`: the newest.
    Newest,
    /// `snapshot/{offset}`
    At(&'a str),
    /// `retention/{offset}`: the bytes that are kept.
    Retention(&'a str),
    /// `bootstrap`: the newest snapshot, and what came after it.
    Bootstrap,
}

impl<'a> SubResource<'a> {
    /// The resource that the segments after `/{bucket}/{stream}/` name.
    pub(super) fn of(segments: &[&'a str]) -> Option<Self> {
        match *segments {
            ["snapshot"] => Some(Self::Newest),
            ["snapshot", offset] => Some(Self::At(offset)),
            ["retention", offset] => Some(Self::Retention(offset)),
            ["bootstrap"] => Some(Self::Bootstrap),
            _ => None,
        }
    }
}

pub(super) const FOLLOW_PATH: &str = "/v1/follow";

pub(super) const BATCH_PATH: &str = "/v1/append";

/// The segment after a bucket that names the list of its streams.
const STREAMS: &str = "streams";

/// Finds the route of a request path (without query).
///
/// # Errors
/// 404 for an unknown path, 400 for a stream path that is not UTF-8 or an invalid name of a bucket.
pub(super) fn route(path: &str) -> Result<Route<'_>, ApiError> {
    if let Some(rest) = path.strip_prefix("/v1/stream/") {
        return below_root(rest);
    }
    for (prefix, resource) in RESOURCES {
        if let Some(rest) = path.strip_prefix(prefix) {
            return Ok(Route::Resource(resource, decoded(rest)?));
        }
    }
    if let Some(rest) = path.strip_prefix("/v1/copy/") {
        return decoded(rest).map(Route::Copy);
    }
    if let Some(file) = ConsoleFile::at(path) {
        return Ok(Route::Console(file));
    }
    match path {
        FOLLOW_PATH => Ok(Route::Follow),
        BATCH_PATH => Ok(Route::Batch),
        "/v1/copy" => Ok(Route::CopyCapabilities),
        "/healthz" => Ok(Route::Admin(AdminEndpoint::Health)),
        "/readyz" | "/readyz/local" => Ok(Route::Admin(AdminEndpoint::ReadyLocal)),
        "/readyz/cluster" => Ok(Route::Admin(AdminEndpoint::ReadyCluster)),
        "/readyz/serving" => Ok(Route::Admin(AdminEndpoint::ReadyServing)),
        "/cluster/status" => Ok(Route::Admin(AdminEndpoint::Status)),
        "/cluster/hot-cold-stats" => Ok(Route::Admin(AdminEndpoint::TierSizes)),
        "/cluster/buckets" => Ok(Route::Buckets),
        "/cluster/permissions" => Ok(Route::Permissions),
        "/cluster/subscriptions" => Ok(Route::Subscriptions),
        "/metrics" => Ok(Route::Admin(AdminEndpoint::Metrics)),
        "/openapi.json" => Ok(Route::Admin(AdminEndpoint::OpenApi)),
        _ => match path.strip_prefix("/cluster/").and_then(ClusterPath::parse) {
            Some(resource) => Ok(Route::Cluster(resource)),
            None => in_bucket(path),
        },
    }
}

/// As [`route`], with the configured roots. They take only paths that have no route, and `/{bucket}/{stream}`: below
/// the root `/`, that names the same stream. `http.streams_at_root` is that root, and also takes `/{bucket}`.
///
/// # Errors
/// As [`route`].
pub(super) fn route_with_roots<'a>(uri: &'a Uri, http: &config::Http) -> Result<Route<'a>, ApiError> {
    let path = uri.path();
    let own = route(path);
    let mut parameters = uri.query().into_iter().flat_map(|query| query.split('&'));
    let is_at_root = http.streams_at_root && !parameters.any(|parameter| parameter == &BUCKET_QUERY[1..]);
    let gives_way = match own {
        Ok(Route::InBucket(..)) | Err(_) => true,
        // `/v1/copy` was a valid root before it became a route.
        Ok(Route::Copy(_)) => true,
        Ok(Route::Bucket(_)) => is_at_root,
        Ok(_) => false,
    };
    let rest = roots::strip(&http.stream_roots, path).or_else(|| path.strip_prefix('/').filter(|_| is_at_root));
    let Some(rest) = rest.filter(|_| gives_way) else {
        return own;
    };
    let first = rest.split('/').next().unwrap_or_default();
    let is_below_server_route = rest.len() + 1 == path.len() && SERVER_SEGMENTS.contains(&first);
    if is_below_server_route { own } else { below_root(rest) }
}

/// The route of what follows `/v1/stream/`, or another root.
fn below_root(rest: &str) -> Result<Route<'_>, ApiError> {
    if rest == "__ds" || rest.starts_with("__ds/") {
        let reserved = rest.strip_prefix("__ds/").and_then(ReservedPath::parse);
        return reserved.map(Route::Reserved).ok_or_else(|| {
            ErrorCode::SubscriptionNotFound
                .with_message("no route matches this path; subscriptions are at /v1/stream/__ds/subscriptions/{id}")
        });
    }
    decoded(rest).map(Route::Stream)
}

/// The route of `/{bucket}` and what is below.
fn in_bucket(path: &str) -> Result<Route<'_>, ApiError> {
    let mut segments = path.strip_prefix('/').unwrap_or(path).split('/');
    let bucket = segments.next().unwrap_or_default();
    // `/v1/stream/{path}` can create a bucket with a reserved name, so that has a listing too.
    let is_reserved = SERVER_SEGMENTS.contains(&bucket) || bucket == STREAMS;
    if bucket.is_empty() || bucket == "__ds" || (is_reserved && !segments.clone().eq([STREAMS])) {
        return Err(nothing_here());
    }
    let Some(stream) = segments.next() else {
        return existing_bucket(bucket).map(Route::Bucket);
    };
    let stream = decoded(stream)?;
    let segments: Vec<&str> = segments.collect();
    if segments.is_empty() && stream == STREAMS {
        return existing_bucket(bucket).map(Route::Streams);
    }
    check_bucket_name(bucket)?;
    match &segments[..] {
        [] => Ok(Route::InBucket(bucket, stream)),
        segments => match SubResource::of(segments) {
            Some(sub_resource) => Ok(Route::SubResource(bucket, stream, sub_resource)),
            None => Err(nothing_here()),
        },
    }
}

/// Part of a path, percent-decoded.
pub(super) fn decoded(text: &str) -> Result<Cow<'_, str>, ApiError> {
    let is_code = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_code) {
        return Err(ErrorCode::BadPath.with_message(
            "invalid percent-encoding in the path: % must be followed by two hexadecimal digits; write a literal \
                 % as %25",
        ));
    }
    percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| ErrorCode::BadPath.with_message("stream path is not valid UTF-8 after percent-decoding"))
}

/// The name of an existing bucket. One that was created with its first stream may have any name that a path can begin with.
fn existing_bucket(segment: &str) -> Result<Cow<'_, str>, ApiError> {
    let bucket = decoded(segment)?;
    if bucket.contains('/') || StreamName::flat(&bucket).is_err() {
        return Err(bad_bucket());
    }
    Ok(bucket)
}

fn nothing_here() -> ApiError {
    ErrorCode::RouteNotFound.with_message(
        "no route matches this path; streams are at /v1/stream/{path} and /{bucket}/{stream}, the health check at \
         /healthz",
    )
}

/// Checks the name of a bucket that is to be created, or that holds a stream named by `/{bucket}/{stream}`.
///
/// # Errors
/// 400 if it has other characters, or too few or too many.
pub(super) fn check_bucket_name(bucket: &str) -> Result<(), ApiError> {
    if is_bucket_name(bucket) {
        Ok(())
    } else {
        Err(bad_bucket())
    }
}

fn bad_bucket() -> ApiError {
    ErrorCode::BadBucket.with_message(
        "bucket name must be 4 to 64 characters of a-z, 0-9, _ and -; use /v1/stream/{path} for other stream paths",
    )
}

/// The bucket of a request to `/{bucket}/{stream}`, where it must exist already.
pub(super) fn bucket_of<'a>(head: &'a Parts, config: &Config) -> Option<&'a str> {
    match route_with_roots(&head.uri, &config.http) {
        Ok(Route::InBucket(bucket, _)) => Some(bucket),
        _ => None,
    }
}

/// The stream that a decoded path names.
pub(super) fn stream_at(path: &str) -> Result<StreamName, ApiError> {
    StreamName::flat(path).map_err(|bad| ErrorCode::BadPath.with_message(bad.to_string()))
}

/// The stream with this decoded name in a bucket.
pub(super) fn stream_in(bucket: &str, name: &str) -> Result<StreamName, ApiError> {
    StreamName::in_bucket(bucket, name).map_err(|bad| ErrorCode::BadPath.with_message(bad.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roots_serve_streams_and_hide_no_route() {
        let mut http = Config::default().http;
        http.stream_roots = ["/", "/db", "/v1/streams"].map(str::to_owned).into();
        let with_roots = |path: &str| format!("{:?}", route_with_roots(&path.parse().unwrap(), &http));
        for root in ["", "/db", "/v1/streams"] {
            for rest in [
                "chat/a",
                "a/b/c%20d",
                "__ds/jwks.json",
                "__ds/subscriptions/s/claim",
                "__ds/x",
                "a/%ff",
            ] {
                let expected = format!("/v1/stream/{rest}");
                assert_eq!(with_roots(&format!("{root}/{rest}")), format!("{:?}", route(&expected)));
            }
        }
        let buckets = [
            "/chat",
            "/db",
            "/chat/streams",
            "/db/streams",
            "/chat/a/snapshot",
            "/chat/a/retention/7",
        ];
        let others = [
            "/",
            "/healthz",
            "/cluster/status",
            "/cluster/x",
            "/v1/follow",
            "/v1/copy/a",
            "/v1/x/y",
            "/v1/stream/%ff",
        ];
        for path in buckets.into_iter().chain(others) {
            assert_eq!(with_roots(path), format!("{:?}", route(path)));
        }
    }

    #[test]
    fn each_path_has_its_route() {
        let stream = |name: &str| Some(Route::Stream(name.to_owned().into()));
        let sub_resource = |bucket, sub_resource| Some(Route::SubResource(bucket, "stream".into(), sub_resource));
        let resource = |resource, path: &str| Some(Route::Resource(resource, path.to_owned().into()));
        let inside = |bucket, name: &str| Some(Route::InBucket(bucket, name.to_owned().into()));
        let table: [(&str, Option<Route<'_>>, u16); 49] = [
            ("/v1/snapshot/a/b%20c", resource(Resource::Snapshot, "a/b c"), 0),
            ("/v1/retention/a/7", resource(Resource::Retention, "a/7"), 0),
            ("/v1/bootstrap/a", resource(Resource::Bootstrap, "a"), 0),
            ("/v1/snapshot/%ff", None, 400),
            ("/v1/snapshot", None, 404),
            ("/v1/follow", Some(Route::Follow), 0),
            ("/v1/follow/a", None, 404),
            ("/cluster/permissions", Some(Route::Permissions), 0),
            ("/v1/stream/a", stream("a"), 0),
            ("/v1/stream/a/b%20c", stream("a/b c"), 0),
            ("/v1/stream/%E2%82%AC", stream("€"), 0),
            ("/v1/stream/", stream(""), 0),
            ("/v1/stream/%ff", None, 400),
            ("/v1/stream/100%", None, 400),
            ("/v1/stream/%zz%41", None, 400),
            ("/v1/stream/100%25", stream("100%"), 0),
            ("/v1/stream/__ds/cluster", None, 404),
            ("/healthz", Some(Route::Admin(AdminEndpoint::Health)), 0),
            ("/readyz/local", Some(Route::Admin(AdminEndpoint::ReadyLocal)), 0),
            ("/readyz/cluster", Some(Route::Admin(AdminEndpoint::ReadyCluster)), 0),
            ("/cluster/status", Some(Route::Admin(AdminEndpoint::Status)), 0),
            (
                "/cluster/hot-cold-stats",
                Some(Route::Admin(AdminEndpoint::TierSizes)),
                0,
            ),
            ("/metrics", Some(Route::Admin(AdminEndpoint::Metrics)), 0),
            ("/some-bucket", Some(Route::Bucket("some-bucket".into())), 0),
            ("/a%40b.org", Some(Route::Bucket("a@b.org".into())), 0),
            ("/a%2Fb", None, 400),
            ("/some-bucket/streams", Some(Route::Streams("some-bucket".into())), 0),
            ("/some-bucket/%73treams", Some(Route::Streams("some-bucket".into())), 0),
            ("/%00/streams", None, 400),
            ("/some-bucket/stream", inside("some-bucket", "stream"), 0),
            ("/some-bucket/a%2Fb", inside("some-bucket", "a/b"), 0),
            ("/some-bucket/", inside("some-bucket", ""), 0),
            ("/some-bucket/%ff", None, 400),
            (
                "/some-bucket/stream/snapshot",
                sub_resource("some-bucket", SubResource::Newest),
                0,
            ),
            (
                "/some-bucket/stream/snapshot/7",
                sub_resource("some-bucket", SubResource::At("7")),
                0,
            ),
            (
                "/some-bucket/stream/bootstrap",
                sub_resource("some-bucket", SubResource::Bootstrap),
                0,
            ),
            ("/v1/stream/a/snapshot", stream("a/snapshot"), 0),
            ("/some-bucket/stream/other", None, 404),
            ("/_default/stream", inside("_default", "stream"), 0),
            ("/abc/stream", None, 400),
            ("/Bucket/stream", None, 400),
            ("/streams/x", None, 404),
            ("/__ds/x", None, 404),
            ("/v1/other", None, 404),
            ("/cluster/other", None, 404),
            ("/", Some(Route::Console(ConsoleFile::Page)), 0),
            (
                "/cluster/console.js",
                ConsoleFile::at("/cluster/console.js").map(Route::Console),
                0,
            ),
            ("/cluster/buckets", Some(Route::Buckets), 0),
            ("//", None, 404),
        ];
        for (path, expected, status) in table {
            match (route(path), expected) {
                (Ok(found), Some(expected)) => assert_eq!(found, expected, "{path}"),
                (Err(error), None) => assert_eq!(error.status.as_u16(), status, "{path}"),
                (found, expected) => panic!("{path}: {found:?}, expected {expected:?}"),
            }
        }
    }
}
