//! Deduplication of creates and closes, which a node repeats when the outcome of an attempt is unknown.
//!
//! All attempts carry the same [`RequestId`], and may be applied in any order, even after the client has its response.
//! At most one takes effect:
//!
//! - While the stream exists, its row names the requests that created and closed it. Another attempt of these gets the
//!   original outcome.
//! - Once a stream of that name has been deleted, all attempts that began earlier are rejected.
//!
//! A group stores the log index of the last deletion per *slot*, a hash of the name, so this state is bounded. A
//! collision only rejects an attempt needlessly. The row of a slot is created by the first attempt that reads it, and
//! deletions update only existing rows: earlier deletions cannot lie between two attempts, and replicas of earlier log
//! formats write the same rows.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::name::{StreamName, group_of};
use super::outcome::Refusal;

/// Part of the stored format. A prime, so that the slot of a name is independent of its group.
const DELETION_SLOTS: u32 = 4093;

/// Identifies the attempts of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// A random number.
    pub nonce: NonZeroU64,
    /// No attempt that took effect has a lower log index.
    pub first_index: u64,
}

impl RequestId {
    /// Checks an attempt against the log index of the last deletion in its slot, which is 0 if there was none.
    ///
    /// # Errors
    /// If that deletion may have followed another attempt.
    pub fn check(self, deleted_at: u64) -> Result<(), Refusal> {
        if deleted_at > self.first_index {
            return Err(Refusal::DeletedMeanwhile { deleted_at });
        }
        Ok(())
    }
}

/// The slot that records the deletions of a stream, or of a [bucket](StreamName::of_bucket).
#[must_use]
pub fn deletion_slot(name: &StreamName) -> u64 {
    group_of(name, DELETION_SLOTS).0.into()
}
