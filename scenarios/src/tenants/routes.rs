//! Every route and method of `docs/reference/api.md`, with the permissions that `docs/operations/security.md` requires
//! for it.

use net::rng::RngStream;
use node::access::Right;
use rand::RngExt;

use super::permission_model::Policy;

/// Streams whose names have one segment, as the routes below `/{bucket}/{stream}` require.
const FLAT_STREAMS: [&str; 4] = ["shared/a", "shared/ab", "shared/b", "shared2/a"];
const NESTED_STREAMS: [&str; 2] = ["shared/a/x", "shared/a/y"];

/// What a permission must cover.
#[derive(Clone, Debug)]
pub(super) enum Need {
    /// The right suffices, on whichever streams.
    Anything,
    Stream(String),
    /// All streams whose paths begin with this.
    Prefix(String),
}

/// What a route acts on.
#[derive(Clone, Copy)]
enum Subject {
    /// `{}` in the route is the path of a stream, with or without `/v1/stream`.
    Stream,
    /// The same, below `/{bucket}/{stream}`.
    FlatStream,
    /// `{}` is the path of a stream, without a prefix.
    Path,
    /// `{}` is one or two `stream` parameters.
    StreamList,
    /// `{}` is a bucket with a prefix.
    Prefix,
    /// `{}` is a bucket.
    Bucket,
    /// `{}` is a listing of a bucket, with a prefix.
    Listing,
    Node,
}

/// What is special about a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Plain,
    Producer,
    /// An append with `Stream-Create`.
    Creating,
    Fork,
    Publish,
    /// It is sent only if it must be rejected: it would disturb the run, wait long, or return data of the real process.
    Disruptive,
    /// The response is SSE, of which only the head is read.
    Follow,
}

