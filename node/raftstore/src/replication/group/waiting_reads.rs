//! The reads that wait for the next round of [`read_index`](super::read_index).

use net::rt::Instant;
use tokio::sync::oneshot;

use crate::replication::error::ReadIndexError;

/// Reads that wait for the next round.
#[derive(Default)]
pub(super) struct ReadIndexBatcher {
    pub(super) waiting: Vec<oneshot::Sender<Result<u64, ReadIndexError>>>,
    /// Whether a task does rounds until no read waits.
    pub(super) is_running: bool,
    /// The last time that this node was confirmed as the leader: in which term, and when the reads had asked.
    pub(super) confirmed: Option<(u64, Instant)>,
}
