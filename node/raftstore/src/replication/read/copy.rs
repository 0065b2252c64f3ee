//! What a copy reads besides bytes: the appends of a stream with their commit times, and its producers.

use std::{io, sync::Arc};

use net::rt::Quantum;
use node_model::stream::copy::{AppendInfo, PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, ProducerInfo, ProducerPage};
use node_model::stream::{Offset, ProducerState, StreamName, StreamRow};

use super::{error::ReadError, lookup::READ_BYTES, view::GroupView};
use crate::keys::{Key, KeyRange};
use crate::objects::StoredRun;

/// The most appends and producers of a page.
const APPENDS: Quantum = Quantum::new(4..=PAGE_APPENDS_MAX);
const PRODUCERS: Quantum = Quantum::new(1..=PAGE_PRODUCERS_MAX);

impl GroupView {
    /// As [`GroupView::appends_before`], for about a MiB.
    ///
    /// # Errors
    /// If the bytes are gone, or the index fails.
    pub fn appends(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
        written_ms: u64,
    ) -> Result<Vec<AppendInfo>, ReadError> {
        let enough = Offset(from.0.saturating_add(READ_BYTES.get_u64()));
        self.appends_before(enough, incarnation, from, to, written_ms)
    }

    /// The first appends of the bytes `from..to` that begin before `enough`, cut to that range. `written_ms` is that of
    /// the stream's row. The caller is expected to read their bytes next, and then those of many other streams.
    ///
    /// # Errors
    /// If the bytes are gone, or the index fails.
    pub fn appends_before(
        &self,
        enough: Offset,
        incarnation: u64,
        from: Offset,
        to: Offset,
        written_ms: u64,
    ) -> Result<Vec<AppendInfo>, ReadError> {
        // The time that `since` and retention assume for an append without one, so they treat the copy alike.
        let history = self.history();
        let untimed_ms = history.map_or(written_ms, |history| history.times_since_ms.min(written_ms));
        let wants_more = |at: Offset, count: usize| at < enough.min(to) && count < APPENDS.get();
        let (mut appends, mut runs) = (Vec::new(), Vec::new());
        let (mut at, mut known) = (from, from);
        while wants_more(at, appends.len()) {
            known = self.visit_chunks(incarnation, known, to, |end, chunk| {
                if !wants_more(at, appends.len()) {
                    return;
                }
                runs.extend(StoredRun::of(self.machine.group, &chunk.into()));
                // The range may end inside an append that continues in the next chunk.
                let ends = chunk.append_ends(end).chain((end >= to).then_some(end));
                for (end, time_ms) in ends.zip(chunk.part_times()) {
                    let end = end.min(to);
                    if end > at && wants_more(at, appends.len()) {
                        let (len, time_ms) = (end.0 - at.0, time_ms.unwrap_or(untimed_ms));
                        appends.push(AppendInfo { len, time_ms });
                        at = end;
                    }
                }
            })?;
        }
        if let Some(store) = &self.machine.cold {
            store.expect_neighbours(&runs);
        }
        Ok(appends)
    }

    /// The row of a stream, if it exists, and a page of its producers as of the same entry.
    ///
    /// # Errors
    /// If the index fails, or the cursor is invalid.
    pub fn producers(&self, name: &StreamName, cursor: &str) -> io::Result<Option<(Arc<StreamRow>, ProducerPage)>> {
        let first = ProducerPage::first_row(cursor).ok_or_else(|| io::Error::other("invalid cursor of producers"))?;
        // Held during the scan: no producer may be ahead of the row.
        let mut state = self.machine.state_to_read(name)?;
        let Some(row) = self.machine.row(&mut state, name)? else {
            return Ok(None);
        };
        let rows = self.machine.rows(&state);
        let from = rows.producer_key(row.incarnation, &first);
        let to = KeyRange::producers(rows.group, rows.generation, row.incarnation).to;
        let found = rows.index.scan(&from, &to, PRODUCERS.get() + 1)?;
        drop(state);

        let mut page = ProducerPage::default();
        for (key, value) in &found {
            let Key::Producer { id, .. } = Key::decode(key)? else {
                return Err(io::Error::other("unexpected key in the producer range of the index"));
            };
            if page.producers.len() < PRODUCERS.get() {
                page.producers
                    .push(ProducerInfo::of(id, &ProducerState::decode(value)?));
            } else {
                page.next = Some(ProducerPage::cursor(id));
            }
        }
        Ok(Some((row, page)))
    }
}
