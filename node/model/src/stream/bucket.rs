//! Buckets: creation, and deletion only when empty, although their streams are in many groups.
//!
//! Group 0 holds the registry: a row for each bucket. A deletion takes three steps, each an entry in a log:
//!
//! 1. **begin** (group 0): the bucket is being deleted. The log index of this entry, `begun`, identifies the deletion.
//! 2. **seal** (every group): refused if the group holds a stream of the bucket. Otherwise the group accepts from now
//!    on only creates whose sender had applied the registry up to `begun` or later
//!    ([`Create::registry_index`](super::Create::registry_index)).
//! 3. **finish** (group 0) if all groups are sealed: the row is deleted. Or **abort**, if one held a stream: the bucket
//!    stays.
//!
//! Why a deleted bucket holds no stream: a create carries the registry index at which its sender saw the bucket live.
//! If that is before `begun`, every sealed group refuses it, however late it arrives; a group that is not yet sealed
//! accepts it, and is then not empty when its seal comes. If it is after `begun`, the sender saw that the deletion was
//! aborted, or a new bucket of that name. One number per group is enough for all buckets: a create that is refused
//! because of another bucket's deletion looks at the registry again, which each node has in memory, and is retried.
//!
//! All steps are idempotent: any node can finish a deletion that another one began.
//!
//! Each stream copies the retention of its bucket when it is created
//! ([`Create::retention_default`](super::Create::retention_default)), so that its group never asks the registry. A
//! create that read the policy of an earlier bucket of the same name is refused by the seal. So is one that read the
//! policy before a change: the change is acknowledged only after [`BucketOp::Fence`] has raised the seal of every group.

use serde::{Deserialize, Serialize};

use super::retention::{Retention, RetentionChange};
use super::versioned::stored;

/// A bucket. A row of group 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRow {
    /// When it was created, in Unix milliseconds of group 0's time.
    pub created_ms: u64,
    /// The deletion in progress, by the log index of its first entry. `None`: streams may be created.
    pub deleting: Option<u64>,
    /// The default retention of its streams.
    pub retention: Retention,
}

stored!(BucketRow, 1, "bucket row");

/// A step for a whole bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketOp {
    /// Group 0: create it.
    Create {
        /// The default retention of its streams.
        retention: Retention,
    },
    /// Group 0: no streams may be created in it from now on.
    BeginDelete,
    /// Any group: refuse creates that saw the registry before `begun`, if the group holds no stream of the bucket.
    Seal {
        /// The deletion.
        begun: u64,
    },
    /// Group 0: every group is sealed; delete the row.
    FinishDelete {
        /// The deletion.
        begun: u64,
    },
    /// Group 0: a group holds a stream; streams may be created again.
    AbortDelete {
        /// The deletion.
        begun: u64,
    },
    /// Group 0: change the default retention of its streams.
    SetRetention {
        /// The limits to set or remove.
        change: RetentionChange,
    },
    /// Any group: refuse creates that saw the registry before `at`.
    Fence {
        /// Log index of a [`BucketOp::SetRetention`].
        at: u64,
    },
}

/// The outcome of a [`BucketOp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketOutcome {
    /// The bucket was created.
    Created {
        /// Log index as of which it is certainly live: see [`Create::registry_index`](super::Create::registry_index).
        registry_index: u64,
    },
    /// The bucket exists.
    Exists {
        /// Log index as of which it is certainly live.
        registry_index: u64,
        /// The default retention of its streams.
        retention: Retention,
    },
    /// There is no such bucket.
    NotFound,
    /// Another request is deleting it.
    Busy,
    /// The deletion has begun. The caller has to finish it.
    Begun {
        /// The deletion.
        begun: u64,
    },
    /// The group is sealed.
    Sealed,
    /// The group, or another one, holds streams of the bucket.
    NotEmpty {
        /// How many. Tombstones and expired streams that are not yet deleted count.
        streams: u64,
    },
    /// The bucket is deleted.
    Deleted,
    /// The deletion is aborted, and the bucket stays.
    Aborted,
    /// This deletion has ended before, in either way.
    AlreadyEnded,
    /// There are as many buckets as there may be.
    TooMany,
}

/// Why a stream could not be created in its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketRefusal {
    /// The sender's view of the registry was too old: it has to look again once it has applied this entry, and retry.
    Sealed {
        /// Log index of group 0.
        at: u64,
    },
    /// There is no such bucket (404).
    NotFound,
    /// The bucket is being deleted, and that took longer than the request may wait (503).
    Busy,
    /// There are as many buckets as there may be (409).
    TooMany,
}
