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

use super::apply::{Evaluation, RowChange, StoredBody, Transition};
use super::etag::Condition;
use super::limits::{BLOB_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, UPLOADS_MAX};
use super::name::StreamName;
use super::offset::Offset;
use super::outcome::{Field, Outcome, Refusal, StreamPosition};
use super::row::{Closing, StreamRow};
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

impl From<SnapshotRefusal> for Refusal {
    fn from(refusal: SnapshotRefusal) -> Self {
        Self::Snapshot(refusal)
    }
}

impl StreamRow {
    /// The row of a closed stream with the bytes of a snapshot, by which they are read like others.
    #[must_use]
    pub fn from_snapshot(snapshot: &SnapshotRef) -> Self {
        Self {
            tail: Offset(snapshot.len),
            closed: Some(Closing { by: None }),
            ..Self::new(snapshot.blob, snapshot.content_type.clone(), snapshot.published_ms)
        }
    }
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
    fn put(blob: u64, row: BlobRow) -> Self {
        Self {
            put: Some((blob, row)),
            ..Self::default()
        }
    }

    /// The upload of this blob has ended, and makes these garbage.
    fn end(blob: u64, dropped: Vec<u64>) -> Self {
        Self {
            put: None,
            ended: Some(blob),
            dropped,
        }
    }
}

impl Transition {
    /// Records a snapshot that was published before log format 10.
    pub(super) fn record_snapshot(&mut self, before: &StreamRow) {
        if let RowChange::Put(row) = &mut self.row
            && row.incarnation == before.incarnation
        {
            row.lifecycle.had_snapshot |= before.snapshot.is_some();
        }
    }

    /// Deletes the snapshot with its stream; and when retention deletes bytes after it: then the first byte kept does
    /// not follow it.
    pub(super) fn drop_detached_snapshot(&mut self, before: &StreamRow) {
        let Some(snapshot) = before.snapshot.as_deref() else {
            return;
        };
        let mut is_dropped = self.dropped == Some(before.incarnation);
        if let RowChange::Put(row) = &mut self.row
            && row.incarnation == before.incarnation
            && row
                .snapshot
                .as_ref()
                .is_some_and(|newest| row.is_tombstone || newest.offset < row.earliest)
        {
            row.snapshot = None;
            is_dropped = true;
        }
        if is_dropped {
            self.blobs.dropped.push(snapshot.blob);
        }
    }
}

impl StreamRow {
    /// Whether it has a snapshot, or is known to have had one.
    #[must_use]
    pub fn uses_snapshots(&self) -> bool {
        self.snapshot.is_some() || self.lifecycle.had_snapshot
    }

    /// Whether retention may delete a snapshot of which no record would remain.
    #[must_use]
    pub fn has_unrecorded_snapshot(&self) -> bool {
        self.snapshot.is_some() && !self.lifecycle.had_snapshot && !self.retention.is_none()
    }
}

/// Checks that a snapshot of this stream could be published at this offset. `http` does so, too, before it accepts an
/// upload.
///
/// # Errors
/// The refusal, if it could not.
pub fn check_snapshot_offset(row: &StreamRow, offset: Offset) -> Result<(), SnapshotRefusal> {
    let position = row.position();
    match &row.snapshot {
        _ if offset > row.tail => Err(SnapshotRefusal::BeyondTail { position }),
        _ if offset < row.earliest => Err(SnapshotRefusal::Trimmed { position }),
        Some(newest) if offset < newest.offset => Err(SnapshotRefusal::Older { newest: newest.offset }),
        _ => Ok(()),
    }
}

