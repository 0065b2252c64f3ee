//! Calls to a stream that only one client uses. Without calls of others in between, each answer can be predicted exactly, whichever options
//! the stream has.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::extensions::{Details, Options};
use super::{Live, Policy, Producer};

/// A request to a stream of its only user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnCall {
    /// What is asked.
    pub action: Action,
    /// `If-Match`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_match: Option<String>,
    /// `If-None-Match`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_none_match: Option<String>,
    /// How long the request pauses in the middle of its body.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub pause: Duration,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) options: Options,
}

/// What a stream's only user asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// PUT.
    Create(NewStream),
    /// POST.
    Append(Write),
    /// DELETE.
    Delete,
    /// HEAD.
    Head,
    /// GET.
    Read {
        /// `offset`.
        from: String,
        /// `max_bytes`.
        max_bytes: Option<u64>,
        /// A long-poll, only where bytes or the end are there; or events, up to the tail.
        live: Option<Live>,
        /// `Accept-Encoding: gzip`.
        gzip: bool,
    },
    /// PUT of a snapshot.
    Publish {
        /// Its offset.
        at: u64,
        /// Its bytes.
        blob: Vec<u8>,
    },
    /// GET of a snapshot.
    Fetch {
        /// Its offset.
        at: u64,
    },
    /// PUT of the offset before which bytes are to be deleted.
    Trim {
        /// The offset.
        at: u64,
    },
}

/// The options of a new stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewStream {
    /// `Stream-TTL`, in seconds.
    pub ttl_s: Option<u32>,
    /// `Stream-Expires-At`, in milliseconds of the run.
    pub expires_ms: Option<u64>,
    /// Its retention.
    pub keeps: Policy,
    /// What it is a fork of.
    pub source: Option<Source>,
    /// Its first bytes, its type, and whether it is closed.
    pub write: Write,
}

/// What a fork begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The other stream.
    pub stream: Arc<str>,
    /// `Stream-Fork-Offset`.
    pub offset: Option<u64>,
    /// `Stream-Fork-Sub-Offset`.
    pub sub: u64,
}

/// What is appended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// `Content-Type`.
    pub content_type: String,
    /// The body as it is sent.
    pub sent: Vec<u8>,
    /// The bytes that the stream has of it.
    pub stored: Vec<u8>,
    /// `Content-Encoding: gzip`.
    pub gzip: bool,
    /// `Stream-Closed: true`.
    pub close: bool,
    /// The headers of an idempotent producer.
    pub producer: Option<Producer>,
    /// `Stream-Seq`.
    pub seq: Option<String>,
}

/// The answer, as far as it is checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnReply {
    /// HTTP status.
    pub status: u16,
    /// The code in the body of an error.
    pub code: String,
    /// `Stream-Next-Offset`.
    pub next: Option<u64>,
    /// `Stream-Closed`.
    pub closed: bool,
    /// `Stream-Up-To-Date`.
    pub up_to_date: bool,
    /// `ETag`; of a compressed response without its mark as weak.
    pub etag: Option<String>,
    /// `Content-Type`.
    pub content_type: Option<String>,
    /// `Stream-TTL`.
    pub ttl_s: Option<u32>,
    /// `Stream-Retention-Age` and `Stream-Retention-Bytes`.
    pub keeps: Policy,
    /// Whether `Cache-Control` lets a cache use it again without asking.
    pub is_fresh: bool,
    /// `Stream-Earliest-Offset`.
    pub earliest: Option<u64>,
    /// `Stream-Snapshot-Offset`.
    pub snapshot: Option<u64>,
    /// `Producer-Epoch` and `Producer-Seq`.
    pub producer: Option<(u64, u64)>,
    /// `Producer-Expected-Seq`.
    pub expected: Option<u64>,
    /// The body of a read, decoded.
    pub body: Vec<u8>,
    /// The data of each event, decoded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Vec<u8>>,
    /// `Stream-SSE-Data-Encoding`.
    pub base64: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) details: Details,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl OwnCall {
    /// A request without conditions and pauses.
    #[must_use]
    pub fn of(action: Action) -> Self {
        Self {
            action,
            if_match: None,
            if_none_match: None,
            pause: Duration::ZERO,
            options: Options::default(),
        }
    }

    /// Whether it reads by server-sent events.
    #[must_use]
    pub fn is_for_events(&self) -> bool {
        matches!(self.action, Action::Read { live, .. } if live == Some(Live::Sse))
    }

    /// Whether it may change a stream.
    #[must_use]
    pub fn writes(&self) -> bool {
        !matches!(self.action, Action::Head | Action::Read { .. } | Action::Fetch { .. })
    }
}

impl Action {
    pub(super) fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(new) => {
                match &new.source {
                    Some(Source { stream, offset, sub }) => {
                        let offset = offset.map_or("tail".into(), |offset| offset.to_string());
                        write!(f, "fork {stream} at {offset}+{sub}")?;
                    }
                    None => write!(f, "create {}", new.write.content_type)?,
                }
                if let Some(ttl_s) = new.ttl_s {
                    write!(f, " ttl {ttl_s}")?;
                }
                if let Some(ms) = new.expires_ms {
                    write!(f, " expires at {ms} ms")?;
                }
                if new.keeps != Policy::default() {
                    write!(f, " ({})", new.keeps)?;
                }
                write!(f, " with{}", new.write)?;
            }
            Self::Append(write) => write!(f, "append{write}")?,
            Self::Delete => f.write_str("delete")?,
            Self::Head => f.write_str("head")?,
            Self::Read {
                from,
                max_bytes,
                live,
                gzip,
            } => {
                write!(f, "read from {from}")?;
                if let Some(max) = max_bytes {
                    write!(f, " max_bytes {max}")?;
                }
                f.write_str(match live {
                    Some(Live::LongPoll) => " (long-poll)",
                    Some(Live::Sse) => " (sse)",
                    None => "",
                })?;
                f.write_str(if *gzip { " (gzip)" } else { "" })?;
            }
            Self::Publish { at, blob } => write!(f, "publish snapshot of {} bytes at {at}", blob.len())?,
            Self::Fetch { at } => write!(f, "get snapshot at {at}")?,
            Self::Trim { at } => write!(f, "trim before {at}")?,
        }
        Ok(())
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " {} bytes", self.stored.len())?;
        f.write_str(if self.gzip { " (gzip)" } else { "" })?;
        f.write_str(if self.close { " and close" } else { "" })?;
        if let Some(producer) = &self.producer {
            write!(f, " as {producer}")?;
        }
        if let Some(seq) = &self.seq {
            write!(f, " stream-seq {seq}")?;
        }
        Ok(())
    }
}
