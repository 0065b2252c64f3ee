//! The row [`Key::Copied`]. A joined or relocated chunk has no log entry, so only this row shows cheaply that the
//! journal must reach that far.

use std::io;

use node_model::ids::GroupId;
use storage::index::{Batch, Index};
use storage::journal::Position;

use super::StateMachine;
use crate::keys::{Key, number};

impl StateMachine {
    /// Adds the mark to a batch that points rows to synced copies. The caller holds the group's lock, so it only rises.
    pub(super) fn mark_copies(&self, batch: &mut Batch) {
        let Position { segment, offset } = self.journal.durable();
        let row = [segment, offset].map(u64::to_be_bytes).concat();
        batch.put(Key::Copied { group: self.group }.encode(), row);
    }
}

/// The position in a row [`Key::Copied`].
///
/// # Errors
/// If it is not two numbers.
pub fn copied_end(row: &[u8]) -> io::Result<Position> {
    let (segment, offset) = row.split_at(row.len().min(size_of::<u64>()));
    Ok(Position {
        segment: number::decode(segment)?,
        offset: number::decode(offset)?,
    })
}

/// No copy that the rows of a group refer to ends after this position.
pub(in crate::replication) fn load(index: &dyn Index, group: GroupId) -> io::Result<Option<Position>> {
    let row = index.get(&Key::Copied { group }.encode())?;
    row.map(|row| copied_end(&row)).transpose()
}