/// `GET` stands for `HEAD`, too. `None`: the route is public.
const ROUTES: &[(&str, Subject, Option<Right>, Variant)] = {
    use Right::{Append, Create, Delete, Metrics, Operate, Read};
    use Subject::{Bucket, FlatStream, Listing, Node, Path, Prefix, Stream, StreamList};
    use Variant::{Creating, Disruptive, Follow, Fork, Plain, Producer, Publish};
    &[
        ("PUT {}", Stream, Some(Create), Plain),
        ("PUT {}", Stream, Some(Create), Fork),
        ("POST {}", Stream, Some(Append), Plain),
        ("POST {}", Stream, Some(Append), Producer),
        ("POST {}", Stream, Some(Append), Creating),
        ("PATCH {}", Stream, Some(Delete), Plain),
        ("GET {}", Stream, Some(Read), Plain),
        ("GET {}?tail=1", Stream, Some(Read), Plain),
        ("GET {}?offset=snapshot", Stream, Some(Read), Plain),
        ("GET {}?consistency=local", Stream, Some(Read), Plain),
        ("GET {}?offset=now&live=long-poll", Stream, Some(Read), Disruptive),
        ("GET {}?offset=now&live=sse", Stream, Some(Read), Disruptive),
        ("DELETE {}", Stream, Some(Delete), Plain),
        ("GET {}/snapshot", FlatStream, Some(Read), Plain),
        ("GET {}/snapshot/1", FlatStream, Some(Read), Plain),
        ("PUT {}/snapshot/1", FlatStream, Some(Append), Publish),
        ("DELETE {}/snapshot/1", FlatStream, Some(Delete), Plain),
        ("GET {}/bootstrap", FlatStream, Some(Read), Plain),
        ("PUT {}/retention/1", FlatStream, Some(Delete), Plain),
        ("GET /v1/snapshot/{}", Path, Some(Read), Plain),
        ("GET /v1/snapshot/{}?offset=1", Path, Some(Read), Plain),
        ("PUT /v1/snapshot/{}?offset=1", Path, Some(Append), Publish),
        ("DELETE /v1/snapshot/{}?offset=1", Path, Some(Delete), Plain),
        ("GET /v1/bootstrap/{}", Path, Some(Read), Plain),
        ("PUT /v1/retention/{}?offset=1", Path, Some(Delete), Plain),
        ("GET /v1/follow?offset=now&{}", StreamList, Some(Read), Follow),
        ("GET /v1/follow?offset=now&prefix={}", Prefix, Some(Read), Follow),
        ("PUT {}", Bucket, Some(Create), Plain),
        ("PATCH {}", Bucket, Some(Delete), Plain),
        ("GET {}", Bucket, Some(Read), Plain),
        ("DELETE {}", Bucket, Some(Delete), Plain),
        ("GET {}", Listing, Some(Read), Plain),
        ("GET /cluster/buckets", Node, Some(Read), Plain),
        ("GET /cluster/permissions", Node, None, Plain),
        ("GET /metrics", Node, Some(Metrics), Disruptive),
        ("GET /cluster/status", Node, Some(Metrics), Plain),
        ("GET /cluster/hot-cold-stats", Node, Some(Metrics), Plain),
        ("GET /cluster/nodes", Node, Some(Metrics), Plain),
        ("GET /cluster/operations", Node, Some(Metrics), Plain),
        ("GET /cluster/operations/999", Node, Some(Metrics), Plain),
        ("GET /cluster/scrub", Node, Some(Metrics), Plain),
        // The body is no operation.
        ("POST /cluster/operations", Node, Some(Operate), Plain),
        ("POST /cluster/operations/check", Node, Some(Operate), Plain),
        ("POST /cluster/operations/999/pause", Node, Some(Operate), Plain),
        ("POST /cluster/operations/999/resume", Node, Some(Operate), Plain),
        ("POST /cluster/operations/999/cancel", Node, Some(Operate), Plain),
        ("GET /cluster/erasure", Node, Some(Operate), Plain),
        ("POST /cluster/erasure", Node, Some(Operate), Disruptive),
        ("POST /cluster/scrub", Node, Some(Operate), Disruptive),
        ("POST /cluster/transfer-leader", Node, Some(Operate), Disruptive),
        ("POST /cluster/trigger-snapshot", Node, Some(Operate), Disruptive),
        ("POST /cluster/purge-log", Node, Some(Operate), Disruptive),
        ("POST /cluster/backup", Node, Some(Operate), Disruptive),
        ("POST /cluster/rotate-webhook-key", Node, Some(Operate), Disruptive),
        ("POST /cluster/reset-time", Node, Some(Operate), Disruptive),
        ("POST /cluster/revoke-token", Node, Some(Operate), Plain),
        ("OPTIONS {}", Stream, None, Plain),
        ("GET /", Node, None, Plain),
        ("GET /healthz", Node, None, Plain),
        ("GET /readyz", Node, None, Plain),
        ("GET /readyz/local", Node, None, Plain),
        ("GET /readyz/serving", Node, None, Plain),
        ("GET /readyz/cluster", Node, None, Plain),
        ("HEAD /openapi.json", Node, None, Plain),
    ]
};

/// A request, and the permissions that it requires.
pub(super) struct Call {
    /// The method and the target.
    pub(super) line: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) needs: Vec<(Right, Need)>,
    /// Whether it may be sent only if it must be rejected.
    pub(super) is_disruptive: bool,
    /// Whether a successful response does not end.
    pub(super) is_endless: bool,
}

