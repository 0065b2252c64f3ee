//! Commit times of appends, and the history of the group. Nothing here reads the journal or an object.

use node_model::stream::{History, Offset};

use super::{error::ReadError, view::GroupView};

/// The end of an append, and its commit time in Unix milliseconds if it has one.
type AppendTime = (Offset, Option<u64>);

impl GroupView {
    /// The history of the group, if it has started as of the last entry applied here.
    #[must_use]
    pub fn history(&self) -> Option<History> {
        self.machine.state().history()
    }

    /// The number of the cluster's last restore, for incarnation tokens. Unlike [`History::restores`], it is current before log format 6
    /// and on a replica that is behind.
    #[must_use]
    pub fn restores(&self) -> u64 {
        self.machine.cluster.restores()
    }

    /// As [`GroupView::append_ends`], with the commit time of each append.
    ///
    /// # Errors
    /// If the bytes are gone, or the index fails.
    pub fn append_times(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<(Vec<AppendTime>, Offset), ReadError> {
        let mut times = Vec::new();
        let known = self.visit_chunks(incarnation, from, to, |end, chunk| {
            let appends = chunk.append_ends(end).zip(chunk.part_times());
            times.extend(appends.filter(|(end, _)| *end > from));
        })?;
        Ok((times, known))
    }

    /// The commit time of the append that contains the byte at `offset`, if it has one. Takes one seek in the index.
    ///
    /// # Errors
    /// If the byte is gone, or the index fails.
    pub fn time_at(&self, incarnation: u64, offset: Offset) -> Result<Option<u64>, ReadError> {
        let mut rows = self.machine.current_rows();
        loop {
            if let Some((end, chunk)) = rows.next_chunk(incarnation, offset)?
                && let Some(skipped) = offset.0.checked_sub(end.0.saturating_sub(chunk.len.into()))
            {
                let part = chunk.cuts.partition_point(|cut| u64::from(*cut) <= skipped);
                return Ok(chunk.part_times().nth(part).flatten());
            }
            // A Raft snapshot may have replaced the rows meanwhile.
            let current = self.machine.current_rows();
            if current.generation == rows.generation {
                return Err(ReadError::Gone);
            }
            rows = current;
        }
    }
}
