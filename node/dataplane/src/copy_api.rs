//! The requests and responses of `/v1/copy`, shared with clients.
//!
//! A body with data is a *frame*: one line of JSON, and then bytes as a stream stores them.

use std::collections::BTreeMap;

use bytes::Bytes;
use node_model::stream::{Lifetime, StreamName, StreamRow};
use node_model::timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use node_model::stream::copy::{
    AppendInfo, CopyOrigin, CopySource, CopyStatus, Import, PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, ProducerInfo,
    ProducerPage, Version, WriterState,
};

/// The longest first line of a frame. The most appends and producers fit, with the longest ids and numbers.
pub const HEAD_BYTES_MAX: usize = 3 << 19;

/// The request header that makes an import [conditional](crate::service::claim_order).
pub const IF_UNMODIFIED: &str = "stream-if-unmodified";

/// Revoked static tokens. A key is what `holdfast token revoke` takes: the SHA-256, or else the name. A value is the
/// name, or empty if the rule file lacks the token, or the client the permission `metrics`.
pub type RevokedTokens = BTreeMap<String, String>;

/// The response to `GET /v1/copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// Identifies the cluster.
    pub cluster: u64,
    /// Whether its log format has imports, which is always so from 0.7.0 on.
    pub is_upgraded: bool,
    /// Whether the access token may import into the streams that it may append to.
    pub is_permitted: bool,
    /// Whether the node has access rules, and the request an access token. `None` up to version 0.6.0.
    #[serde(default)]
    pub is_protected: Option<bool>,
    /// `None` up to version 0.5.0; in 0.6.0, if there are any and the access token lacks the permission `metrics`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_tokens: Option<RevokedTokens>,
}

/// The newest snapshot of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotState {
    pub offset: u64,
    pub content_type: String,
    pub len: u64,
}

/// A stream, without its data and producers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamState {
    pub version: Version,
    /// As in the response to HEAD.
    pub etag: String,
    pub content_type: String,
    pub json_mode: bool,
    pub earliest_offset: u64,
    pub tail_offset: u64,
    pub ttl_seconds: Option<u64>,
    pub expires_at: Option<String>,
    pub retention_age_seconds: Option<u64>,
    pub retention_bytes: Option<u64>,
    pub snapshot: Option<SnapshotState>,
    /// Its state needs a snapshot that it no longer has.
    pub snapshot_lost: bool,
    /// If it is deleted, its forks keep its name in use, so it cannot be replaced.
    #[serde(default)]
    pub has_forks: bool,
    pub writer: WriterState,
}

impl StreamState {
    /// The state of a stream. `restores` is as for [`Version::of`].
    #[must_use]
    pub fn of(name: &StreamName, row: &StreamRow, restores: u64, snapshot_lost: bool) -> Self {
        Self {
            version: Version::of(name, row, restores),
            etag: row.position().etag().to_string(),
            content_type: row.content_type.clone(),
            json_mode: row.json_mode,
            earliest_offset: row.earliest.0,
            tail_offset: row.tail.0,
            ttl_seconds: row.lifetime.ttl_ms().map(|ms| ms / 1000),
            expires_at: match row.lifetime {
                Lifetime::ExpiresAt { ms } => Some(timestamp::format(ms)),
                Lifetime::Forever | Lifetime::Ttl { .. } => None,
            },
            retention_age_seconds: row.retention.age_ms.map(|ms| ms / 1000),
            retention_bytes: row.retention.bytes,
            snapshot: row.snapshot.as_ref().map(|newest| SnapshotState {
                offset: newest.offset.0,
                content_type: newest.content_type.clone(),
                len: newest.len,
            }),
            snapshot_lost,
            has_forks: row.refs > 0,
            writer: WriterState::of(row),
        }
    }
}

/// The first line of the response to `GET /v1/copy/{path}`. The data of its appends follows, and then the snapshot if
/// that was requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub stream: StreamState,
    /// Where the appends begin.
    pub offset: u64,
    pub appends: Vec<AppendInfo>,
    pub producers: ProducerPage,
}

/// A body is not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadFrame {
    #[error("the body must begin with a line of JSON of at most {HEAD_BYTES_MAX} bytes")]
    NoHead,
    #[error("the first line of the body is invalid: {0}")]
    Head(String),
    #[error("the data does not match the offsets and lengths in the first line of the body")]
    Lengths,
}

