//! Changes the retention of a stream: samples new marks from its chunk rows, and carries them to the leader.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Instant;
use node_model::stream::{
    Command, Condition, IncarnationToken, Mark, Offset, Op, Outcome, Refusal, Retention, RetentionChange, SetRetention,
    StreamName, sample_marks,
};
use node_raftstore::replication::{self, GroupView};
use serde::{Deserialize, Serialize};

use super::{
    error::{ReadError, ReadFailure, WriteError},
    reader::Reader,
    view::{Handler, Query, WireRow},
};

pub(super) const QUERIES: &[Handler] = &[Handler::of::<SampleMarks>()];

/// A `PATCH` of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetentionRequest {
    pub change: RetentionChange,
    pub if_match: Option<Condition>,
}

/// Why a change of retention has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum RetentionError {
    /// Nothing was changed.
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Changes the retention of a stream. Returns the outcome, and the policy that the stream has unless that is a refusal.
///
/// # Errors
/// When there is no outcome; see [`RetentionError`].
pub async fn set_retention(
    reader: &Arc<Reader>,
    stream: &StreamName,
    request: &RetentionRequest,
    incarnation: Option<IncarnationToken>,
    deadline: Instant,
) -> Result<(Outcome, Retention), RetentionError> {
    loop {
        let (view, row, now_ms) = reader.row(stream, false, deadline).await?;
        let retention = row.retention.changed(request.change);
        let sample = SampleMarks {
            row: WireRow(row.clone()),
            retention,
            now_ms,
        };
        let marks = view.until(deadline).query(sample).await.map_err(ReadError::from)?;
        let set = SetRetention {
            incarnation: row.incarnation,
            previous: row.retention,
            retention,
            marks,
            if_match: request.if_match.clone(),
        };
        let mut command = Command::new(stream.clone(), Op::SetRetention(Box::new(set)), Bytes::new());
        command.options.incarnation = incarnation;
        match reader.writer.write(command, deadline).await? {
            Outcome::Refused(Refusal::StaleRetention) if Instant::now() < deadline => {}
            outcome => return Ok((outcome, retention)),
        }
    }
}

/// Reads only the index, with a number of seeks that is logarithmic in the size of the stream.
#[derive(Clone, Serialize, Deserialize)]
struct SampleMarks {
    row: WireRow,
    retention: Retention,
    now_ms: u64,
}

impl Query for SampleMarks {
    const NAME: &'static str = "sample-marks";
    type Output = Vec<Mark>;

    fn run(&self, replica: &GroupView) -> Result<Vec<Mark>, ReadFailure> {
        let row = &self.row.0;
        let append_at = |offset: Offset| {
            let Some(end) = replica.append_end(row.incarnation, offset)? else {
                return Ok(None);
            };
            match replica.time_at(row.incarnation, offset) {
                Ok(time_ms) => Ok(Some((end, time_ms))),
                Err(replication::ReadError::Gone) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let times_since_ms = replica.history().map(|history| history.times_since_ms);
        Ok(sample_marks(
            row,
            self.retention,
            self.now_ms,
            times_since_ms,
            append_at,
        )?)
    }
}
