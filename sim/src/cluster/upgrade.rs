//! Upgrades: nodes of an earlier version, and the index that they leave.

use node::keys::{Chunk, Key, LAYOUT_VERSION_MIN, Location};
use storage::index::Batch;

use super::Cluster;
use crate::engine::{Down, HostId};

/// The newest format of log entries that an earlier version reads. It refuses newer ones, stops, and says so.
pub(super) const OLD_LOG_FORMAT: u64 = 1;

impl Cluster {
    /// Takes a node down; it comes back as the present version. Its index gets the oldest supported layout, or stays as
    /// it is if it has cold data, which that layout can't represent.
    pub(crate) fn downgrade_index(&self, id: u32) {
        self.kill(id, Down::Crash);
        self.machine(id).state().runs_old_version = false;
        let index = &self.machine(id).index;
        let is_cold =
            |value: &[u8]| Chunk::decode(value).is_ok_and(|chunk| matches!(chunk.location, Location::Cold(_)));
        let rows = index.rows();
        if rows
            .iter()
            .any(|(key, value)| matches!(Key::decode(key), Ok(Key::Chunk { .. })) && is_cold(value))
        {
            let words = format_args!("the index of n{id} is not downgraded: layout 1 cannot reference objects");
            return self.0.control.tell(HostId::WORLD, 0x01d, words);
        }
        let mut batch = Batch::default();
        for (key, _) in rows {
            // Layout 1 has no such rows.
            if matches!(Key::decode(&key), Ok(Key::Hot { .. } | Key::Object { .. })) {
                batch.delete(key);
            }
        }
        batch.put(Key::Version.encode(), vec![LAYOUT_VERSION_MIN]);
        let mounted = index.mount();
        if let Err(error) = mounted.write(batch).and_then(|()| mounted.flush()) {
            // Its disk is full or fails: the batch is written as a whole, or not at all.
            let words = format_args!("the index of n{id} may not be downgraded: {error}");
            self.0.control.tell(HostId::WORLD, 0x01e, words);
        }
    }
}
