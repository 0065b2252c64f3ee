//! Commands: what can be asked of a stream. `http` and the node's own workers make them, the leader stamps the time,
//! the log carries them, and [`apply`](super::apply()) applies them.

use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bucket::BucketOp;
use super::clip::{Carve, Clip};
use super::close_reason::CloseReason;
use super::copy::Import;
use super::etag::Condition;
use super::fork::{CommitFork, ForkOp, Token};
use super::incarnation::IncarnationToken;
use super::lifetime::Lifetime;
use super::name::{StreamName, group_of};
use super::offset::Offset;
use super::request::RequestId;
use super::retention::{Mark, Retention};
use super::row::{Lifecycle, ProducerTuple};
use super::snapshot::{Publish, SnapshotOp};
use super::subscription::{Action, SubscriptionId, SubscriptionOp};
use super::tiered::{FrameLen, ObjectId, Tiered};
use crate::ids::GroupId;

/// The group that holds the registry of buckets.
pub const REGISTRY_GROUP: GroupId = GroupId(0);

/// A command for one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Unix milliseconds, stamped by the leader that proposes it; 0 until then. The group's time never goes back,
    /// whatever this says.
    pub now_ms: u64,
    /// The stream.
    pub stream: StreamName,
    /// What to do with it.
    pub op: Op,
    /// Encoded only if it differs from the default.
    #[serde(skip)]
    pub options: WriteOptions,
    /// Where the bytes to store are, if they do not travel with the command. The body is empty then.
    #[serde(skip)]
    pub external_body: Option<Arc<ExternalBody>>,
    /// The bytes to store; empty where there are none. Not part of the meta.
    #[serde(skip)]
    pub body: Bytes,
}

/// Options of a client's write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOptions {
    /// `Stream-Incarnation`: the command applies only to the stream with this token, and never creates one.
    pub incarnation: Option<IncarnationToken>,
    /// The [JSON mode](super::StreamRow::json_mode) of the stream that the command creates, or for which the body of an
    /// append is framed.
    pub json_mode: bool,
    /// Encoded separately, because earlier log formats lack it.
    #[serde(skip)]
    pub lifecycle: LifecycleOptions,
}

/// The options that concern the [`Lifecycle`](super::Lifecycle) of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleOptions {
    /// `Stream-Idle-Timeout` of the stream that the command creates, in seconds.
    pub idle_timeout_s: Option<NonZeroU32>,
    /// `Stream-Close-Reason`, if the command closes the stream.
    pub close_reason: Option<CloseReason>,
    /// `Producer-Transient`. The first stored append of a producer decides its kind.
    pub is_transient: bool,
    /// `Producer-Retry-Age`, in seconds.
    pub retry_age_s: Option<u32>,
    /// Set by the node that may repeat the command.
    pub request: Option<RequestId>,
    /// Whether a snapshot sets [`Lifecycle::had_snapshot`](super::Lifecycle::had_snapshot): the one that is published,
    /// or, since log format 11, the one that any other command finds.
    /// With [`CreateKind::StreamAt`], it is `Stream-Snapshot-Lost`.
    pub records_snapshot: bool,
}

impl Lifecycle {
    /// Whether the stream has all that a `PUT` with these options names.
    #[must_use]
    pub fn matches(&self, options: &LifecycleOptions) -> bool {
        options.idle_timeout_s.or(self.idle_timeout_s) == self.idle_timeout_s
            && options.close_reason.or(self.close_reason) == self.close_reason
    }
}

/// A body that was uploaded to the object store before its command was proposed.
///
/// As with [`Tiered`], the object is valid only if the leader that wrote it still led when it proposed the command; and
/// only for the incarnation or blob that it was written for. Otherwise the command has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalBody {
    /// The object. It is complete and durable, and holds nothing else.
    pub object: ObjectId,
    /// The incarnation of the stream, or the blob, that the bytes are for. With the bit [`NEW_INCARNATION`]: one that
    /// the command creates.
    pub incarnation: u64,
    /// Offset of the bytes in the object.
    pub at: u64,
    /// Length in bytes.
    pub len: u64,
    /// Checksums of the pieces of [`PIECE_BYTES`], of which the last may be shorter.
    pub crc32c: Vec<u32>,
    /// One for each piece, or empty if none is compressed. Encoded after the command, from log format 11 on.
    #[serde(skip)]
    pub frame_lens: Vec<FrameLen>,
}

/// Marks an [`ExternalBody::incarnation`] that did not exist yet when the bytes were uploaded. The other bits are the
/// lowest log index that it may have.
pub const NEW_INCARNATION: u64 = 1 << 63;

