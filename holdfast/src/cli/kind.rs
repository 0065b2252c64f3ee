//! Keeps a command from acting on another kind of resource than it names.
//!
//! A URL does not tell its kind: `/audit` is a bucket in Holdfast, but a stream under `http.streams_at_root` and on
//! other servers, and the same methods create, change and delete both. So the server is asked first.

use http::{HeaderMap, Request, Uri};

use super::{IoStreams, client::Server, failure::Failure, manage, retry, target};

/// A safe method that proxies forward, and that no route supports. Every version of Holdfast rejects it with the
/// methods of the route, before it checks permissions or looks anything up. HEAD would need the permission to read, and
/// would tell nothing about a resource that does not exist yet.
const PROBE_METHOD: &str = "PROPFIND";

/// The first segment of the paths that the protocol reserves, such as those of subscriptions.
const RESERVED: &str = "__ds";

/// Fails if `name` is a bucket, a subscription, a snapshot or another resource that is not a stream.
pub(super) async fn require_stream(server: &Server, name: &str, io: &mut IoStreams) -> Result<(), Failure> {
    let url = target::stream(&server.url, name)?;
    let below_root = match name.starts_with('/') || name.contains("://") {
        true => url.path().strip_prefix("/v1/stream/"),
        false => Some(name),
    };
    let remedy = match below_root {
        Some(path) if path.split('/').next() == Some(RESERVED) => {
            format!("paths below {RESERVED} are reserved: for a subscription, use `holdfast subscription`")
        }
        Some(_) => return Ok(()),
        None => match methods_of(server, &url, io).await? {
            // Only a stream is both created by PUT and written by POST.
            Some(methods) if !(methods.contains("PUT") && methods.contains("POST")) => remedy_for(url.path(), &methods),
            Some(_) => return Ok(()),
            // A proxy may have blocked the probe. A resource that exists still shows its kind.
            None => match manage::peek(server, Request::head(&url)).await? {
                Ok(response) if !is_stream(response.headers()) => remedy_for(url.path(), "PUT"),
                _ => return Ok(()),
            },
        },
    };
    let message = format!("{name} is not a stream, and nothing changed; {remedy}");
    Err(Failure::refused("not_a_stream", message))
}

/// The methods of a route of Holdfast. `None`: another server has responded, or the request itself will be rejected.
async fn methods_of(server: &Server, url: &Uri, io: &mut IoStreams) -> Result<Option<String>, Failure> {
    match retry::call(server, || Request::builder().method(PROBE_METHOD).uri(url), io).await {
        Err(failure) if failure.code() == "method_not_allowed" => Ok(failure.allowed_methods().map(str::to_owned)),
        Err(failure) if failure.is_unavailable() || failure.is_never_reached() => Err(failure),
        _ => Ok(None),
    }
}

fn remedy_for(path: &str, methods: &str) -> String {
    match path.strip_prefix('/') {
        Some(bucket) if !bucket.contains('/') && methods.contains("PUT") => format!(
            "it names a bucket: use `holdfast bucket` for that, or write /v1/stream/{bucket} or {bucket}/NAME for \
             a stream"
        ),
        _ => "it names another resource of the server: give the name of the stream below /v1/stream/".to_owned(),
    }
}

/// Fails if a stream exists at the URL of a bucket, as on a server without buckets, or if `--url` ends in a bucket.
pub(super) async fn require_no_stream(server: &Server, url: &Uri) -> Result<(), Failure> {
    match manage::peek(server, Request::head(url)).await? {
        Ok(response) if is_stream(response.headers()) => Err(not_a_bucket(url)),
        _ => Ok(()),
    }
}

/// Whether a response describes a stream.
pub(super) fn is_stream(headers: &HeaderMap) -> bool {
    headers.contains_key("stream-next-offset")
}

pub(super) fn not_a_bucket(url: &Uri) -> Failure {
    let message = format!(
        "{} names a stream on this server, not a bucket, and nothing changed; use `holdfast stream`, or correct --url",
        url.path()
    );
    Failure::refused("not_a_bucket", message)
}
