//! Log reader: recent entries from memory, older ones from the journal, verified and repaired.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use net::rt::{self, Instant, Quantum};
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogReader;
use smallvec::SmallVec;
use storage::journal::{JournalError, RecordLocation};

use crate::replication::{
    adapter::types::{Entry, LogId, Types, Vote, log_id},
    log::{GroupLog, codec::decode_entry},
    suspects::Suspect,
};

/// Bytes of entries in one AppendEntries, or applied at once. A larger entry goes alone.
pub(crate) const BATCH_BYTES: Quantum = Quantum::new(4 << 10..=1 << 20);

/// Entries applied at once.
pub(crate) const BATCH_ENTRIES: Quantum = Quantum::new(2..=512);

/// How long the repair of an entry that is to be applied is retried. Then the node exits: its group cannot continue.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Reads the log of one group.
#[derive(Clone)]
pub(crate) struct LogReader {
    log: GroupLog,
}

impl LogReader {
    pub(crate) fn new(log: GroupLog) -> Self {
        Self { log }
    }

    /// The entries of `from..to` that exist, as many as fit into `max_bytes`, but at least one. Corrupt ones are repaired first.
    pub(crate) async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        self.read_within(Duration::ZERO, from, to, max_bytes).await
    }

    /// The same, but a repair that fails is retried for this long.
    async fn read_within(&self, timeout: Duration, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let mut last_corrupt = None;
        let mut deadline = None;
        loop {
            let (stored, cached) = self.find(from, to, max_bytes);
            if stored.is_empty() {
                return Ok(cached);
            }
            let journal = self.log.shared.journal.clone();
            // Decoding thousands of entries takes too long for a thread that serves requests.
            let reading = rt::offload(async move {
                let locations: Vec<RecordLocation> = stored.iter().map(|(_, location)| *location).collect();
                let payloads = journal.read_records(&locations).await;
                (payloads.map(|payloads| decode(&payloads, &stored)), stored)
            });
            let (read, stored) = reading.await.map_err(io::Error::other)?;
            let error = match read {
                Ok(decoded) => {
                    let mut entries = decoded?;
                    entries.extend(cached);
                    return Ok(entries);
                }
                Err(error) => error,
            };
            let Some((id, location)) = corrupt_entry(&error, &stored) else {
                return Err(io::Error::other(error));
            };
            // An entry that is corrupt again after its repair counts as a failure.
            let is_new = last_corrupt.replace(id) != Some(id);
            deadline = deadline.filter(|_| !is_new);
            let suspect = Suspect::entry(self.log.shared.group, id, location);
            if self.log.suspects.repair(suspect).await && is_new {
                continue;
            }
            let now = Instant::now();
            if now >= *deadline.get_or_insert(now + timeout) {
                return Err(io::Error::other(error));
            }
            rt::sleep(RETRY_PAUSE).await;
        }
    }

    /// One batch of at most `count` committed entries, for the state machine.
    pub(crate) async fn read_to_apply(&self, from: u64, count: u64) -> io::Result<Vec<Entry>> {
        let to = from.saturating_add(count.min(BATCH_ENTRIES.get_u64()));
        self.read_within(APPLY_TIMEOUT, from, to, BATCH_BYTES.get()).await
    }

    /// Where the older entries are in the journal, and the newer ones, which are in memory.
    fn find(&self, from: u64, to: u64, max_bytes: usize) -> (Vec<(LogId, RecordLocation)>, Vec<Entry>) {
        let state = self.log.state();
        let from = from.max(state.first);
        let (mut stored, mut cached, mut bytes) = (Vec::new(), Vec::new(), 0);
        for index in from..to {
            let Some(slot) = state.slot(index) else { break };
            bytes += slot.location.payload_len as usize;
            if bytes > max_bytes && index > from {
                break;
            }
            match state.cached(index) {
                Some(entry) => cached.push(entry.clone()),
                None => stored.push((log_id(slot.term, index), slot.location)),
            }
        }
        (stored, cached)
    }
}