fn pick<T: Copy>(rng: &mut RngStream, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

fn bucket_of(path: &str) -> &str {
    path.split('/').next().unwrap_or(path)
}

impl Call {
    pub(super) fn sample(rng: &mut RngStream, policy: Policy) -> Self {
        // Requests for streams have more cases, and forks the most.
        let weight = |(_, subject, right, variant): &(_, Subject, Option<Right>, Variant)| match (subject, variant) {
            (_, Variant::Fork) => 16,
            (_, Variant::Creating | Variant::Follow) => 6,
            (Subject::Node, _) => 1,
            _ if right.is_none() => 1,
            _ => 3,
        };
        let weighted = ROUTES
            .iter()
            .flat_map(|route| std::iter::repeat_n(*route, weight(route)));
        let (route, subject, right, variant) = pick(rng, &weighted.collect::<Vec<_>>());
        let flat = pick(rng, &FLAT_STREAMS);
        let bucket = bucket_of(flat);
        let path = pick(rng, &[flat, flat, NESTED_STREAMS[0], NESTED_STREAMS[1]]);
        let prefix = pick(rng, &["", "a", "a/", "ab", "a/x"]);
        let (target, need) = match subject {
            Subject::Stream if rng.random_bool(0.6) => (format!("/v1/stream/{path}"), Need::Stream(path.to_owned())),
            Subject::Path => (path.to_owned(), Need::Stream(path.to_owned())),
            Subject::StreamList => (format!("stream={path}"), Need::Stream(path.to_owned())),
            Subject::Prefix => (format!("{bucket}/{prefix}"), Need::Prefix(format!("{bucket}/{prefix}"))),
            Subject::Stream | Subject::FlatStream => (format!("/{flat}"), Need::Stream(flat.to_owned())),
            Subject::Bucket => (format!("/{bucket}"), Need::Prefix(format!("{bucket}/"))),
            Subject::Listing => {
                let need = Need::Prefix(format!("{bucket}/{prefix}"));
                (format!("/{bucket}/streams?prefix={prefix}"), need)
            }
            Subject::Node => (String::new(), Need::Anything),
        };
        let mut call = Self {
            line: route.replace("{}", &target),
            headers: Vec::new(),
            needs: right.map(|right| (right, need.clone())).into_iter().collect(),
            is_disruptive: variant == Variant::Disruptive,
            is_endless: variant == Variant::Follow,
        };
        if call.line.starts_with("PATCH") {
            call.headers.push(("stream-retention-bytes", "none".to_owned()));
        }
        if !call.is_disruptive && !call.is_endless && rng.random_bool(0.3) {
            call.line = call.line.replacen("GET", "HEAD", 1);
        }
        if matches!((route, subject), ("PUT {}" | "POST {}", Subject::Stream)) && rng.random_bool(0.4) {
            let (name, value) = pick(rng, &[("stream-closed", "true"), ("stream-idle-timeout", "1")]);
            call.headers.push((name, value.to_owned()));
            call.needs.extend(policy.close.map(|right| (right, need.clone())));
        }
        match (variant, need) {
            (Variant::Producer, _) => {
                let headers = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];
                call.headers.extend(headers.map(|(name, value)| (name, value.into())));
            }
            (Variant::Fork, Need::Stream(fork)) => {
                let source = pick(rng, &FLAT_STREAMS);
                call.headers
                    .push(("stream-forked-from", format!("/v1/stream/{source}")));
                let crosses = (bucket_of(source) != bucket_of(&fork)).then_some(policy.cross_bucket_fork);
                let rights = [Right::Read, policy.fork].into_iter().chain(crosses);
                call.needs
                    .extend(rights.map(|right| (right, Need::Stream(source.to_owned()))));
            }
            (Variant::Creating, need) => {
                call.headers.push(("stream-create", "true".to_owned()));
                call.needs.push((Right::Create, need));
            }
            (Variant::Follow, Need::Stream(first)) => {
                let second = pick(rng, &FLAT_STREAMS);
                if second != first {
                    call.line += &format!("&stream={second}");
                    call.needs.push((Right::Read, Need::Stream(second.to_owned())));
                }
            }
            (Variant::Publish, need) => call.needs.push((policy.publish, need)),
            _ => {}
        }
        call
    }

    pub(super) fn is_read(&self) -> bool {
        self.line.starts_with("GET") || self.line.starts_with("HEAD")
    }

    /// Whether it requires no particular permission, but a valid token or anonymous access.
    pub(super) fn describes_token(&self) -> bool {
        self.line.contains(" /cluster/permissions")
    }

    pub(super) fn is_producer_append(&self) -> bool {
        self.headers.iter().any(|(name, _)| *name == "producer-id")
    }
}
