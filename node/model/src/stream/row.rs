//! What is stored for a stream and for each of its producers: rows of the index and of Raft snapshots.

use std::num::{NonZeroU32, NonZeroU64};

use serde::{Deserialize, Serialize};

use super::close_reason::CloseReason;
use super::content_type::is_json;
use super::fork::ForkBase;
use super::incarnation::IncarnationToken;
use super::lifetime::Lifetime;
use super::name::StreamName;
use super::offset::Offset;
use super::position::StreamPosition;
use super::retention::{Mark, Retention};
use super::snapshot::SnapshotRef;
use super::versioned::{self, BadFormat};

/// Version byte of a stream row or a producer row: the row.
const VERSION: u8 = 1;

/// Version byte of the row of a stream in JSON mode: the row, then the mode.
const VERSION_MODE: u8 = 2;

/// Version byte of the row of a stream with a [`Lifecycle`]: the row, the mode, then the lifecycle.
const VERSION_LIFECYCLE: u8 = 3;

/// Version byte of the row of a copy: as [`VERSION_LIFECYCLE`], then its [`Origin`].
const VERSION_ORIGIN: u8 = 4;

/// Version byte of the row of a copy with [`Origin::end`]: as [`VERSION_ORIGIN`], then that.
const VERSION_COPIED_END: u8 = 5;

/// Version byte of the row of a transient producer: the row, then its [`TransientState`].
const VERSION_TRANSIENT: u8 = 2;

/// How many appends of a producer can be repeated with their original offset.
pub(super) const OFFSETS: usize = 8;

/// A stream. All times are Unix milliseconds of the group's time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRow {
    /// Log index of the entry that created it. No other stream of its group, before or after, has the same.
    pub incarnation: u64,
    /// Media type, as the creator spelled it.
    pub content_type: String,
    /// When it was created.
    pub created_ms: u64,
    /// One past the last byte.
    pub tail: Offset,
    /// The first byte that is still kept.
    pub earliest: Offset,
    /// Set once, never unset.
    pub closed: Option<Closing>,
    /// The last `Stream-Seq`, if there was one.
    pub last_seq: Option<String>,
    /// How many producers have a [`ProducerState`], apart from transient ones.
    pub producers: u32,
    /// When it expires.
    pub lifetime: Lifetime,
    /// When its last use was noted. Kept up to date only where a use renews the TTL.
    pub last_used_ms: u64,
    /// Its time in the index of deadlines, if it is there: never later than [`StreamRow::due_ms`].
    pub deadline_key_ms: Option<u64>,
    /// Which of its bytes expire.
    pub retention: Retention,
    /// When its bytes arrived, oldest first, as precisely as `retention` needs it. Bounded.
    pub marks: Vec<Mark>,
    /// When it was last appended to or closed, or else created. An import sets the time of its source.
    pub written_ms: u64,
    /// The newest snapshot. Boxed, since few streams have one.
    pub snapshot: Option<Box<SnapshotRef>>,
    /// For a fork: where its first bytes are.
    pub base: Option<Box<ForkBase>>,
    /// How many references to it exist, for forks and for attempts at forks.
    pub refs: u32,
    /// Whether it is deleted or expired, and kept for its forks only.
    pub is_tombstone: bool,
    /// `Stream-Mode: json`: it has a `+json` type and holds JSON messages. Never set for `application/json`, which
    /// always does. Version 1 lacks the field, so a format that embeds the row must store it separately.
    #[serde(skip)]
    pub json_mode: bool,
    /// Stored separately, like `json_mode`.
    #[serde(skip)]
    pub lifecycle: Lifecycle,
    /// Set if it is a copy. Stored separately too.
    #[serde(skip)]
    pub origin: Option<Box<Origin>>,
}

