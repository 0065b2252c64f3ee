//! What live reads need of a group: a row with the log position at which it holds, and the tail cache.

use std::{io, sync::Arc};

use bytes::Bytes;
use node_model::stream::{Offset, StreamName, StreamPosition, StreamRow};

use super::view::GroupView;

/// A stream as of one position in the log of its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRow {
    pub row: Option<Arc<StreamRow>>,
    /// One past the index of the last entry that was applied.
    pub applied_next: u64,
    /// The group's time as of that entry, in Unix milliseconds.
    pub now_ms: u64,
}

impl ObservedRow {
    /// The position of the stream. A tombstone has none.
    pub fn position(&self) -> Option<StreamPosition> {
        let row = self.row.as_deref().filter(|row| !row.is_tombstone);
        row.map(StreamRow::position)
    }

    /// The row, unless the stream is deleted or has expired.
    pub fn live_row(&self) -> Option<&Arc<StreamRow>> {
        let is_live = |row: &&Arc<StreamRow>| !row.is_tombstone && !row.is_expired(self.now_ms);
        self.row.as_ref().filter(is_live)
    }
}

impl GroupView {
    /// A stream as of the last entry applied here.
    ///
    /// # Errors
    /// If the index fails.
    pub fn observed_row(&self, name: &StreamName) -> io::Result<ObservedRow> {
        let mut state = self.machine.state_to_read(name)?;
        Ok(ObservedRow {
            row: self.machine.row(&mut state, name)?,
            applied_next: state.applied_next(),
            now_ms: state.position().last_now_ms,
        })
    }

    /// Adds committed bytes from another node to the tail cache, with their commit time if all of them have the same.
    pub fn cache_run(&self, incarnation: u64, from: Offset, bytes: Bytes, time_ms: Option<u64>) {
        let machine = &self.machine;
        machine
            .tail
            .put_timed(machine.group, incarnation, from.0, bytes, time_ms);
    }

    /// The commit times that the tail cache has of the bytes from `from` on, at most up to `to`: the end and the time of each run.
    pub fn recent_times(&self, incarnation: u64, from: Offset, to: Offset) -> impl Iterator<Item = (Offset, u64)> {
        let (machine, mut at) = (&self.machine, from);
        std::iter::from_fn(move || {
            if at >= to {
                return None;
            }
            let (end, time_ms) = machine.tail.time(machine.group, incarnation, at.0)?;
            at = Offset(end).min(to);
            Some((at, time_ms))
        })
    }
}
