//! The permissions that each request requires.

use http::{Method, request::Parts};
use node_dataplane::service::follow::Selection;
use node_model::stream::{
    StreamName,
    subscription::{Config, Pattern},
};
use node_policy::access::{Grant, MissingPermission, Policy, Right, Target};

use super::super::{
    request::{ApiRequest, BucketRequest, SnapshotRequest, SubscriptionRequest, Write, WriteAction},
    routes::{AdminEndpoint, ClusterPath},
};

type Permission<'a> = (Right, Target<'a>);

/// All permissions that a request requires.
pub(super) struct Requirements<'a> {
    /// That of the operation itself.
    primary: Permission<'a>,
    /// Those of its side effects, and of further streams.
    secondary: Vec<Permission<'a>>,
}

impl<'a> Requirements<'a> {
    /// `None` for a public endpoint. `snapshots_trim`: publishing a snapshot deletes the data before it.
    pub(super) fn of(head: &Parts, request: &'a ApiRequest, policy: Policy, snapshots_trim: bool) -> Option<Self> {
        let primary = primary(&head.method, request)?;
        let mut secondary = match request {
            ApiRequest::Write(write) => side_effects(write, policy),
            ApiRequest::Snapshots(stream, SnapshotRequest::Publish { .. }, _) if snapshots_trim => {
                vec![(policy.snapshot_trim, Target::stream(stream))]
            }
            // An import can backdate data, and set the state of any producer.
            ApiRequest::Import(_) => vec![(Right::Operate, Target::Any)],
            ApiRequest::Follow(follow) => read_permissions(&follow.query.selection).skip(1).collect(),
            _ => Vec::new(),
        };
        secondary.extend(
            policy
                .close
                .and_then(|right| Some((right, Target::stream(closed_by(request)?)))),
        );
        Some(Self { primary, secondary })
    }

    /// The right that the operation itself requires.
    pub(super) fn right(&self) -> Right {
        self.primary.0
    }

    /// # Errors
    /// The first permission that the grant lacks.
    pub(super) fn check(&self, grant: &Grant) -> Result<(), MissingPermission> {
        let mut all = [&self.primary].into_iter().chain(&self.secondary);
        all.try_for_each(|(right, target)| grant.check(*right, *target))
    }
}

/// The permissions that a write requires besides [its own](write_right), and that of closing.
fn side_effects(write: &Write, policy: Policy) -> Vec<Permission<'_>> {
    match &write.action {
        // A fork also keeps its source's data and name from being freed.
        WriteAction::Fork(fork) => {
            let source = &fork.request.source;
            let rights = [Right::Read]
                .into_iter()
                .chain(policy.fork_right(source, &write.stream));
            rights.map(|right| (right, Target::stream(source))).collect()
        }
        // Also if the stream exists: a request is authorized before any lookup.
        WriteAction::AppendOrCreate(..) => vec![(Right::Create, Target::stream(&write.stream))],
        _ => Vec::new(),
    }
}

/// The right that a write itself requires.
pub(super) fn write_right(action: &WriteAction) -> Right {
    match action {
        WriteAction::Create(_) | WriteAction::Fork(_) => Right::Create,
        WriteAction::Append(_) | WriteAction::AppendOrCreate(..) | WriteAction::KeepAlive | WriteAction::Claim(_) => {
            Right::Append
        }
        WriteAction::Delete(_) | WriteAction::Discard => Right::Delete,
    }
}

/// The stream that a request closes, at once or through an idle timeout.
fn closed_by(request: &ApiRequest) -> Option<&StreamName> {
    match request {
        ApiRequest::Write(write) if write.closes() => Some(&write.stream),
        // Only its body tells.
        ApiRequest::Import(stream) => Some(stream),
        _ => None,
    }
}

/// The permissions that reading these streams requires. A prefix requires the same as its listing.
fn read_permissions(selection: &Selection) -> impl Iterator<Item = Permission<'_>> {
    let (streams, prefix) = match selection {
        Selection::Streams(streams) => (&streams[..], None),
        Selection::Prefix { bucket, prefix } => (&[][..], Some(Target::Streams { bucket, prefix })),
    };
    let targets = streams.iter().map(Target::stream).chain(prefix);
    targets.map(|target| (Right::Read, target))
}

/// Checks the permissions that reading these streams requires.
pub(super) fn check_read(grant: &Grant, selection: &Selection) -> Result<(), MissingPermission> {
    read_permissions(selection).try_for_each(|(right, target)| grant.check(right, target))
}

