//! What a copy carries besides the bytes and settings of a stream. Times are Unix milliseconds.

use std::num::NonZeroU32;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use crate::stream::close_reason::CloseReason;
use crate::stream::row::{OFFSETS, ProducerState, ProducerTuple, StreamRow};
use crate::stream::transient::producer_id;

/// Most appends that are read or imported at once.
pub const PAGE_APPENDS_MAX: usize = 8192;

/// Most producers that are read or imported at once. Both hold the lock of the group.
pub const PAGE_PRODUCERS_MAX: usize = 1024;

/// One append. It is encoded as a pair, because a page has thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct AppendInfo {
    /// Its stored length.
    pub len: u64,
    /// Its commit time.
    pub time_ms: u64,
}

impl AppendInfo {
    /// The length of all of these; `u64::MAX` if that overflows.
    #[must_use]
    pub fn total_len(appends: &[Self]) -> u64 {
        appends.iter().fold(0, |sum, append| sum.saturating_add(append.len))
    }
}

impl From<(u64, u64)> for AppendInfo {
    fn from((len, time_ms): (u64, u64)) -> Self {
        Self { len, time_ms }
    }
}

impl From<AppendInfo> for (u64, u64) {
    fn from(append: AppendInfo) -> Self {
        (append.len, append.time_ms)
    }
}

/// The last accepted append of a producer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerInfo {
    /// `Producer-Id`, or [`EVICTED_PRODUCERS`](crate::stream::EVICTED_PRODUCERS).
    pub id: String,
    /// `Producer-Epoch`.
    pub epoch: u64,
    /// `Producer-Seq`.
    pub seq: u64,
    /// The stream's tail after the append.
    pub next_offset: u64,
    /// Whether it closed the stream.
    pub closed: bool,
    /// For a transient producer: the tails after its earlier appends, newest first.
    pub transient: Option<[u64; OFFSETS - 1]>,
}

impl ProducerInfo {
    /// The producer in the row with this [id](ProducerState::row_id).
    #[must_use]
    pub fn of(row_id: &str, state: &ProducerState) -> Self {
        Self {
            id: producer_id(row_id).to_owned(),
            epoch: state.epoch,
            seq: state.seq,
            next_offset: state.next.0,
            closed: state.closed,
            transient: state.transient.map(|transient| transient.earlier.map(|tail| tail.0)),
        }
    }

    /// Whether a stream in this state has the append. Any other would acknowledge its retry without storing it.
    #[must_use]
    pub fn is_within(&self, tail: u64, is_closed: bool) -> bool {
        self.next_offset <= tail && (is_closed || !self.closed)
    }
}

/// Some producers of a stream. A transient one may occur twice; its higher numbers count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerPage {
    /// At most [`PAGE_PRODUCERS_MAX`].
    pub producers: Vec<ProducerInfo>,
    /// The cursor of the next page. That of the first is empty.
    pub next: Option<String>,
}

impl ProducerPage {
    /// The cursor of the page that begins with this row.
    #[must_use]
    pub fn cursor(row_id: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(row_id)
    }

    /// The row at which a cursor continues, if it is valid.
    #[must_use]
    pub fn first_row(cursor: &str) -> Option<String> {
        String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(cursor).ok()?).ok()
    }
}

/// What the writers of a stream have left in its row. A time of 0 is unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WriterState {
    /// The last `Stream-Seq`.
    pub stream_seq: Option<String>,
    /// `Stream-Idle-Timeout`.
    pub idle_timeout_seconds: Option<NonZeroU32>,
    /// `Stream-Closed`.
    pub closed: bool,
    /// `Stream-Close-Reason`.
    pub close_reason: Option<CloseReason>,
    /// The idempotent append that closed it.
    pub closed_by: Option<ProducerTuple>,
    /// As in a listing.
    pub created_at_ms: u64,
    /// As in a listing.
    pub last_write_at_ms: u64,
    /// The last renewal of its TTL, or keep-alive.
    pub last_use_at_ms: u64,
    /// Appends of transient producers up to this time may be forgotten.
    pub producers_forgotten_at_ms: u64,
}

impl WriterState {
    /// The state of a stream.
    #[must_use]
    pub fn of(row: &StreamRow) -> Self {
        Self {
            stream_seq: row.last_seq.clone(),
            idle_timeout_seconds: row.lifecycle.idle_timeout_s,
            closed: row.closed.is_some(),
            close_reason: row.close_reason(),
            closed_by: row.closed.as_ref().and_then(|closing| closing.by.clone()),
            created_at_ms: row.first_created_ms(),
            last_write_at_ms: row.written_ms,
            last_use_at_ms: row.last_use_ms(),
            producers_forgotten_at_ms: row.lifecycle.cohorts.forgotten_ms,
        }
    }
}
