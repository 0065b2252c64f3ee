//! What a source provides. The JSON of these types is part of the archive format.

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, request::Builder};
use node_dataplane::copy_api::{AppendInfo, CopySource, ProducerPage, StreamState, Version, WriterState};
use node_model::stream::StreamName;
use serde::{Deserialize, Serialize};

use crate::{
    Failure, Protection, SubscriptionItem,
    client::{
        headers::with,
        response::{header, is_true},
    },
    lineage,
};

/// A server, an archive or a backup.
#[async_trait(?Send)]
pub trait Source {
    /// Several of them are read concurrently.
    type Stream: SourceStream;

    /// Items that are not selected are skipped by the caller.
    async fn next(&mut self) -> Result<Option<Item<Self::Stream>>, Failure>;

    /// The buckets among the items, if they are known in advance. An import creates them before their streams.
    fn buckets(&self) -> Result<Vec<BucketInfo>, Failure> {
        Ok(Vec::new())
    }

    /// How its data is protected.
    async fn protection(&self) -> Result<Protection, Failure>;

    /// Whether it is a backup, whose streams may since have been replaced by others with their names.
    fn is_backup(&self) -> bool {
        false
    }
}

/// One part of a source.
pub enum Item<S> {
    /// Before or after its streams.
    Bucket(BucketInfo),
    /// With its name at the source.
    Stream(StreamName, S),
    /// Before the streams. Archives of version 1 have the positions after them.
    Subscription(SubscriptionItem),
}

/// One stream of a source.
#[async_trait(?Send)]
pub trait SourceStream {
    /// A hint for the next [`Self::open`]: the caller has this earlier state, and will read only what follows it.
    fn resume(&mut self, _known: &StreamInfo) {}

    /// A hint for the next [`Self::open`]: the caller will read neither data nor the snapshot.
    fn skip_data(&mut self) {}

    /// Fixes the state that the other methods return; `None` if the stream does not exist.
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure>;

    /// Stored bytes from `offset` on, which may end inside a message. They are empty only at the tail.
    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure>;

    /// The newest snapshot.
    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure>;

    /// With [`StreamInfo::writer`]: the next appends, of which the first is cut at `offset`. Empty only at the tail.
    async fn appends(&mut self, _offset: u64) -> Result<Vec<AppendInfo>, Failure> {
        Ok(Vec::new())
    }

    /// With [`StreamInfo::writer`]: the first producers if `after` is empty, or those after a page's `next`.
    async fn producers(&mut self, _after: &str) -> Result<ProducerPage, Failure> {
        Ok(ProducerPage::default())
    }

    /// What a server's listing shows of the opened state.
    fn version(&self) -> Option<&Version> {
        None
    }
}

/// A bucket without its streams.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BucketInfo {
    /// Its name.
    pub name: String,
    /// The default of its new streams.
    pub retention: Limits,
}

/// A snapshot without its content.
#[derive(Debug, Clone)]
pub struct SnapshotInfo {
    /// It covers the data before this offset.
    pub offset: u64,
    /// May differ from that of the stream.
    pub content_type: String,
}

/// A retention policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// `Stream-Retention-Age`.
    pub age_seconds: Option<u64>,
    /// `Stream-Retention-Bytes`.
    pub bytes: Option<u64>,
}

/// The state of a stream at one moment, without its data, appends and producers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    /// `Content-Type`.
    pub content_type: String,
    /// `Stream-Mode: json`.
    pub json_mode: bool,
    /// Streams with the same incarnation token have the same bytes at the same offsets.
    pub incarnation: Option<String>,
    /// The data before it is trimmed.
    pub earliest_offset: u64,
    /// `None` if the server's offsets are opaque.
    pub tail_offset: Option<u64>,
    /// Of the newest snapshot.
    pub snapshot_offset: Option<u64>,
    /// Its state needs a snapshot that it no longer has.
    pub snapshot_lost: bool,
    /// `Stream-Closed`.
    pub closed: bool,
    /// `Stream-Close-Reason`.
    pub close_reason: Option<String>,
    /// `Stream-TTL`.
    pub ttl_seconds: Option<u64>,
    /// `Stream-Expires-At`.
    pub expires_at: Option<String>,
    /// Its own policy, which may have come from its bucket.
    pub retention: Limits,
    /// `None` if the source provides no *history*: this state, the appends with their commit times, and the producers.
    #[serde(default)]
    pub writer: Option<WriterState>,
    /// The cluster that it is read from.
    #[serde(skip)]
    pub cluster: Option<u64>,
}

impl From<&StreamState> for StreamInfo {
    fn from(state: &StreamState) -> Self {
        Self {
            content_type: state.content_type.clone(),
            json_mode: state.json_mode,
            incarnation: Some(state.version.incarnation.to_string()),
            earliest_offset: state.earliest_offset,
            tail_offset: Some(state.tail_offset),
            snapshot_offset: state.snapshot.as_ref().map(|snapshot| snapshot.offset),
            snapshot_lost: state.snapshot_lost,
            closed: state.writer.closed,
            close_reason: state.writer.close_reason.map(|reason| reason.as_str().to_owned()),
            ttl_seconds: state.ttl_seconds,
            expires_at: state.expires_at.clone(),
            retention: Limits {
                age_seconds: state.retention_age_seconds,
                bytes: state.retention_bytes,
            },
            writer: Some(state.writer.clone()),
            cluster: None,
        }
    }
}

