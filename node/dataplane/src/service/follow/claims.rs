//! What a follower takes from the budgets of its node.

use super::{FollowError, Follower};

/// An upper estimate of the memory of a followed stream: its row, its watch, the state of its start, and its item.
const STREAM_BYTES: usize = 2048;

/// The memory for the name and the token of a stream, as a multiple of its position in a request.
const POSITION_FACTOR: usize = 3;

/// Less memory than this is not charged.
const FREE_BYTES: usize = 16 * 1024;

impl Follower {
    /// The waiters of the streams and of the prefix.
    fn waiter_count(&self) -> usize {
        self.streams.len() + self.deferred.len() + usize::from(self.discovery.is_some())
    }

    /// Claims the slots for `more` waiters.
    pub(super) async fn claim_slots(&mut self, more: usize) -> Result<(), FollowError> {
        let slots = self.waiter_count() + more;
        self.claims
            .slots
            .resize(slots)
            .await
            .map_err(|_| FollowError::TooManyWaiters)
    }

    /// The memory for what `http.follow_streams` does not limit, with `listed` further streams.
    fn memory(&self, listed: usize, listed_bytes: usize) -> usize {
        let closed = self.discovery.as_ref().and_then(|discovery| discovery.closed.as_ref());
        let positions = closed.map_or(0, |closed| closed.request_bytes + listed_bytes);
        let streams = (self.streams.len() + listed).saturating_sub(self.limit());
        (streams * STREAM_BYTES + positions * POSITION_FACTOR + self.read_bytes).saturating_sub(FREE_BYTES)
    }

    /// Whether it must wait before it may hold so many listed streams.
    pub(super) fn lacks_turn(&self, listed: usize) -> bool {
        listed > self.limit() && self.claims.turn.amount() == 0
    }

    pub(super) async fn await_turn(&mut self) -> Result<(), FollowError> {
        let deadline = self.deadline();
        let turn = self.claims.turn.wait_for(1, deadline).await;
        turn.map_err(|_| FollowError::NoMemory)
    }

    /// Claims the memory for `listed` further streams, whose positions have `listed_bytes`.
    pub(super) async fn claim_memory(&mut self, listed: usize, listed_bytes: usize) -> Result<(), FollowError> {
        if self.lacks_turn(listed) {
            self.await_turn().await?;
        }
        let bytes = self.memory(listed, listed_bytes).max(self.claims.memory.amount());
        self.claims
            .memory
            .resize(bytes)
            .await
            .map_err(|_| FollowError::NoMemory)
    }

    /// Claims the memory of a read that continues in the background. Returns whether it is available.
    pub async fn claim_read(&mut self, bytes: usize) -> bool {
        self.read_bytes += bytes;
        let is_claimed = self.claim_memory(0, 0).await.is_ok();
        if !is_claimed {
            self.end_read(bytes);
        }
        is_claimed
    }

    /// Lets [`Follower::release_unused`] release the memory of such a read.
    pub fn end_read(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.read_bytes, "the memory of a read is released twice");
        self.read_bytes -= bytes;
    }

    /// Releases the claims of listings and of removed streams.
    pub fn release_unused(&mut self) {
        self.claims.turn.shrink_to(0);
        self.claims.slots.shrink_to(self.waiter_count());
        self.claims.memory.shrink_to(self.memory(0, 0));
    }
}
