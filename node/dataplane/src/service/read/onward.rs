//! Live reads: going on from where a reading ended.
//!
//! Only the start of a live read needs a majority. After that any replica will do: every byte in it is committed, and a
//! [`Watch`] never goes back behind what the reader has seen.

use std::sync::Arc;

use bytes::Bytes;
use node_model::stream::{Offset, ReadPosition, StreamRow, plan};

use super::Reading;
use crate::service::{
    error::ReadError,
    mirror::{Known, Watch},
};

impl Reading {
    /// Where the reader stands: one past the last byte handed out.
    pub fn at(&self) -> Offset {
        self.at
    }

    /// Plans at most `want_bytes` from where the reader stands, as of what this node knows by now. `watch` is on the
    /// stream that is being read. If there is nothing new the plan is empty.
    ///
    /// # Errors
    /// When the stream was deleted, or has forgotten those bytes.
    pub fn go_on(&mut self, watch: &Watch, want_bytes: u64) -> Result<(), ReadError> {
        let row = self.newest_row(watch)?;
        debug_assert!(
            !row.position().is_behind(self.row.position()),
            "a live read sees its stream go back from {:?} to {:?}",
            self.row.position(),
            row.position()
        );
        // A local read may begin ahead of this node.
        if self.at <= row.tail {
            let planned = plan(&row, ReadPosition::At(self.at), want_bytes);
            self.plan = planned.map_err(|refusal| ReadError::of_offset(refusal, self.token()))?;
            self.row = row;
            self.is_page = false;
        }
        Ok(())
    }

    /// The row of the incarnation that is read. The reader's own, if this node has no newer one.
    fn newest_row(&self, watch: &Watch) -> Result<Arc<StreamRow>, ReadError> {
        let Some(observed_row) = watch.look(Known::row(&self.row))? else {
            return Ok(self.row.clone());
        };
        let Some(row) = observed_row.row.filter(|row| row.incarnation == self.plan.incarnation) else {
            return Err(ReadError::NotFound);
        };
        if row.is_tombstone {
            return Err(ReadError::Gone);
        }
        if row.is_expired(observed_row.now_ms) {
            return Err(ReadError::of_expired(&row));
        }
        Ok(row)
    }

    /// Leaves all but the first bytes of the plan for later.
    pub fn limit(&mut self, want_bytes: u64) {
        let end = Offset(self.at.0.saturating_add(want_bytes));
        if end < self.plan.end {
            self.plan.end = end;
            self.plan.at_tail = false;
            self.plan.closed = false;
        }
    }

    /// The bytes from where the reader stands up to `to`, if all of them are in memory.
    pub fn recent(&self, to: Offset) -> Option<Vec<Bytes>> {
        self.chain.recent(self.at, to)
    }

    /// The reader was given the bytes up to there in another way; or not the last of those it was handed.
    pub fn stand_at(&mut self, at: Offset) {
        self.fetched.clear();
        drop(self.hold.take());
        self.at = at;
        self.plan.start = at;
        self.plan.end = at;
        self.is_page = false;
    }
}