pub(super) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    node_model::stream::byte_offset(header(headers, name)?)
}

impl Limits {
    const AGE: &str = "stream-retention-age";
    const BYTES: &str = "stream-retention-bytes";

    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self {
            age_seconds: number(headers, Self::AGE),
            bytes: number(headers, Self::BYTES),
        }
    }

    pub(super) fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Whether it may delete data that `other` keeps.
    pub(super) fn is_stricter_than(self, other: Self) -> bool {
        let limits = [(self.age_seconds, other.age_seconds), (self.bytes, other.bytes)];
        limits
            .into_iter()
            .any(|(own, other)| own.unwrap_or(u64::MAX) < other.unwrap_or(u64::MAX))
    }

    pub(super) fn add_to_put(self, request: Builder) -> Builder {
        with(with(request, Self::AGE, self.age_seconds), Self::BYTES, self.bytes)
    }

    pub(super) fn add_to_patch(self, request: Builder) -> Builder {
        let text = |limit: Option<u64>| limit.map_or("none".to_owned(), |limit| limit.to_string());
        request
            .header(Self::AGE, text(self.age_seconds))
            .header(Self::BYTES, text(self.bytes))
    }
}

impl StreamInfo {
    /// From the response to HEAD.
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let text = |name| header(headers, name).map(str::to_owned);
        let incarnation = text("stream-incarnation");
        // Only Holdfast sends that header, and only its offsets are known to count stored bytes.
        let offset = |name| number(headers, name).filter(|_| incarnation.is_some());
        Self {
            content_type: text("content-type").unwrap_or_else(|| "application/octet-stream".to_owned()),
            json_mode: header(headers, "stream-mode") == Some("json"),
            earliest_offset: offset("stream-earliest-offset").unwrap_or(0),
            tail_offset: offset("stream-next-offset"),
            snapshot_offset: offset("stream-snapshot-offset"),
            snapshot_lost: false,
            closed: is_true(headers, "stream-closed"),
            close_reason: text("stream-close-reason"),
            ttl_seconds: number(headers, "stream-ttl"),
            expires_at: text("stream-expires-at"),
            retention: Limits::of(headers),
            incarnation,
            writer: None,
            cluster: None,
        }
    }

    /// Adds the headers that create the stream, open and empty.
    pub(super) fn add_to_put(&self, request: Builder) -> Builder {
        let request = request.header("content-type", &self.content_type);
        let request = with(request, "stream-mode", self.json_mode.then_some("json"));
        let request = with(
            request,
            "stream-start-offset",
            Some(self.earliest_offset).filter(|start| *start > 0),
        );
        // Until its snapshot is published, a trimmed copy must not pass for a complete state.
        let lacks_snapshot = self.earliest_offset > 0 && (self.snapshot_lost || self.snapshot_offset.is_some());
        let request = with(request, "stream-snapshot-lost", lacks_snapshot.then_some(true));
        let request = with(request, "stream-ttl", self.ttl_seconds);
        let expiry = self.expires_at.as_ref().filter(|_| self.ttl_seconds.is_none());
        self.retention.add_to_put(with(request, "stream-expires-at", expiry))
    }

    /// Whether both are equal, apart from when and where they were last read.
    pub fn has_same_state(&self, other: &Self) -> bool {
        let state = |info: &Self| Self {
            writer: info.writer.clone().map(|writer| WriterState {
                last_use_at_ms: 0,
                ..writer
            }),
            cluster: None,
            ..info.clone()
        };
        state(self) == state(other)
    }

    /// When it was created, or 0 if that is unknown. Retention by age counts from no earlier time.
    pub(super) fn created_ms(&self) -> u64 {
        self.writer.as_ref().map_or(0, |writer| writer.created_at_ms)
    }

    /// The last `Stream-Seq` of a client, if that is known.
    pub(super) fn stream_seq(&self) -> Option<&str> {
        let seq = self.writer.as_ref()?.stream_seq.as_deref();
        seq.filter(|seq| !lineage::is_own_stream_seq(seq))
    }

    /// The incarnation token as a number.
    pub(super) fn token(&self) -> Option<u64> {
        self.incarnation.as_ref()?.parse().ok()
    }

    /// What a copy records about this stream.
    pub(super) fn identity(&self) -> Option<CopySource> {
        Some(CopySource {
            cluster: self.cluster,
            incarnation: self.token()?,
        })
    }

    /// Whether it has no data, or no more.
    pub(super) fn is_empty(&self) -> bool {
        self.tail() == self.earliest_offset
    }

    pub(super) fn is_json(&self) -> bool {
        self.json_mode || node_model::stream::is_json(&self.content_type)
    }

    /// The tail, or an upper bound if that is unknown.
    pub(super) fn tail(&self) -> u64 {
        self.tail_offset.unwrap_or(u64::MAX)
    }
}
