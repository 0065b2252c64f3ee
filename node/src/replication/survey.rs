//! Survey of a stopped node: where its logs end. Reads the journal, and changes nothing.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt;
use storage::disk::Disk;
use storage::journal::{self, Journal, RecordKind, RecoveredRecord};

use crate::replication::{
    EntryId, StartError,
    log::{
        codec::{decode_command, next_index},
        recovery::Recovery,
    },
    status::entry_id,
};

/// The end of a group's log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogEnd {
    /// Its last entry.
    pub(crate) last: EntryId,
    /// How many entries at the end are not recorded as committed.
    pub(crate) unconfirmed: u64,
    /// The time of the last command in the journal, in Unix milliseconds.
    pub(crate) written_ms: Option<u64>,
}

/// The ends of the logs in the journal of the data directory with this id, by group. Groups without an entry are left out.
///
/// # Errors
/// If the journal cannot be read.
pub(crate) async fn survey_logs(disk: Arc<dyn Disk>, identity: [u8; 16]) -> Result<BTreeMap<u32, LogEnd>, StartError> {
    let options = journal::Options {
        identity,
        ..journal::Options::default()
    };
    let reading = rt::offload(async move {
        let mut recovery = Recovery::default();
        let mut written_ms = BTreeMap::new();
        let mut visit = |record: RecoveredRecord| {
            recovery.visit(&record);
            if record.kind == RecordKind::Entry
                && let Some(command) = decode_command(&record.payload).filter(|command| command.now_ms > 0)
            {
                written_ms.insert(record.group, command.now_ms);
            }
        };
        let replayed = Journal::replay(&disk, "journal", &options, &mut visit).await;
        replayed.map(|()| (recovery, written_ms))
    });
    let (recovery, written_ms) = reading.await.map_err(io::Error::other)??;
    let ends = recovery.finish()?.into_iter().filter_map(|(group, log)| {
        let end = LogEnd {
            last: entry_id(log.last()?),
            unconfirmed: log.end().saturating_sub(next_index(log.committed.max(log.purged))),
            written_ms: written_ms.get(&group).copied(),
        };
        Some((group, end))
    });
    Ok(ends.collect())
}
