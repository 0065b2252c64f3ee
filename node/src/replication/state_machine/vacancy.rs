//! Vacancy: whether a replica was released. It then has the applied position of its group, but none of the rows.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use storage::index::{Batch, Index};

use super::StateMachine;
use crate::ids::GroupId;
use crate::keys::{Key, number};

/// The value of a replica that is not vacant.
const OCCUPIED: u64 = u64::MAX;

/// The row [`Key::Vacant`]. Written under the group's lock, and read without it.
pub(super) struct Vacancy(AtomicU64);

impl Vacancy {
    pub(super) fn load(index: &dyn Index, group: GroupId) -> io::Result<Self> {
        let row = index.get(&Key::Vacant { group }.encode())?;
        let segment = row.map_or(Ok(OCCUPIED), |row| number::decode(&row))?;
        Ok(Self(AtomicU64::new(segment)))
    }
}

impl StateMachine {
    /// Whether the replica was released, and has not received a Raft snapshot since.
    pub(crate) fn is_vacant(&self) -> bool {
        self.released_in_segment().is_some()
    }

    /// For a vacant replica, the last segment of the journal that may hold its former bytes.
    pub(crate) fn released_in_segment(&self) -> Option<u64> {
        Some(self.vacancy.0.load(Ordering::SeqCst)).filter(|segment| *segment != OCCUPIED)
    }

    /// Records, in the batch that installs a Raft snapshot, whether that leaves the replica vacant.
    pub(crate) fn set_vacant(&self, batch: &mut Batch, is_vacant: bool) {
        let key = Key::Vacant { group: self.group }.encode();
        if is_vacant {
            let segment = self.journal.segments().last().map_or(0, |segment| segment.id);
            batch.put(key, number::encode(segment));
            self.vacancy.0.store(segment, Ordering::SeqCst);
        } else if self.vacancy.0.swap(OCCUPIED, Ordering::SeqCst) != OCCUPIED {
            batch.delete(key);
        }
    }
}
