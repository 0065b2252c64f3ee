//! What is stored for a stream and for each of its producers: rows of the index and of Raft snapshots.

use serde::{Deserialize, Serialize};

use super::command::ProducerTuple;
use super::content_type::is_json;
use super::fork::ForkBase;
use super::incarnation::IncarnationToken;
use super::lifetime::Lifetime;
use super::name::StreamName;
use super::offset::Offset;
use super::outcome::StreamPosition;
use super::retention::{Mark, Retention};
use super::snapshot::SnapshotRef;
use super::versioned::{self, BadFormat, stored};

/// Version byte of a stream row: the row.
const VERSION: u8 = 1;

/// Version byte of the row of a stream in JSON mode: the row, then the mode.
const VERSION_MODE: u8 = 2;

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
    /// How many producers have a [`ProducerState`].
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
    /// When it was last appended to or closed, or else created.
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
}

/// How a stream was closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The idempotent append that closed it. Its retry is a duplicate.
    pub by: Option<ProducerTuple>,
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
        }
    }

    /// Whether it holds JSON messages rather than bytes.
    #[must_use]
    pub fn is_json(&self) -> bool {
        self.json_mode || is_json(&self.content_type)
    }

    /// Its position, without a token.
    #[must_use]
    pub fn position(&self) -> StreamPosition {
        StreamPosition {
            incarnation: self.incarnation,
            earliest: self.earliest,
            tail: self.tail,
            closed: self.closed.is_some(),
            token: None,
        }
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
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
        let (row, json_mode) = versioned::decode(what, VERSION_MODE, bytes)?;
        Ok(Self { json_mode, ..row })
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

stored!(ProducerState, 1, "producer row");
