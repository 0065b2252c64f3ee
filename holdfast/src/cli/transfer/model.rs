//! What a source provides. The JSON of these types is part of the archive format.

use bytes::Bytes;
use http::{HeaderMap, request::Builder};
use node::stream::StreamName;
use serde::{Deserialize, Serialize};

use super::subscriptions::SubscriptionItem;
use crate::cli::{
    client::{header, is_true},
    failure::Failure,
};

pub(in crate::cli) trait Source {
    type Stream: SourceStream;

    /// Items that are not selected are skipped by the caller.
    async fn next(&mut self) -> Result<Option<Item<Self::Stream>>, Failure>;
}

pub(in crate::cli) enum Item<S> {
    Bucket(BucketInfo),
    Stream(StreamName, S),
    Subscription(SubscriptionItem),
}

pub(in crate::cli) trait SourceStream {
    /// Fixes the state that the other methods return; `None` if the stream does not exist.
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure>;

    /// Stored bytes from `offset` on, which may end inside a message. They are empty only at the tail.
    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure>;

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure>;
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::cli) struct BucketInfo {
    pub(in crate::cli) name: String,
    pub(in crate::cli) retention: Limits,
}

#[derive(Debug, Clone)]
pub(in crate::cli) struct SnapshotInfo {
    pub(in crate::cli) offset: u64,
    pub(in crate::cli) content_type: String,
}

/// A retention policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct Limits {
    pub(in crate::cli) age_seconds: Option<u64>,
    pub(in crate::cli) bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct StreamInfo {
    pub(in crate::cli) content_type: String,
    pub(in crate::cli) json_mode: bool,
    /// Streams with the same incarnation token have the same bytes at the same offsets.
    pub(in crate::cli) incarnation: Option<String>,
    pub(in crate::cli) earliest_offset: u64,
    /// `None` if the server's offsets are opaque.
    pub(in crate::cli) tail_offset: Option<u64>,
    pub(in crate::cli) snapshot_offset: Option<u64>,
    /// Its state needs a snapshot that it no longer has.
    pub(in crate::cli) snapshot_lost: bool,
    pub(in crate::cli) closed: bool,
    pub(in crate::cli) close_reason: Option<String>,
    pub(in crate::cli) ttl_seconds: Option<u64>,
    pub(in crate::cli) expires_at: Option<String>,
    pub(in crate::cli) retention: Limits,
}

pub(super) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    header(headers, name)?.parse().ok()
}

/// Adds a header if it has a value.
pub(super) fn with(request: Builder, name: &str, value: Option<impl ToString>) -> Builder {
    match value {
        Some(value) => request.header(name, value.to_string()),
        None => request,
    }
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

    pub(super) fn is_json(&self) -> bool {
        self.json_mode || node::stream::is_json(&self.content_type)
    }

    /// The tail, or an upper bound if that is unknown.
    pub(super) fn tail(&self) -> u64 {
        self.tail_offset.unwrap_or(u64::MAX)
    }
}
