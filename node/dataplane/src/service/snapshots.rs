//! Snapshots of streams: reading the newest one with everything after it, and dropping uploads that stand still.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::{self, Instant};
use node_model::stream::{BlobRow, Command, Op, ReadPlan, SnapshotOp, StreamRow};
use node_raftstore::replication::{GroupView, Leader};

use super::{
    error::ReadError,
    leftovers::Leftovers,
    read::Reading,
    reader::{Query, Reader, retrying},
    view::Held,
    window::retained,
};

/// How often a leader checks uploads within the time that they may stand still.
const CHECKS: u32 = 4;

impl Reader {
    /// A stream's row, its newest snapshot, and everything after that: all as of one moment, and held until it is read, whatever is
    /// published, trimmed or deleted meanwhile.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn bootstrap(
        self: &Arc<Self>,
        query: &Query,
    ) -> Result<(Arc<StreamRow>, Option<Reading>, Reading), ReadError> {
        let (stream, deadline) = (&query.stream, query.deadline);
        let attempt = || async {
            let (view, row, _) = self.lookup(query).await?;
            Ok(retained(&view, query, &row).await?)
        };
        // All holds are of one moment, after the barrier.
        let Held { view, row, holds } = retrying(attempt).await?;
        let token = view.token(stream, &row);
        let mut holds = holds.into_iter();
        let piece = self.leaders.config.cache.read_piece;
        let start = row.snapshot.as_ref().map_or(row.earliest, |newest| newest.offset);
        let plan = ReadPlan {
            incarnation: row.incarnation,
            start,
            end: row.tail,
            tail: row.tail,
            at_tail: true,
            closed: row.closed.is_some(),
        };
        let chain = self.fork_chain(&view, stream, &row, start, deadline).await?;
        let rest = Reading::of(chain, row.clone(), plan, piece, token)
            .holding(holds.next())
            .keeping(self.keep_alive(stream, row.lifetime));
        let Some(newest) = row.snapshot.as_deref() else {
            return Ok((row, None, rest));
        };
        let snapshot = Reading::of_snapshot(view, newest, piece, token).holding(holds.next());
        Ok((row, Some(snapshot), rest))
    }

    /// Drops uploads of snapshots that made no progress for longer than a client may stand still, in the groups that this node leads.
    /// Their age is measured by this node alone, so that no wall clock can end an upload early.
    pub(crate) async fn drop_stalled_uploads(self: Arc<Self>) {
        let (http, groups) = (&self.leaders.config.http, &self.leaders.groups);
        // The longest that lies between two parts of a body that is not too slow, and the time to store one.
        let timeout = http.stall_timeout * 2 + http.request_deadline;
        let mut leftovers = Leftovers::default();
        loop {
            rt::sleep(timeout / CHECKS).await;
            leftovers.next_round();
            for group in groups.ids().filter(|group| groups.leader(*group) == Leader::ThisNode) {
                let uploads = self.views.of(group).locally(GroupView::uploads);
                for (blob, upload) in uploads.unwrap_or_default() {
                    if leftovers.age((group, blob, upload.len)) >= timeout {
                        self.drop_upload(blob, upload).await;
                    }
                }
            }
        }
    }

    async fn drop_upload(&self, blob: u64, upload: BlobRow) {
        let BlobRow { stream, len, .. } = upload;
        tracing::info!(event = "snapshot_upload_abandoned", blob, %stream, len, "aborting stalled snapshot upload");
        let command = Command::new(stream, Op::Snapshot(SnapshotOp::Drop { blob, len }), Bytes::new());
        let deadline = Instant::now() + self.leaders.config.http.request_deadline;
        if let Err(error) = self.writer.write(command, deadline).await {
            tracing::debug!(blob, %error, "failed to abort snapshot upload; will retry");
        }
    }
}