/// The longest piece of a body that is read and verified at once.
pub const PIECE_BYTES: usize = 256 << 10;

impl ExternalBody {
    /// Whether the object is valid for this incarnation or blob, in an entry that the leader of this term proposed.
    #[must_use]
    pub fn is_valid_in(&self, term: u64, incarnation: u64) -> bool {
        let is_meant = match self.incarnation & NEW_INCARNATION {
            0 => self.incarnation == incarnation,
            _ => self.incarnation ^ NEW_INCARNATION <= incarnation,
        };
        self.object.term == term && is_meant
    }

    /// The pieces: offset in the object, frame length, length and checksum of each.
    pub fn pieces(&self) -> impl Iterator<Item = (u64, FrameLen, u32, u32)> + '_ {
        let (offsets, mut next) = ((0..self.len).step_by(PIECE_BYTES), self.at);
        offsets
            .zip(&self.crc32c)
            .enumerate()
            .map(move |(place, (offset, crc32c))| {
                let len = (self.len - offset).min(PIECE_BYTES as u64) as u32;
                let (at, frame_len) = (next, self.frame_lens.get(place).copied().flatten());
                next += u64::from(frame_len.map_or(len, u32::from));
                (at, frame_len, len, *crc32c)
            })
    }
}

/// What to do with a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// `PUT`: create it, with the body as its first bytes.
    Create(Create),
    /// `POST`: append the body, or close, or both. An empty body must close, or be a [claim](Append::is_claim).
    Append(Append),
    /// `DELETE`.
    Delete(Delete),
    /// Delete its oldest bytes.
    Trim(Trim),
    /// Renew its TTL after a use.
    RenewTtl(RenewTtl),
    /// Apply what is due: delete the stream if it has expired, or the bytes that are too old.
    Expire,
    /// A step for the whole bucket. The command's stream is [`StreamName::of_bucket`].
    Bucket(BucketOp),
    /// A step for its snapshots.
    Snapshot(SnapshotOp),
    /// A step of creating or deleting a fork, in the group of the fork or of its source.
    Fork(ForkOp),
    /// Bytes of the group are in the object store now. The command's stream is [`Tiered::placeholder_stream`].
    Tiered(Tiered),
    /// `PUT` with the sequence headers of a `POST`.
    SequencedCreate(Box<SequencedCreate>),
    /// Evict the producer that has been idle longest, if the stream has as many as it may.
    EvictProducer(EvictProducer),
    /// Store or update the group's [`History`](super::History). It concerns no stream.
    StartHistory {
        /// The new [`History::restores`](super::History::restores).
        restores: u64,
    },
    /// `PATCH`: replace its retention.
    SetRetention(Box<SetRetention>),
    /// A step of a subscription, in its group or in that of a watched stream.
    Subscription(SubscriptionOp),
    /// Append the body, a framed wake event, to a JSON stream of any media type and mode. Patterns ignore it, so that
    /// subscriptions do not wake each other forever.
    WakeEvent,
    /// `POST` with `Stream-Keep-Alive`: restart its idle timeout.
    KeepAlive,
    /// Close it as abandoned, if its idle timeout has passed.
    CloseIdle,
    /// Clip different chunks. The command's stream is [`Tiered::placeholder_stream`].
    Clip(Vec<Clip>),
    /// `DELETE` with `Stream-Discard`: delete it, if it is open and has no forks.
    Discard,
    /// `POST /v1/copy`: continue it as a copy of another stream.
    Import(Box<Import>),
    /// After a restore or a forced recovery: count its TTL from this time on. The command is not stamped, because the
    /// stream would expire by the present time first.
    RestartTtl {
        /// Unix milliseconds.
        at_ms: u64,
    },
    /// Carve different chunks. The command's stream is [`Tiered::placeholder_stream`].
    Carve(Vec<Carve>),
    /// Set the group's time to that of this command, if it is more than [`Op::AHEAD_MS_MAX`] ahead. The command's stream is
    /// [`Tiered::placeholder_stream`].
    RewindTime,
    /// After that: let the timers of the stream that count from a later time count from now.
    RewindTimers,
}

impl Op {
    /// By how many milliseconds the time of a group may be ahead of a right clock, because the clocks of leaders differ.
    pub const AHEAD_MS_MAX: u64 = 10_000;
}

/// `PATCH`. The sender computes the new policy and its marks from the stream's row. The command is refused if the stream
/// has another incarnation or policy by now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRetention {
    /// The incarnation that the sender read.
    pub incarnation: u64,
    /// The policy that the sender read.
    pub previous: Retention,
    /// The new policy.
    pub retention: Retention,
    /// The marks of the bytes that the sender saw: see [`sample_marks`](super::sample_marks).
    pub marks: Vec<Mark>,
    /// `If-Match`.
    pub if_match: Option<Condition>,
}

