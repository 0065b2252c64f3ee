//! Upgrades: nodes of an earlier version, and the index that they leave.

use node::keys::{Chunk, Key, LAYOUT_VERSION_MIN, Location};
use node::stream::LOG_FORMAT;
use storage::index::Batch;

use super::{Cluster, Shape};
use crate::engine::Down;

/// The log format of the first version, whose index has the oldest supported layout.
const FIRST_LOG_FORMAT: u64 = 1;

impl Shape {
    /// The newest log format that the earlier version reads: `raft.log_format` if that is not the current one, and otherwise the
    /// first. A node rejects newer entries, and exits. An upgraded node reads all formats.
    #[must_use]
    pub fn earlier_log_format(&self) -> u64 {
        let configured = Some(self.config.raft.log_format).filter(|format| *format < LOG_FORMAT.into());
        configured.unwrap_or(FIRST_LOG_FORMAT)
    }
}

impl Cluster {
    /// Whether the node with this id has yet to be upgraded.
    #[must_use]
    pub fn runs_earlier_version(&self, id: u32) -> bool {
        self.machine(id).state().runs_old_version
    }

    /// The log format that all running nodes write; 0 if none runs.
    #[must_use]
    pub fn log_format(&self) -> u8 {
        let formats = self.running().map(|(_, node)| node.service().membership.log_format());
        formats.min().unwrap_or(0)
    }

    /// How many nodes were upgraded from a version whose index needs no migration.
    #[must_use]
    pub fn upgraded_in_place(&self) -> u64 {
        self.state().upgraded_in_place
    }
}

/// Takes a node down; it comes back as the present version. If it ran the first version, its index gets the oldest supported
/// layout, unless it has cold data, which that layout can't represent.
pub(crate) fn downgrade_index(cluster: &Cluster, id: u32) {
    cluster.kill(id, Down::Crash);
    let was_old = std::mem::take(&mut cluster.machine(id).state().runs_old_version);
    // The operator has upgraded it before a procedure, and its index may have rows of the present layout.
    if cluster.shape().begins_old && !was_old {
        return;
    }
    if cluster.shape().earlier_log_format() > FIRST_LOG_FORMAT {
        cluster.state().upgraded_in_place += 1;
        return;
    }
    let index = &cluster.machine(id).index;
    let is_cold = |value: &[u8]| Chunk::decode(value).is_ok_and(|chunk| matches!(chunk.location, Location::Cold(_)));
    let rows = index.rows();
    let is_chunk = |key: &[u8]| matches!(Key::decode(key), Ok(Key::Chunk { .. }));
    if rows.iter().any(|(key, value)| is_chunk(key) && is_cold(value)) {
        let words = format_args!("the index of n{id} is not downgraded: layout 1 cannot reference objects");
        return cluster.tell(0x01d, words);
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
        cluster.tell(0x01e, words);
    }
}