/// Checks the permissions that linking these streams requires, and those of the configuration of a new subscription.
pub(super) fn check_subscription(
    grant: &Grant,
    config: Option<&Config>,
    streams: &[StreamName],
) -> Result<(), MissingPermission> {
    for stream in streams {
        grant.check(Right::Read, Target::stream(stream))?;
    }
    if let Some(pattern) = config.and_then(|config| config.pattern.as_ref()) {
        check_pattern(grant, pattern)?;
    }
    match config.and_then(Config::wake_stream) {
        Some(wake_stream) => grant.check(Right::Append, Target::stream(wake_stream)),
        None => Ok(()),
    }
}

/// A pattern requires `read` on its literal prefix. One without a wildcard names a single stream.
fn check_pattern(grant: &Grant, pattern: &Pattern) -> Result<(), MissingPermission> {
    let literal = pattern.literal_prefix();
    if literal == pattern.as_str()
        && let Ok(stream) = StreamName::flat(literal)
    {
        return grant.check(Right::Read, Target::stream(&stream));
    }
    let directory = format!("{literal}/");
    let target = match directory.split_once('/') {
        Some((bucket, prefix)) if !bucket.is_empty() => Target::Streams { bucket, prefix },
        _ => Target::All,
    };
    grant.check(Right::Read, target)
}

/// Whether a request requires no permission.
pub(super) fn is_public(head: &Parts, request: &ApiRequest) -> bool {
    primary(&head.method, request).is_none()
}

fn primary<'a>(method: &Method, request: &'a ApiRequest) -> Option<Permission<'a>> {
    Some(match request {
        ApiRequest::Preflight
        | ApiRequest::Console(_)
        | ApiRequest::Permissions
        | ApiRequest::WebhookKeys
        | ApiRequest::Subscription(_, SubscriptionRequest::Wake(_)) => return None,
        ApiRequest::Subscription(id, _) => (Right::Subscribe, Target::subscription(id.as_str())),
        ApiRequest::Admin(endpoint) => match endpoint {
            AdminEndpoint::Status | AdminEndpoint::TierSizes | AdminEndpoint::Metrics => (Right::Metrics, Target::Any),
            AdminEndpoint::Health
            | AdminEndpoint::ReadyLocal
            | AdminEndpoint::ReadyCluster
            | AdminEndpoint::ReadyServing
            | AdminEndpoint::OpenApi => return None,
        },
        ApiRequest::CopyCapabilities => (Right::Read, Target::Any),
        ApiRequest::CopyPage(stream, _) => (Right::Read, Target::stream(stream)),
        ApiRequest::Import(stream) => (Right::Append, Target::stream(stream)),
        // Each item is checked as a request of its own.
        ApiRequest::Batch(_) => (Right::Append, Target::Any),
        // The report names streams.
        ApiRequest::Cluster(ClusterPath::Erasure) => (Right::Operate, Target::Any),
        ApiRequest::Cluster(_) if method == Method::POST => (Right::Operate, Target::Any),
        ApiRequest::Cluster(_) | ApiRequest::ListSubscriptions(_) => (Right::Metrics, Target::Any),
        // The response lists only the buckets that the token may read.
        ApiRequest::ListBuckets(_) |
        // Its streams are checked when the body is read.
        ApiRequest::FollowPositions(_) => (Right::Read, Target::Any),
        ApiRequest::Bucket(bucket, request) => {
            let right = match request {
                BucketRequest::Create { .. } => Right::Create,
                BucketRequest::Get { .. } => Right::Read,
                BucketRequest::Delete | BucketRequest::SetRetention { .. } => Right::Delete,
            };
            (right, Target::Streams { bucket, prefix: "" })
        }
        ApiRequest::List(bucket, listing) => {
            let prefix = &listing.prefix;
            (Right::Read, Target::Streams { bucket, prefix })
        }
        ApiRequest::Write(write) => (write_right(&write.action), Target::stream(&write.stream)),
        // A lower retention limit deletes data.
        ApiRequest::SetRetention(stream, _) => (Right::Delete, Target::stream(stream)),
        ApiRequest::Read(stream, _) | ApiRequest::Head(stream, _) => (Right::Read, Target::stream(stream)),
        ApiRequest::Follow(follow) => {
            let first = read_permissions(&follow.query.selection).next();
            first.unwrap_or((Right::Read, Target::Any))
        }
        ApiRequest::Snapshots(stream, request, _) => {
            let right = match request {
                SnapshotRequest::Publish { .. } => Right::Append,
                SnapshotRequest::Remove { .. } | SnapshotRequest::Trim { .. } => Right::Delete,
                SnapshotRequest::Newest { .. } | SnapshotRequest::Fetch { .. } | SnapshotRequest::Bootstrap { .. } => {
                    Right::Read
                }
            };
            (right, Target::stream(stream))
        }
    })
}
