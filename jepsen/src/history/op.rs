//! Requests of clients.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{OwnCall, Snapshot};
use crate::record::{Content, Tag};

/// A request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// PUT.
    Create(Create),
    /// PUT of a fork.
    Fork(Fork),
    /// POST: an append, a close or both.
    Append(Append),
    /// DELETE.
    Delete,
    /// HEAD.
    Head,
    /// One GET of a catch-up read, a live read or a bootstrap.
    Read(Read),
    /// A request to a bucket; the event's stream is the bucket's name.
    Bucket(BucketOp),
    /// PUT of a snapshot.
    Publish(Snapshot),
    /// GET of the newest snapshot.
    Newest,
    /// PUT of the offset before which bytes may be deleted.
    Trim {
        /// The offset, as sent.
        offset: String,
    },
}

/// A retention policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// `Stream-Retention-Age`: older records may be deleted, in seconds.
    pub age_s: Option<u32>,
    /// `Stream-Retention-Bytes`: what exceeds this size may be deleted.
    pub bytes: Option<u64>,
}

/// A request to a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketOp {
    /// PUT.
    Make,
    /// PUT with a default policy for the bucket's streams.
    MakeKeeping(Policy),
    /// DELETE.
    Drop,
    /// GET, which returns the number of streams.
    Count,
    /// GET of a page of its streams.
    List {
        /// As sent.
        prefix: String,
        /// As sent; empty for the first page.
        after: String,
        /// As sent.
        limit: usize,
    },
    /// A request to a stream with only one user, of any kind. It stands here, as programs may match every kind of [`Op`].
    OfSoleUser(Box<OwnCall>),
}

/// PUT of a stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Create {
    /// The stream's content type.
    pub content_type: String,
    /// Created closed.
    pub closed: bool,
    /// The first record, if it has one.
    pub tag: Option<Tag>,
    /// Bytes of the body.
    pub len: u32,
    /// `Stream-TTL`: seconds without use after which it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u32>,
    /// `Stream-Expires-At`, in milliseconds of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Its retention policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeps: Option<Policy>,
    /// Whether the bucket's route was used, which requires that the bucket exists.
    #[serde(default)]
    pub in_bucket: bool,
}

/// PUT with `Stream-Forked-From`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fork {
    /// The source.
    pub source: Arc<str>,
    /// `Stream-Fork-Offset`, in bytes; by default the tail of the source.
    pub offset: Option<u64>,
    /// `Stream-Fork-Sub-Offset`, in bytes.
    pub sub: u64,
    /// The first record of the fork itself.
    pub tag: Tag,
    /// Bytes of this record.
    pub len: u32,
}

/// POST to a stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Append {
    /// The record; `None` for a close without a body.
    pub tag: Option<Tag>,
    /// Bytes of the record.
    pub len: u32,
    /// Number of further records in the same body, of the same length, with the tags that follow. Only for streams that are forked.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub more: u32,
    /// `Content-Type`.
    pub content_type: String,
    /// `Stream-Closed: true`.
    pub close: bool,
    /// The headers of an idempotent producer.
    pub producer: Option<Producer>,
    /// `Stream-Seq`.
    pub seq: Option<String>,
    /// `If-Match`.
    pub if_match: Option<String>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Append {
    /// All its records, in order.
    pub fn tags(&self) -> impl Iterator<Item = Tag> {
        let more = self.more;
        self.tag.into_iter().flat_map(move |tag| {
            (0..=more).map(move |place| Tag {
                number: tag.number + place,
                ..tag
            })
        })
    }
}

/// The position of an append among those of an idempotent producer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Producer {
    /// `Producer-Id`.
    pub id: String,
    /// `Producer-Epoch`.
    pub epoch: u64,
    /// `Producer-Seq`.
    pub seq: u64,
}

impl std::fmt::Display for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} epoch {} seq {}", self.id, self.epoch, self.seq)
    }
}

/// GET of records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Read {
    /// The offset as sent.
    pub from: String,
    /// `consistency=local`: the node may answer from what it has.
    pub local: bool,
    /// Reads of one client with the same number are one session: each continues where the last one ended.
    pub session: u32,
    /// The content that the session had read before, if it began at the start of the stream.
    pub before: Option<Content>,
    /// Whether it is a bootstrap: a snapshot and the records after it.
    #[serde(default)]
    pub bootstrap: bool,
    /// Whether it is a live read, and of which kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<Live>,
}

impl Read {
    /// Whether it starts at the beginning of the stream, or the session has read no record yet.
    #[must_use]
    pub fn begins(&self) -> bool {
        self.before.is_some_and(|before| before.count == 0)
    }
}

/// Kinds of live reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Live {
    /// One answer, as soon as there is a new record.
    LongPoll,
    /// Server-sent events, for some time.
    Sse,
}

impl std::fmt::Display for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.age_s, self.bytes) {
            (None, None) => f.write_str("no retention"),
            (Some(age_s), None) => write!(f, "retention {age_s} s"),
            (None, Some(bytes)) => write!(f, "retention {bytes} bytes"),
            (Some(age_s), Some(bytes)) => write!(f, "retention {age_s} s, {bytes} bytes"),
        }
    }
}
