//! Snapshots of a stream: a blob that stands for all bytes before its offset, and from which a reader may start
//! instead.
//!
//! A snapshot is too long for one log entry. So it is uploaded first, part by part, as a blob with a number of its own,
//! and published last: no reader ever sees an incomplete snapshot. An open upload has a [`BlobRow`]; the newest
//! published snapshot has a [`SnapshotRef`] in the row of its stream.
//!
//! A snapshot never changes: at the offset of the newest, the same content is a duplicate, and other content is
//! refused. Older ones are refused, and deleted once there is a newer one. Publishing may trim the stream up to the
//! snapshot's offset. [`SnapshotOp::Trim`] does so later, at most up to the newest one.

use serde::{Deserialize, Serialize};

use super::etag::Condition;
use super::name::StreamName;
use super::offset::Offset;
use super::position::StreamPosition;
use super::versioned::stored;

/// A command for the snapshots of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotOp {
    /// Begin an upload. Refused at once where the snapshot could never be published. The blob is the log index of this
    /// entry.
    Begin {
        /// Where it is to be published.
        offset: Offset,
        /// `If-Match`: a tag of the stream's incarnation. Which bytes the tag names does not matter: a snapshot stays
        /// valid when more is appended, but not when the stream is created again.
        if_match: Option<Condition>,
    },
    /// The body is the next part of a blob. A part that is stored already is a duplicate.
    Part {
        /// The blob.
        blob: u64,
        /// Its offset in the blob.
        at: u64,
    },
    /// Publish a complete blob as the newest snapshot.
    Publish(Publish),
    /// Abandon an upload, unless it has grown since.
    Drop {
        /// The blob.
        blob: u64,
        /// Its length when it was abandoned.
        len: u64,
    },
    /// Delete the bytes before an offset that the newest snapshot covers.
    Trim {
        /// The first byte to keep.
        offset: Offset,
    },
}

/// [`SnapshotOp::Publish`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// The blob.
    pub blob: u64,
    /// The snapshot stands for all bytes before this offset.
    pub offset: Offset,
    /// Length of the complete blob, in bytes.
    pub len: u64,
    /// Its media type, as the client spelled it.
    pub content_type: String,
    /// SHA-256 of the blob.
    pub digest: [u8; 32],
    /// Whether to delete the bytes before `offset`.
    pub trim: bool,
}

/// The newest snapshot of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRef {
    /// It stands for all bytes before this offset.
    pub offset: Offset,
    /// The blob: its bytes are stored as those of an incarnation with this number.
    pub blob: u64,
    /// Length in bytes.
    pub len: u64,
    /// Its media type.
    pub content_type: String,
    /// SHA-256 of the blob.
    pub digest: [u8; 32],
    /// When it was published, in Unix milliseconds of the group's time.
    pub published_ms: u64,
}

/// A blob that is being uploaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRow {
    /// The stream that it is to be a snapshot of.
    pub stream: StreamName,
    /// The stream's incarnation.
    pub incarnation: u64,
    /// How many bytes are stored so far.
    pub len: u64,
    /// When the upload began, in Unix milliseconds of the group's time.
    pub begun_ms: u64,
}

stored!(BlobRow, 1, "blob row");

/// The outcome of a [`SnapshotOp`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotOutcome {
    /// The upload has begun.
    Begun {
        /// Its blob.
        blob: u64,
    },
    /// The part is stored.
    Stored {
        /// How many bytes of the blob are stored.
        len: u64,
    },
    /// The snapshot is the newest one, or was.
    Published {
        /// The stream's position.
        position: StreamPosition,
    },
    /// The upload does not exist any more, or has grown since it was abandoned.
    Dropped,
    /// The bytes before the offset are deleted, by this command or before.
    Trimmed {
        /// The stream's position.
        position: StreamPosition,
    },
}

/// Why a [`SnapshotOp`] changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotRefusal {
    /// The stream's tail is before that offset (409).
    BeyondTail {
        /// The stream's position.
        position: StreamPosition,
    },
    /// The bytes at that offset are deleted (410).
    Trimmed {
        /// The stream's position.
        position: StreamPosition,
    },
    /// There is a newer snapshot (409).
    Older {
        /// The offset of the newest.
        newest: Offset,
    },
    /// There is another snapshot at the same offset (409).
    Differs {
        /// That offset.
        newest: Offset,
    },
    /// The stream was deleted and created again since the upload began (409).
    IncarnationChanged,
    /// There is no such upload of this stream: it made no progress for too long (409).
    UploadGone,
    /// Parts are missing before this one, or at the end.
    PartsMissing {
        /// How many bytes are stored.
        len: u64,
    },
    /// The blob is too large (413).
    TooLarge,
    /// The group has as many open uploads as it may (503).
    TooManyUploads,
    /// The trim would delete bytes that no snapshot covers (409).
    NotCovered {
        /// The offset of the newest snapshot, if there is one.
        newest: Option<Offset>,
    },
}

/// What a transition does to blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlobChange {
    /// The new row of that blob.
    pub put: Option<(u64, BlobRow)>,
    /// The upload of this blob has ended: its row is deleted.
    pub ended: Option<u64>,
    /// The bytes of these blobs are garbage now.
    pub dropped: Vec<u64>,
}

impl BlobChange {
    pub(super) fn put(blob: u64, row: BlobRow) -> Self {
        Self {
            put: Some((blob, row)),
            ..Self::default()
        }
    }

    /// The upload of this blob has ended, and makes these garbage.
    pub(super) fn end(blob: u64, dropped: Vec<u64>) -> Self {
        Self {
            put: None,
            ended: Some(blob),
            dropped,
        }
    }
}