/// How a stream begins and ends, and what deduplicates its requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {
    /// `Stream-Idle-Timeout`, in seconds.
    pub idle_timeout_s: Option<NonZeroU32>,
    /// The time of the last keep-alive or import, or 0.
    pub kept_alive_ms: u64,
    /// `None` if the stream is open or complete.
    pub close_reason: Option<CloseReason>,
    /// The [nonce](super::RequestId::nonce) of the request that created it.
    pub created_by: Option<NonZeroU64>,
    /// The nonce of the request that closed it.
    pub closed_by: Option<NonZeroU64>,
    /// Its transient producers.
    pub cohorts: Cohorts,
    /// Whether a snapshot was published. Without a current one, retention has deleted a part of the state.
    pub had_snapshot: bool,
}

/// The cohorts of a stream. Times are Unix milliseconds of the group's time, or 0 if there is no such cohort yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cohorts {
    /// The rows of all cohorts so far.
    pub rows: u64,
    /// When the previous cohort became full.
    pub previous_full_ms: u64,
    /// When the last deleted cohort became full. No later append is forgotten.
    pub forgotten_ms: u64,
}

/// What a copy stores about its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// That of the last import.
    pub source: CopySource,
    /// What has happened since.
    pub status: CopyStatus,
    /// When the source was created. The copy's own time is part of its incarnation token, and cannot change.
    pub created_ms: u64,
    /// The source's last use, as of the last pass.
    pub used_ms: u64,
    /// The tail after the last import that has [recorded it](super::Import::records_end). Stored separately.
    #[serde(skip)]
    pub end: Option<Offset>,
}

/// The stream that is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySource {
    /// Its cluster, if that is known.
    pub cluster: Option<u64>,
    /// Its incarnation token. Streams with the same token have the same bytes at the same offsets.
    pub incarnation: u64,
}

/// What last wrote to a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyStatus {
    /// An import that others must follow. The idle timeout is suspended, however long they take.
    Partial,
    /// The last import of a pass.
    Complete,
    /// Its idle timeout. It has no data of its own, so it can be replaced if its source has continued.
    Abandoned,
    /// A client.
    Modified,
}

/// How a stream was closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The idempotent append that closed it. Its retry is a duplicate.
    pub by: Option<ProducerTuple>,
}

/// The numbers of an idempotent append.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerTuple {
    /// `Producer-Id`.
    pub id: String,
    /// `Producer-Epoch`: a producer raises it when it restarts.
    pub epoch: u64,
    /// `Producer-Seq`: 0, 1, 2, … within an epoch.
    pub seq: u64,
}

/// The last accepted append of a producer. One row for each producer of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerState {
    /// `Producer-Epoch`.
    pub epoch: u64,
    /// `Producer-Seq`.
    pub seq: u64,
    /// The stream's tail after the append.
    pub next: Offset,
    /// When it was accepted, in Unix milliseconds of the group's time.
    pub used_ms: u64,
    /// Whether it closed the stream.
    pub closed: bool,
    /// Set for a transient producer. Version 1 lacks the field, so a format that embeds the row stores it separately.
    #[serde(skip)]
    pub transient: Option<TransientState>,
}

/// What a transient producer stores in addition to an ordinary one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransientState {
    /// The cohort of its row.
    pub cohort: u64,
    /// The stream's tail after each of the appends before the last one, newest first.
    pub earlier: [Offset; OFFSETS - 1],
}

/// A producer id that no producer has. The [`ProducerState`] under it says that the stream has evicted producers, and
/// when last.
pub const EVICTED_PRODUCERS: &str = "";

impl StreamRow {
    /// The row of an open, empty stream.
    #[must_use]
    pub fn new(incarnation: u64, content_type: String, now_ms: u64) -> Self {
        Self {
            incarnation,
            content_type,
            created_ms: now_ms,
            tail: Offset(0),
            earliest: Offset(0),
            closed: None,
            last_seq: None,
            producers: 0,
            lifetime: Lifetime::Forever,
            last_used_ms: now_ms,
            deadline_key_ms: None,
            retention: Retention::default(),
            marks: Vec::new(),
            written_ms: now_ms,
            snapshot: None,
            base: None,
            refs: 0,
            is_tombstone: false,
            json_mode: false,
            lifecycle: Lifecycle::default(),
            origin: None,
        }
    }