/// A `PUT` with sequence headers or a start offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequencedCreate {
    /// What to create.
    pub kind: CreateKind,
    /// The headers.
    pub sequence: SequenceHeaders,
}

/// What a `PUT` creates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "it travels in a box: see `Op::SequencedCreate`"
)]
pub enum CreateKind {
    /// An independent stream.
    Stream(Create),
    /// A fork, as by [`ForkOp::Commit`].
    Fork(CommitFork),
    /// An independent stream whose first byte is at this offset, as if the data before it had been trimmed.
    StreamAt(Create, Offset),
}

/// The headers that tell an append from its retries and from other appends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceHeaders {
    /// The three `Producer-` headers.
    pub producer: Option<ProducerTuple>,
    /// `Stream-Seq`.
    pub seq: Option<String>,
}

impl SequenceHeaders {
    /// Those that apply to a create. They are ignored unless it `appends` data or closes the stream, because the first
    /// append is then still to come.
    #[must_use]
    pub fn of_create(self, appends: bool) -> Self {
        if appends { self } else { Self::default() }
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producer.is_none() && self.seq.is_none()
    }
}

/// Makes room for a new producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictProducer {
    /// How long a producer must have been idle to be evicted, in milliseconds.
    pub idle_ms: u64,
}

/// `PUT`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create {
    /// Media type of the stream, which never changes.
    pub content_type: String,
    /// Whether the stream is created closed: the body is all it will ever hold.
    pub closed: bool,
    /// `If-Match`.
    pub if_match: Option<Condition>,
    /// `Stream-TTL` or `Stream-Expires-At`.
    pub lifetime: Lifetime,
    /// The retention, as far as the client sets it.
    pub retention: Retention,
    /// The retention where the client does not set it.
    pub retention_default: Retention,
    /// Log index of group 0 as of which the sender saw the bucket live: see the documentation of `bucket`. Set by the
    /// node that carries the command.
    pub registry_index: u64,
}

/// `POST`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// Media type of the body; must be the stream's. Ignored when the body is empty.
    pub content_type: Option<String>,
    /// `Stream-Closed: true`: nothing may follow.
    pub close: bool,
    /// The three `Producer-` headers.
    pub producer: Option<ProducerTuple>,
    /// `Stream-Seq`: must be greater than the last one, compared byte by byte.
    pub seq: Option<String>,
    /// `If-Match`.
    pub if_match: Option<Condition>,
}

impl Append {
    /// Whether it only records its `Stream-Seq`, which fences the writers with lower ones before there is any data.
    /// Releases without claims never proposed such an append.
    #[must_use]
    pub fn is_claim(&self, body_len: u64) -> bool {
        body_len == 0 && !self.close && self.seq.is_some()
    }
}

/// `DELETE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// `If-Match`.
    pub if_match: Option<Condition>,
}

/// Deletes the oldest bytes of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    /// The incarnation of the stream. Others are left alone.
    pub incarnation: u64,
    /// The first byte to keep; in a JSON stream, the first one of a message. An offset past the tail means the tail.
    pub below: Offset,
}

/// Renews the TTL of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewTtl {
    /// The incarnation of the stream. Others are left alone.
    pub incarnation: u64,
}

/// What follows the version byte of an encoded command. The command omits the other fields when it is serialized.
pub(super) type Meta = (
    Option<ExternalBody>,
    WriteOptions,
    Command,
    LifecycleOptions,
    Vec<FrameLen>,
);

impl Command {
    /// A command that no leader has stamped yet.
    #[must_use]
    pub fn new(stream: StreamName, op: Op, body: Bytes) -> Self {
        Self {
            now_ms: 0,
            stream,
            op,
            options: WriteOptions::default(),
            external_body: None,
            body,
        }
    }

    /// How many bytes it stores.
    #[must_use]
    pub fn body_len(&self) -> u64 {
        let external = self.external_body.as_ref();
        external.map_or(self.body.len() as u64, |external| external.len)
    }

