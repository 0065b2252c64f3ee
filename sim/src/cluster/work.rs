//! The work that a simulation has done, by which the cost of a request is measured.

use super::Cluster;

/// Totals of all hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Writes to sockets. The parts of a partial write count as one.
    pub messages: u64,
    /// Their bytes.
    pub network_bytes: u64,
    /// Syncs of files.
    pub syncs: u64,
    /// Bytes written to files.
    pub written_bytes: u64,
    /// Bytes read from files and from the object store.
    pub read_bytes: u64,
    /// Lookups and scans of indexes, plus the scanned rows.
    pub index_reads: u64,
    /// Polls of tasks, and other steps of the engine.
    pub steps: u64,
}

impl Cluster {
    /// The work so far; `None` if the engine does not count messages.
    #[must_use]
    pub fn work(&self) -> Option<Work> {
        let (messages, network_bytes) = self.links().traffic()?;
        let disks = || self.0.machines.iter().map(|machine| &machine.disk);
        Some(Work {
            messages,
            network_bytes,
            syncs: disks().map(|disk| disk.syncs()).sum(),
            written_bytes: disks().map(|disk| disk.bytes_written()).sum(),
            read_bytes: self.bytes_read(),
            index_reads: self.0.machines.iter().map(|machine| machine.index.reads()).sum(),
            steps: self.engine().steps(),
        })
    }
}
