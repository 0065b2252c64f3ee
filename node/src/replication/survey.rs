//! Survey of a stopped node: where its logs end. Reads the journal, and changes nothing.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt;
use storage::disk::Disk;
use storage::journal::{self, Corruption, CorruptionKind, Journal, RecordKind, Scanned};

use crate::ids::GroupId;
use crate::replication::{
    error::StartError,
    group::status::{EntryId, entry_id},
    log::{
        codec::{decode_command, next_index},
        recovery::Recovery,
    },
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

/// What a journal holds.
pub(crate) struct LogSurvey {
    /// The ends of the logs, by group. Groups without an entry are left out.
    pub(crate) ends: BTreeMap<GroupId, LogEnd>,
    /// Corrupt records that the node cannot correct by itself. Without the index it is unknown whether they are needed.
    pub(crate) corrupt_records: u64,
}

/// Surveys the journal of the data directory with this id.
///
/// # Errors
/// If the journal cannot be read.
pub(crate) async fn survey_logs(disk: Arc<dyn Disk>, identity: [u8; 16]) -> Result<LogSurvey, StartError> {
    let options = journal::Options {
        identity,
        ..journal::Options::default()
    };
    let reading = rt::offload(async move {
        let mut recovery = Recovery::default();
        let mut written_ms = BTreeMap::new();
        let mut visit = |scanned: Scanned| {
            recovery.visit_scanned(&scanned);
            if let Scanned::Record(record) = scanned
                && record.kind == RecordKind::Entry
                && let Some(command) = decode_command(&record.payload).filter(|command| command.now_ms > 0)
            {
                written_ms.insert(GroupId(record.group), command.now_ms);
            }
        };
        let replayed = Journal::replay_for_repair(&disk, "journal", &options, &mut visit).await;
        replayed.map(|()| (recovery, written_ms))
    });
    let (mut recovery, written_ms) = reading.await.map_err(io::Error::other)??;
    recovery.purge_uncertain_committed()?;
    let is_loss = |found: &&Corruption| matches!(found.kind, CorruptionKind::Payload(_) | CorruptionKind::Gap);
    let corrupt_records = recovery.corruptions().iter().filter(is_loss).count() as u64;
    let ends = recovery.finish()?.into_iter().filter_map(|(group, log)| {
        let end = LogEnd {
            last: entry_id(log.last()?),
            unconfirmed: log.end().saturating_sub(next_index(log.committed.max(log.purged))),
            written_ms: written_ms.get(&group).copied(),
        };
        Some((group, end))
    });
    Ok(LogSurvey {
        ends: ends.collect(),
        corrupt_records,
    })
}
