//! The transitions of buckets. [`bucket`](super::bucket) describes the steps, and why they are safe.

use super::{
    apply::LogPosition,
    bucket::{BucketOp, BucketOutcome, BucketRow},
    command::Command,
    limits::{BUCKETS_MAX, NAME_BYTES_MAX},
    outcome::{Field, Outcome, Refusal},
};

/// The rows that a [`BucketOp`] concerns, as they are in its group.
#[derive(Debug, Clone, Copy, Default)]
pub struct BucketStateRead<'a> {
    /// Group 0: the bucket's row.
    pub row: Option<&'a BucketRow>,
    /// Group 0: how many buckets there are.
    pub buckets: u64,
    /// How many stream rows of the bucket this group holds.
    pub streams: u64,
    /// The seal of this group.
    pub sealed: u64,
}

/// What a [`BucketOp`] does. All of it is written in one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketTransition {
    /// The answer.
    pub outcome: Outcome,
    /// The change of the bucket's row.
    pub row: BucketChange,
    /// The new seal of the group.
    pub sealed: u64,
    /// The group's time after this, in Unix milliseconds.
    pub now_ms: u64,
}

/// The change of a bucket's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketChange {
    /// None.
    Keep,
    /// This is the new row.
    Put(BucketRow),
    /// The row is deleted.
    Delete,
}

/// Applies a [`BucketOp`]. Total, like [`apply`](super::apply()).
#[must_use]
pub fn apply_bucket(
    state: BucketStateRead<'_>,
    command: &Command,
    op: BucketOp,
    log_position: LogPosition,
) -> BucketTransition {
    use BucketChange::{Delete, Keep, Put};
    use BucketOutcome as O;

    let now_ms = command.now_ms.max(log_position.last_now_ms);
    let index = log_position.index;
    let deleting = state.row.and_then(|row| row.deleting);
    let with = |row: &BucketRow, deleting| {
        Put(BucketRow {
            deleting,
            ..row.clone()
        })
    };
    let mut sealed = state.sealed;
    let (outcome, row) = match (op, state.row) {
        (BucketOp::Create { .. }, _) if command.stream.bucket().len() > NAME_BYTES_MAX => {
            return BucketTransition {
                outcome: Outcome::Refused(Refusal::TooLong { field: Field::Name }),
                row: Keep,
                sealed,
                now_ms,
            };
        }
        (BucketOp::Create { .. }, None) if state.buckets >= BUCKETS_MAX => (O::TooMany, Keep),
        (BucketOp::Create { retention }, None) => {
            let row = BucketRow {
                created_ms: now_ms,
                deleting: None,
                retention,
            };
            (O::Created { registry_index: index }, Put(row))
        }
        (BucketOp::Create { .. } | BucketOp::BeginDelete, Some(_)) if deleting.is_some() => (O::Busy, Keep),
        (BucketOp::Create { .. }, Some(row)) => {
            let (registry_index, retention) = (index, row.retention);
            (
                O::Exists {
                    registry_index,
                    retention,
                },
                Keep,
            )
        }

        (BucketOp::BeginDelete | BucketOp::SetRetention { .. }, None) => (O::NotFound, Keep),
        (BucketOp::BeginDelete, Some(row)) => (O::Begun { begun: index }, with(row, Some(index))),

        (BucketOp::SetRetention { .. }, Some(_)) if deleting.is_some() => (O::Busy, Keep),
        (BucketOp::SetRetention { change }, Some(row)) => {
            let retention = row.retention.changed(change);
            let outcome = O::Exists {
                registry_index: index,
                retention,
            };
            (outcome, Put(BucketRow { retention, ..*row }))
        }

        (BucketOp::Seal { .. }, _) if state.streams > 0 => {
            let streams = state.streams;
            (O::NotEmpty { streams }, Keep)
        }
        (BucketOp::Seal { begun } | BucketOp::Fence { at: begun }, _) => {
            sealed = sealed.max(begun);
            (O::Sealed, Keep)
        }

        (BucketOp::FinishDelete { begun }, Some(_)) if deleting == Some(begun) => (O::Deleted, Delete),
        (BucketOp::AbortDelete { begun }, Some(row)) if deleting == Some(begun) => (O::Aborted, with(row, None)),
        (BucketOp::FinishDelete { .. } | BucketOp::AbortDelete { .. }, _) => (O::AlreadyEnded, Keep),
    };
    BucketTransition {
        outcome: Outcome::Bucket(outcome),
        row,
        sealed,
        now_ms,
    }
}
