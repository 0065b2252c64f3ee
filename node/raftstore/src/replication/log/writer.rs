//! The log as openraft writes it.

use std::io;
use std::sync::atomic::Ordering;

use net::rt;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use storage::journal::{JournalError, RecordKind, RecordLocation};

use super::GroupLog;
use super::codec::{EntryEncoder, body_len, encode_vote, entry_len, next_index};
use super::reader::LogReader;
use super::state::{CachedEntry, Slot};
use crate::replication::adapter::types::{Entry, LogId, Types, Vote, log_id};

impl RaftLogStorage<Types> for GroupLog {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.state();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader::new(self.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let id = log_id(vote.leader_id.term, 0);
        let record = self.record(RecordKind::Vote, id, vec![encode_vote(vote)]);
        let synced = self.shared.journal.append_durable(vec![record]).await;
        synced.map_err(io::Error::other)?;
        let before = self.state().vote.replace(*vote);
        debug_assert!(
            before.is_none_or(|before| before.leader_id.term <= vote.leader_id.term),
            "the vote {vote} replaces {before:?} of a later term"
        );
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // It is written with the next entries, and when the index is flushed. A restart may find an earlier one, never a wrong one.
        self.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let state = self.state();
        Ok(state.committed.min(state.last()))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + openraft::OptionalSend,
        I::IntoIter: openraft::OptionalSend,
    {
        self.shared.journal.ready().await;
        let mut state = self.state();
        let entries = entries.into_iter();
        let count = entries.size_hint().0;
        let mut records = Vec::with_capacity(1 + count);
        // Each time: a restarted node detects by it a leader that contradicts what was acknowledged.
        records.extend(self.committed_record(&mut state));
        let skip = records.len();
        let (mut cached, mut encoder) = (Vec::with_capacity(count), EntryEncoder::new(count));
        for entry in entries {
            let pieces: Vec<_> = encoder.encode(&entry).collect();
            let len = entry_len(&pieces);
            records.push(self.record(RecordKind::Entry, entry.log_id, pieces));
            cached.push(CachedEntry { entry, len });
        }
        if !cached.is_empty() {
            // The group continues by its log, and not by a snapshot.
            state.resumable.clear();
        }

        state.ticket += 1;
        let ticket = state.ticket;
        let synced = self.shared.synced.clone();
        // Runs on the journal's thread, or right here if the journal is closed. So it must not lock `state`.
        let done = move |result: Result<(), JournalError>| {
            match &result {
                Ok(()) => drop(synced.ticket.fetch_max(ticket, Ordering::AcqRel)),
                Err(_) => synced.has_failed.store(true, Ordering::Release),
            }
            synced.changed.notify_waiters();
            callback.io_completed(result.map_err(io::Error::other));
        };
        let (locations, plug) = self.shared.journal.append_plugged(records, done);
        // All groups that are ready now share one sync.
        if let Some(plug) = plug.filter(|_| rt::may_others_run()) {
            drop(rt::spawn("journal: plug", async move {
                rt::yield_until_idle().await;
                drop(plug);
            }));
        }
        for (location, cached) in locations.into_iter().skip(skip).zip(cached) {
            if location == RecordLocation::NOWHERE {
                return Err(io::Error::other("the journal is closed"));
            }
            let id = cached.entry.log_id;
            if state.slots.is_empty() && state.purged.is_none() {
                state.first = id.index;
            }
            if id.index != state.end() {
                return Err(io::Error::other(format!(
                    "cannot append entry {id} after {:?}",
                    state.last()
                )));
            }
            let slot = Slot {
                term: id.leader_id.term,
                location,
                body_len: body_len(&cached.entry),
                ticket,
            };
            state.push(slot, cached, self.shared.cache_bytes);
        }
        self.shared.news.appended(state.end());
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = next_index(last);
        let mut state = self.state();
        let committed = next_index(state.committed);
        if from < committed {
            let group = self.shared.group;
            return Err(io::Error::other(format!(
                "cannot truncate the log of group {group} at entry {from}: entries below {committed} are committed"
            )));
        }
        tracing::info!(
            event = "log_truncated",
            group = self.shared.group.0,
            from,
            "truncating uncommitted entries of a previous leader"
        );
        state.truncate(from);
        let record = self.record(RecordKind::Truncate, log_id(0, from), Vec::new());
        // Not waited for: later entries come later in the journal, too, so they cannot survive without it.
        self.shared.journal.append_lazily(vec![record]);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let flushed_next = self.shared.flushed_next.load(Ordering::Acquire);
        if upto.index >= flushed_next {
            let message =
                format!("cannot purge the log up to {upto}: the index is durable only below entry {flushed_next}");
            return Err(io::Error::other(message));
        }
        self.purge_flushed(upto);
        Ok(())
    }
}
