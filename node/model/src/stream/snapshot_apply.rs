//! The transitions of snapshots. [`snapshot`](super::snapshot) has the rules.

use super::{
    apply::{Evaluation, RowChange, StoredBody, Transition},
    etag::Condition,
    limits::{BLOB_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, UPLOADS_MAX},
    offset::Offset,
    outcome::{Field, Outcome, Refusal},
    row::{Closing, StreamRow},
    snapshot::{BlobChange, BlobRow, Publish, SnapshotOp, SnapshotOutcome, SnapshotRef, SnapshotRefusal},
};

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