impl Page {
    /// The page in a body, its data, and the snapshot, which is empty unless it was requested.
    ///
    /// # Errors
    /// If the body is malformed or inconsistent.
    pub fn decode(body: &Bytes) -> Result<(Self, Bytes, Bytes), BadFrame> {
        let (page, mut data) = decode::<Self>(body)?;
        let (stream, len) = (&page.stream, AppendInfo::total_len(&page.appends));
        let rest = (data.len() as u64).checked_sub(len).ok_or(BadFrame::Lengths)?;
        let is_valid = page.appends.iter().all(|append| append.len > 0)
            && stream.earliest_offset <= page.offset
            && page
                .offset
                .checked_add(len)
                .is_some_and(|end| end <= stream.tail_offset)
            && (rest == 0 || stream.snapshot.as_ref().is_some_and(|snapshot| snapshot.len == rest));
        let snapshot = data.split_off(len as usize);
        is_valid.then_some((page, data, snapshot)).ok_or(BadFrame::Lengths)
    }
}

/// The frame of a [`Page`] or an [`Import`].
#[must_use]
pub fn encode(head: &impl Serialize, data: &[u8]) -> Bytes {
    let head = serde_json::to_vec(head).expect("plain data in memory always serialises");
    [&head[..], &b"\n"[..], data].concat().into()
}

/// The first line of a frame, and the rest.
///
/// # Errors
/// If that line is missing or invalid.
pub fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<(T, Bytes), BadFrame> {
    let end = body.iter().take(HEAD_BYTES_MAX).position(|byte| *byte == b'\n');
    let end = end.ok_or(BadFrame::NoHead)?;
    let head = serde_json::from_slice(&body[..end]).map_err(|error| BadFrame::Head(error.to_string()))?;
    Ok((head, body.slice(end + 1..)))
}

#[cfg(test)]
mod tests {
    use node_model::stream::{Offset, PRODUCER_ID_BYTES_MAX};
    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;

    fn page(appends: &[Vec<u8>]) -> Page {
        let row = StreamRow {
            tail: Offset(appends.concat().len() as u64),
            ..StreamRow::new(1, "a/b".to_owned(), 0)
        };
        Page {
            stream: StreamState::of(&StreamName::from_parts("a", "b"), &row, 0, false),
            offset: 0,
            appends: appends.iter().map(|bytes| (bytes.len() as u64, 5).into()).collect(),
            producers: ProducerPage::default(),
        }
    }

    #[test]
    fn the_longest_first_line_fits() {
        let producer = ProducerInfo {
            id: "\"".repeat(PRODUCER_ID_BYTES_MAX),
            epoch: u64::MAX,
            seq: u64::MAX,
            next_offset: u64::MAX,
            closed: false,
            transient: Some([u64::MAX; 7]),
        };
        let mut page = page(&[]);
        page.appends = vec![(u64::MAX, u64::MAX).into(); PAGE_APPENDS_MAX];
        page.producers.producers = vec![producer; PAGE_PRODUCERS_MAX];
        assert!(encode(&page, &[]).len() < HEAD_BYTES_MAX * 9 / 10);
    }

    proptest! {
        #[test]
        fn a_page_is_decoded_only_if_it_is_whole(appends in vec(vec(any::<u8>(), 1..9), 0..9), cut: Index) {
            let (page, data) = (page(&appends), Bytes::from(appends.concat()));
            let body = encode(&page, &data);
            prop_assert_eq!(Page::decode(&body), Ok((page, data, Bytes::new())));
            prop_assert!(Page::decode(&body.slice(..cut.index(body.len()))).is_err());
            prop_assert!(Page::decode(&[&body[..], &[0][..]].concat().into()).is_err());
        }

        #[test]
        fn a_corrupt_page_is_rejected_or_consistent(place: Index, text in "[0-9]{1,21}|\\PC|\n") {
            let mut body = encode(&page(&[vec![1; 3], vec![2; 4]]), &[0; 7]).to_vec();
            let at = place.index(body.len());
            body.splice(at..=at, text.bytes());
            if let Ok((page, data, _)) = Page::decode(&body.into()) {
                prop_assert_eq!(AppendInfo::total_len(&page.appends), data.len() as u64);
                prop_assert!(page.offset + data.len() as u64 <= page.stream.tail_offset);
            }
        }
    }
}
