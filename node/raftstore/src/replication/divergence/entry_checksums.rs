//! Checksums of the last commands in a log. They tell two entries with the same index and term apart.
//!
//! There are such entries if a leader lost a part of its disk, and was elected again in a term in which it had led before. Unlike digests,
//! which depend on the results, too, these checksums are the same in all versions.

use serde::{Deserialize, Serialize};

use crate::replication::{
    adapter::types::{Entry, Payload},
    log::{
        GroupLog,
        reader::{BATCH_BYTES, LogReader},
    },
};

/// How many entries are compared.
const ENTRIES: u64 = 16;

/// The id of an entry, and the checksum of its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryChecksum {
    pub(crate) index: u64,
    term: u64,
    crc32c: u32,
}

impl EntryChecksum {
    /// `None` for entries without a command: those of two leaders may be equal.
    fn of(entry: &Entry) -> Option<Self> {
        let Payload::Normal(envelope) = &entry.payload else {
            return None;
        };
        Some(Self {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term,
            crc32c: crc32c::crc32c_append(crc32c::crc32c(&envelope.meta), &envelope.body),
        })
    }
}

/// The checksums of the last entries before this one, as far as the log has them.
pub(crate) async fn last_before(log: &GroupLog, end: u64) -> Vec<EntryChecksum> {
    read(log, end.saturating_sub(ENTRIES), end).await
}

/// The first of these entries in whose place the log has another command of the same term.
pub(crate) async fn first_other(log: &GroupLog, theirs: &[EntryChecksum]) -> Option<u64> {
    let (first, last) = (theirs.first()?, theirs.last()?);
    let upto = last.index.min(first.index.saturating_add(ENTRIES));
    let ours = read(log, first.index, upto.saturating_add(1)).await;
    let is_other = |theirs: &&EntryChecksum| {
        let same_id = |ours: &&EntryChecksum| (ours.index, ours.term) == (theirs.index, theirs.term);
        ours.iter().find(same_id).is_some_and(|ours| ours != *theirs)
    };
    theirs.iter().find(is_other).map(|theirs| theirs.index)
}

async fn read(log: &GroupLog, from: u64, to: u64) -> Vec<EntryChecksum> {
    // Entries that cannot be read are not compared. Others that need them report the error.
    let entries = LogReader::new(log.clone()).read(from, to, BATCH_BYTES.get()).await;
    entries
        .unwrap_or_default()
        .iter()
        .filter_map(EntryChecksum::of)
        .collect()
}