    /// Whether the command may go into the log of this group, of so many: the group of its stream, except for commands
    /// that concern several groups.
    #[must_use]
    pub fn belongs_to(&self, group: GroupId, groups: u32) -> bool {
        match &self.op {
            Op::Create(_)
            | Op::Append(_)
            | Op::Delete(_)
            | Op::Discard
            | Op::Trim(_)
            | Op::RenewTtl(_)
            | Op::RestartTtl { .. }
            | Op::RewindTimers
            | Op::Import(_)
            | Op::Expire
            | Op::KeepAlive
            | Op::CloseIdle
            | Op::Snapshot(_)
            | Op::Fork(_)
            | Op::SequencedCreate(_)
            | Op::EvictProducer(_)
            | Op::SetRetention(_)
            | Op::WakeEvent => group == group_of(&self.stream, groups),
            Op::Subscription(op) => op.belongs_to(group, groups),
            Op::Bucket(BucketOp::Seal { .. } | BucketOp::Fence { .. })
            | Op::Tiered(_)
            | Op::Clip(_)
            | Op::Carve(_)
            | Op::RewindTime
            | Op::StartHistory { .. } => group.0 < groups,
            Op::Bucket(_) => group == REGISTRY_GROUP,
        }
    }

    /// Whether a client sent exactly this, and may be redirected to the leader. The node itself forwards the steps of
    /// larger operations.
    #[must_use]
    pub fn is_client_command(&self) -> bool {
        match &self.op {
            _ if self.stream.is_reserved() => false,
            Op::Create(_) | Op::Append(_) | Op::Delete(_) => true,
            Op::SequencedCreate(create) => !matches!(create.kind, CreateKind::Fork(_)),
            Op::Snapshot(op) => matches!(op, SnapshotOp::Begin { .. } | SnapshotOp::Trim { .. }),
            Op::Discard => true,
            Op::Trim(_)
            | Op::RenewTtl(_)
            | Op::RestartTtl { .. }
            | Op::RewindTimers
            | Op::Import(_)
            | Op::Expire
            | Op::KeepAlive
            | Op::CloseIdle
            | Op::Bucket(_)
            | Op::Fork(_)
            | Op::Tiered(_)
            | Op::Clip(_)
            | Op::Carve(_)
            | Op::RewindTime
            | Op::EvictProducer(_)
            | Op::StartHistory { .. }
            | Op::SetRetention(_)
            | Op::Subscription(_)
            | Op::WakeEvent => false,
        }
    }

    /// The producer whose state [`apply`](super::apply()) reads.
    #[must_use]
    pub fn producer(&self) -> Option<&ProducerTuple> {
        match &self.op {
            Op::Append(append) => append.producer.as_ref(),
            Op::SequencedCreate(create) => create.sequence.producer.as_ref(),
            _ => None,
        }
    }

    /// The stream that it creates, if that is no fork.
    pub fn create_mut(&mut self) -> Option<&mut Create> {
        match &mut self.op {
            Op::Create(create) => Some(create),
            Op::SequencedCreate(create) => match &mut create.kind {
                CreateKind::Stream(create) | CreateKind::StreamAt(create, _) => Some(create),
                CreateKind::Fork(_) => None,
            },
            _ => None,
        }
    }

    /// The fork that it creates.
    pub(super) fn fork_commit(&self) -> Option<&CommitFork> {
        match &self.op {
            Op::Fork(ForkOp::Commit(commit)) => Some(commit),
            Op::SequencedCreate(create) => match &create.kind {
                CreateKind::Fork(commit) => Some(commit),
                CreateKind::Stream(_) | CreateKind::StreamAt(..) => None,
            },
            _ => None,
        }
    }

    /// The blob whose row [`apply`](super::apply()) reads.
    #[must_use]
    pub fn blob(&self) -> Option<u64> {
        match &self.op {
            Op::Snapshot(
                SnapshotOp::Part { blob, .. }
                | SnapshotOp::Publish(Publish { blob, .. })
                | SnapshotOp::Drop { blob, .. },
            ) => Some(*blob),
            _ => None,
        }
    }

    /// Index of the token whose fork intent [`apply`](super::apply()) reads.
    #[must_use]
    pub fn intent(&self) -> Option<u64> {
        match &self.op {
            Op::Fork(op) => op.intent(),
            _ => self.fork_commit().map(|commit| commit.base.token),
        }
    }

    /// Incarnation and token of the reference that [`apply`](super::apply()) reads.
    #[must_use]
    pub fn reference(&self) -> Option<(u64, Token)> {
        match &self.op {
            Op::Fork(op) => op.reference(),
            _ => None,
        }
    }
}

impl SubscriptionOp {
    /// The command for an action on a subscription.
    #[must_use]
    pub fn act(id: SubscriptionId, action: Action) -> Command {
        Self::Act(id, Box::new(action)).into_command()
    }

    /// Its command, named after its first item. One that may go to any group has a reserved placeholder name.
    #[must_use]
    pub fn into_command(self) -> Command {
        let name = self.names().next();
        let name = name.unwrap_or_else(|| StreamName::reserved("subscriptions"));
        Command::new(name, Op::Subscription(self), Bytes::new())
    }
}
