//! Whether a replica was released. It then has the applied position of its group, but none of the rows.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use node_model::ids::GroupId;
use storage::index::{Batch, Index};

use crate::keys::{Key, number};

/// The value of a replica that is not released.
const NOT_RELEASED: u64 = u64::MAX;

/// The row [`Key::Released`]. Written under the group's lock, and read without it.
pub(crate) struct ReleaseMark(AtomicU64);

impl ReleaseMark {
    pub(super) fn load(index: &dyn Index, group: GroupId) -> io::Result<Self> {
        let row = index.get(&Key::Released { group }.encode())?;
        let segment = row.map_or(Ok(NOT_RELEASED), |row| number::decode(&row))?;
        Ok(Self(AtomicU64::new(segment)))
    }

    /// For a released replica, the last segment of the journal that may hold its former bytes.
    pub(crate) fn last_segment(&self) -> Option<u64> {
        Some(self.0.load(Ordering::SeqCst)).filter(|segment| *segment != NOT_RELEASED)
    }

    /// Sets [`ReleaseMark::last_segment`], in the batch that installs a Raft snapshot.
    pub(super) fn set(&self, batch: &mut Batch, group: GroupId, last_segment: Option<u64>) {
        let key = Key::Released { group }.encode();
        let before = self.0.swap(last_segment.unwrap_or(NOT_RELEASED), Ordering::SeqCst);
        match last_segment {
            Some(segment) => batch.put(key, number::encode(segment)),
            None if before != NOT_RELEASED => batch.delete(key),
            None => {}
        }
    }
}
