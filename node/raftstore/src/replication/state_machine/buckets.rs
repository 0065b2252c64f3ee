//! Commands on buckets, and what they read: the registry (group 0), the counts of streams, and the seal.

use std::io;

use node_model::stream::{
    BucketChange, BucketOp, BucketStateRead, Command, LogPosition, Outcome, StreamName, apply_bucket,
};
use storage::index::Batch;

use super::changes::{BucketChanges, Changes};
use super::rows::Rows;
use crate::keys::number;

impl BucketChanges {
    /// Puts the counts and the seal into the batch. The rows of buckets are there already.
    pub(super) fn put(self, rows: Rows<'_>, batch: &mut Batch) {
        for (bucket, streams) in &self.streams {
            match streams {
                0 => batch.delete(rows.bucket_count_key(bucket)),
                _ => batch.put(rows.bucket_count_key(bucket), number::encode(*streams)),
            }
        }
        if let Some(buckets) = self.buckets {
            batch.put(rows.buckets_key(), number::encode(buckets));
        }
        if let Some(at) = self.sealed {
            batch.put(rows.sealed_key(), number::encode(at));
        }
    }
}

impl Changes<'_> {
    /// The seal of the group.
    pub(super) fn sealed(&self) -> io::Result<u64> {
        self.buckets.sealed.map_or_else(|| self.rows.sealed(), Ok)
    }

    /// Counts a stream row that is new, or deleted.
    pub(super) fn count_stream(&mut self, stream: &StreamName, existed: bool, exists: bool) -> io::Result<()> {
        if existed == exists {
            return Ok(());
        }
        let bucket = stream.bucket();
        let before = self.streams_in(bucket)?;
        let now = if exists { before + 1 } else { before.saturating_sub(1) };
        self.buckets.streams.insert(bucket.to_owned(), now);
        Ok(())
    }

    fn streams_in(&self, bucket: &str) -> io::Result<u64> {
        let changed = self.buckets.streams.get(bucket);
        changed.map_or_else(|| self.rows.streams_in(bucket), |streams| Ok(*streams))
    }

    /// Applies a command on a bucket. Returns its outcome and the group's time after it.
    pub(super) fn apply_to_bucket(
        &mut self,
        command: &Command,
        op: BucketOp,
        log_position: LogPosition,
    ) -> io::Result<(Outcome, u64)> {
        if let Some(request) = command.options.lifecycle.request
            && let Err(refusal) = request.check(self.track_deletions(&command.stream)?)
        {
            return Ok((Outcome::Refused(refusal), log_position.last_now_ms));
        }
        let (rows, bucket) = (self.rows, command.stream.bucket());
        let row = match self.buckets.rows.get(bucket) {
            Some(row) => row.clone(),
            None => rows.bucket(bucket)?,
        };
        let buckets = self.buckets.buckets.map_or_else(|| rows.buckets(), Ok)?;
        let read = BucketStateRead {
            row: row.as_ref(),
            buckets,
            streams: self.streams_in(bucket)?,
            sealed: self.sealed()?,
        };
        let transition = apply_bucket(read, command, op, log_position);
        if transition.sealed != read.sealed {
            self.buckets.sealed = Some(transition.sealed);
        }
        let new = match transition.row {
            BucketChange::Keep => return Ok((transition.outcome, transition.now_ms)),
            BucketChange::Put(new) => Some(new),
            BucketChange::Delete => {
                self.record_deletion(&command.stream, log_position.index)?;
                None
            }
        };
        if let Some(begun) = row.as_ref().and_then(|row| row.deleting) {
            self.batch.delete(rows.deleting_key(begun));
        }
        match &new {
            Some(new) => rows.put_bucket(&mut self.batch, bucket, new),
            None => self.batch.delete(rows.bucket_key(bucket)),
        }
        match (&row, &new) {
            (None, Some(_)) => self.buckets.buckets = Some(buckets + 1),
            (_, None) => self.buckets.buckets = Some(buckets.saturating_sub(1)),
            _ => {}
        }
        self.buckets.rows.insert(bucket.to_owned(), new);
        Ok((transition.outcome, transition.now_ms))
    }
}