/// The entry in which a read found corruption, if that was its error.
fn corrupt_entry(error: &JournalError, stored: &[(LogId, RecordLocation)]) -> Option<(LogId, RecordLocation)> {
    let &JournalError::Damaged { segment, offset, .. } = error else {
        return None;
    };
    let is_affected = |(_, location): &(LogId, RecordLocation)| {
        location.position.segment == segment && location.extent().end > offset
    };
    stored.iter().copied().find(is_affected)
}

/// Decodes entries from the journal, and checks their ids.
fn decode(payloads: &[Bytes], stored: &[(LogId, RecordLocation)]) -> io::Result<Vec<Entry>> {
    let entries = payloads.iter().zip(stored).map(|(payload, (id, location))| {
        let entry = decode_entry(payload)?;
        if entry.log_id != *id {
            let found = entry.log_id;
            return Err(io::Error::other(format!(
                "expected entry {id} at {location:?} of the journal, found {found}"
            )));
        }
        Ok(entry)
    });
    entries.collect()
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read_within(APPLY_TIMEOUT, from, to, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.state().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // Called for a follower. Entries may have been purged meanwhile, because this node no longer leads or got a snapshot: that is no
        // error. But entries that don't begin at `start` would be sent as if they did. After an empty answer, openraft tries again.
        let entries = self.read(start, end, BATCH_BYTES.get()).await;
        let purged = self.log.state().first > start;
        match entries {
            Ok(entries) if entries.first().is_some_and(|first| first.log_id.index == start) => Ok(entries),
            Ok(_) => Ok(Vec::new()),
            Err(_) if purged => Ok(Vec::new()),
            // An error would stop openraft, and so the node.
            Err(error) => {
                tracing::debug!(group = self.log.shared.group.0, start, %error, "cannot read entries for a follower");
                self.log.report_unreadable_entry(start);
                Ok(Vec::new())
            }
        }
    }

    /// Yields blank placeholders, whose payloads `applier` reads in bounded batches. openraft calls this only to apply
    /// entries, and collects the whole range first, with no limit on its bytes.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl futures_util::Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let state = self.log.state();
        // Entries outside the log are no error: the state machine rejects a gap.
        let ids = (from.max(state.first)..to).map_while(|index| Some(log_id(state.slot(index)?.term, index)));
        let ids: SmallVec<LogId, 16> = ids.collect();
        stream::iter(ids.into_iter().map(|id| Ok(Entry::new_blank(id))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::{
        log::{
            codec::encode_entry,
            state::{CachedEntry, GroupLogState},
        },
        state_machine::apply::tests::with_log_async,
        tests::{LossyIndex, assert_fails, create},
    };

    #[test]
    fn an_entry_outside_the_journal_is_an_error() {
        let commands = [create("a", b""), create("b", b"")];
        with_log_async(LossyIndex::new(), &commands, async |machine, entries| {
            let mut state = GroupLogState::default();
            for entry in entries.iter().cloned() {
                let mut slot = machine.log.state().slot(entry.log_id.index).unwrap();
                slot.location.position.segment += 1;
                state.push(slot, CachedEntry { entry, len: 1 }, 0);
            }
            let shared = &machine.log.shared;
            let mut reader = LogReader::new(GroupLog::new(shared.group, shared.journal.clone(), 0, state));
            assert_fails(reader.try_get_log_entries(0..1).await, "has no record");
        });
    }

    #[test]
    fn a_record_with_another_entry_is_rejected() {
        let payloads = [encode_entry(&Entry::new_blank(log_id(1, 7))).concat().into()];
        for id in [log_id(2, 7), log_id(1, 8)] {
            assert_fails(
                decode(&payloads, &[(id, RecordLocation::NOWHERE)]),
                &format!("expected entry {id}"),
            );
        }
    }
}