    /// Whether it holds JSON messages rather than bytes.
    #[must_use]
    pub fn is_json(&self) -> bool {
        self.json_mode || is_json(&self.content_type)
    }

    /// The end of the data that it shares with its source; 0 unless it is a fork.
    #[must_use]
    pub fn inherited(&self) -> Offset {
        self.base.as_ref().map_or(Offset(0), |base| base.offset)
    }

    /// Why it was closed; `None` if it is open or complete.
    #[must_use]
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.lifecycle.close_reason
    }

    /// Its position, without a token.
    #[must_use]
    pub fn position(&self) -> StreamPosition {
        StreamPosition {
            incarnation: self.incarnation,
            earliest: self.earliest,
            tail: self.tail,
            closed: self.closed.is_some(),
            close_reason: self.lifecycle.close_reason,
            idle_timeout_s: self.lifecycle.idle_timeout_s,
            token: None,
        }
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if let Some(origin) = &self.origin {
            let fields = (self, self.json_mode, self.lifecycle, origin);
            return match origin.end {
                None => versioned::encode(VERSION_ORIGIN, &fields),
                Some(end) => versioned::encode(VERSION_COPIED_END, &(fields, end)),
            };
        }
        if self.lifecycle != Lifecycle::default() {
            return versioned::encode(VERSION_LIFECYCLE, &(self, self.json_mode, self.lifecycle));
        }
        match self.json_mode {
            false => versioned::encode(VERSION, self),
            true => versioned::encode(VERSION_MODE, &(self, self.json_mode)),
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let what = "stream row";
        if bytes.first() == Some(&VERSION) {
            return versioned::decode(what, VERSION, bytes);
        }
        if bytes.first() == Some(&VERSION_MODE) {
            let (row, json_mode) = versioned::decode(what, VERSION_MODE, bytes)?;
            return Ok(Self { json_mode, ..row });
        }
        let ((row, json_mode, lifecycle), origin) = match bytes.first() {
            Some(&VERSION_LIFECYCLE) => (versioned::decode(what, VERSION_LIFECYCLE, bytes)?, None),
            Some(&VERSION_ORIGIN) => {
                let (fields, origin) = versioned::decode(what, VERSION_ORIGIN, bytes)?;
                (fields, Some(origin))
            }
            _ => {
                let (fields, origin, end) = versioned::decode(what, VERSION_COPIED_END, bytes)?;
                let end = Some(end);
                (fields, Some(Box::new(Origin { end, ..origin })))
            }
        };
        Ok(Self {
            json_mode,
            lifecycle,
            origin,
            ..row
        })
    }
}

impl IncarnationToken {
    /// The token of a stream. `restores` is that of its group's [`History`](super::History), or 0 if there is none.
    ///
    /// The log index alone would repeat after a data directory is reset, and a restore assigns the offsets of the lost
    /// writes again.
    #[must_use]
    pub fn of(stream: &StreamName, row: &StreamRow, restores: u64) -> Self {
        Self::hash(stream, [row.incarnation, row.created_ms, restores])
    }
}

impl ProducerState {
    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match &self.transient {
            None => versioned::encode(VERSION, self),
            Some(transient) => versioned::encode(VERSION_TRANSIENT, &(self, transient)),
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let what = "producer row";
        if bytes.first() == Some(&VERSION) {
            return versioned::decode(what, VERSION, bytes);
        }
        let (state, transient) = versioned::decode(what, VERSION_TRANSIENT, bytes)?;
        let transient = Some(transient);
        Ok(Self { transient, ..state })
    }
}