impl Evaluation<'_> {
    pub(super) fn snapshot(self, op: &SnapshotOp) -> Result<Transition, Refusal> {
        match op {
            SnapshotOp::Begin { offset, if_match } => self.begin_upload(*offset, if_match.as_ref()),
            SnapshotOp::Part { blob, at } => self.store_part(*blob, *at),
            SnapshotOp::Publish(publish) => self.publish(publish),
            SnapshotOp::Drop { blob, len } => Ok(self.drop_upload(*blob, *len)),
            SnapshotOp::Trim { offset } => self.trim_covered(*offset),
        }
    }

    fn begin_upload(self, offset: Offset, if_match: Option<&Condition>) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        if if_match.is_some_and(|condition| !condition.matches_incarnation(row.incarnation)) {
            let position = Some(row.position());
            return Err(Refusal::IfMatch { position });
        }
        check_snapshot_offset(row, offset)?;
        if self.state.uploads >= UPLOADS_MAX {
            return Err(SnapshotRefusal::TooManyUploads.into());
        }
        let upload = BlobRow {
            stream: self.stream.clone(),
            incarnation: row.incarnation,
            len: 0,
            begun_ms: self.now_ms,
        };
        let begun = SnapshotOutcome::Begun { blob: self.index };
        Ok(self.with_blob_change(begun, BlobChange::put(self.index, upload)))
    }

    fn store_part(self, blob: u64, at: u64) -> Result<Transition, Refusal> {
        let (_, upload) = self.upload()?;
        let end = at.checked_add(self.body_len).ok_or(SnapshotRefusal::TooLarge)?;
        if end <= upload.len {
            let stored = SnapshotOutcome::Stored { len: upload.len };
            return Ok(self.unchanged(Outcome::Snapshot(stored)));
        }
        if at != upload.len {
            return Err(SnapshotRefusal::PartsMissing { len: upload.len }.into());
        }
        if end > BLOB_BYTES_MAX {
            return Err(SnapshotRefusal::TooLarge.into());
        }
        let upload = BlobRow {
            len: end,
            ..upload.clone()
        };
        Ok(Transition {
            stored: Some(StoredBody {
                incarnation: blob,
                offset: Offset(at),
                len: self.body_len,
            }),
            ..self.with_blob_change(SnapshotOutcome::Stored { len: end }, BlobChange::put(blob, upload))
        })
    }

    fn publish(self, publish: &Publish) -> Result<Transition, Refusal> {
        if publish.content_type.len() > CONTENT_TYPE_BYTES_MAX {
            let field = Field::ContentType;
            return Err(Refusal::TooLong { field });
        }
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        let published = |row: &StreamRow| SnapshotOutcome::Published {
            position: row.position(),
        };
        let newest = row.snapshot.as_deref();
        if newest.is_some_and(|newest| newest.blob == publish.blob) {
            return Ok(self.unchanged(Outcome::Snapshot(published(row))));
        }
        let (row, upload) = self.upload()?;
        check_snapshot_offset(row, publish.offset)?;
        if upload.len != publish.len {
            return Err(SnapshotRefusal::PartsMissing { len: upload.len }.into());
        }
        if let Some(newest) = newest.filter(|newest| newest.offset == publish.offset) {
            if (newest.digest, &newest.content_type) != (publish.digest, &publish.content_type) {
                return Err(SnapshotRefusal::Differs { newest: newest.offset }.into());
            }
            let change = BlobChange::end(publish.blob, vec![publish.blob]);
            return Ok(self.with_blob_change(published(row), change));
        }
        let snapshot = SnapshotRef {
            offset: publish.offset,
            blob: publish.blob,
            len: publish.len,
            content_type: publish.content_type.clone(),
            digest: publish.digest,
            published_ms: self.now_ms,
        };
        let replaced = newest.map(|replaced| replaced.blob).into_iter().collect();
        let mut row = StreamRow {
            snapshot: Some(Box::new(snapshot)),
            ..row.clone()
        };
        row.lifecycle.had_snapshot |= self.options.lifecycle.records_snapshot;
        if publish.trim {
            row.trim(publish.offset);
        }
        row.renew_ttl(self.now_ms);
        Ok(Transition {
            blobs: BlobChange::end(publish.blob, replaced),
            ..self.put(row.clone(), Outcome::Snapshot(published(&row)))
        })
    }

    fn drop_upload(self, blob: u64, len: u64) -> Transition {
        match self.state.blob {
            Some(upload) if upload.stream == *self.stream && upload.len == len => {
                self.with_blob_change(SnapshotOutcome::Dropped, BlobChange::end(blob, vec![blob]))
            }
            _ => self.unchanged(Outcome::Snapshot(SnapshotOutcome::Dropped)),
        }
    }

    fn trim_covered(self, offset: Offset) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        let newest = row.snapshot.as_ref().map(|newest| newest.offset);
        if newest.is_none_or(|newest| offset > newest) {
            return Err(SnapshotRefusal::NotCovered { newest }.into());
        }
        Ok(self.trimmed(row, offset, |position| {
            Outcome::Snapshot(SnapshotOutcome::Trimmed { position })
        }))
    }

    /// The command's upload, and the stream it is for, which must still have the same incarnation.
    fn upload(&self) -> Result<(&StreamRow, &BlobRow), Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        let upload = self.state.blob.filter(|upload| upload.stream == *self.stream);
        let upload = upload.ok_or(SnapshotRefusal::UploadGone)?;
        if upload.incarnation != row.incarnation {
            return Err(SnapshotRefusal::IncarnationChanged.into());
        }
        Ok((row, upload))
    }

    fn with_blob_change(self, outcome: SnapshotOutcome, blobs: BlobChange) -> Transition {
        Transition {
            blobs,
            ..self.unchanged(Outcome::Snapshot(outcome))
        }
    }
}
