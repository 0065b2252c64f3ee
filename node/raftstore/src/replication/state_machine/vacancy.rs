//! Vacancy: whether a replica was released. It then has the applied position of its group, but none of the rows.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use storage::index::{Batch, Index};

use crate::ids::GroupId;
use crate::keys::{Key, number};

/// The value of a replica that is not vacant.
const OCCUPIED: u64 = u64::MAX;

/// The row [`Key::Vacant`]. Written under the group's lock, and read without it.
pub(crate) struct Vacancy(AtomicU64);

impl Vacancy {
    pub(super) fn load(index: &dyn Index, group: GroupId) -> io::Result<Self> {
        let row = index.get(&Key::Vacant { group }.encode())?;
        let segment = row.map_or(Ok(OCCUPIED), |row| number::decode(&row))?;
        Ok(Self(AtomicU64::new(segment)))
    }

    /// For a vacant replica, the last segment of the journal that may hold its former bytes.
    pub(crate) fn last_segment(&self) -> Option<u64> {
        Some(self.0.load(Ordering::SeqCst)).filter(|segment| *segment != OCCUPIED)
    }

    /// Sets [`Vacancy::last_segment`], in the batch that installs a Raft snapshot.
    pub(crate) fn set(&self, batch: &mut Batch, group: GroupId, last_segment: Option<u64>) {
        let key = Key::Vacant { group }.encode();
        let before = self.0.swap(last_segment.unwrap_or(OCCUPIED), Ordering::SeqCst);
        match last_segment {
            Some(segment) => batch.put(key, number::encode(segment)),
            None if before != OCCUPIED => batch.delete(key),
            None => {}
        }
    }
}
