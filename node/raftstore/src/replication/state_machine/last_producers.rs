//! Last producers: the producer row that was written last in each active stream.
//!
//! A stream nearly always has one writer at a time, whose next append would read this row back from the index. An entry is a copy of
//! a row in the index. Absence is not cached, so removing an entry is always safe, and any deletion of producers removes their stream's.

use std::io;

use node_model::stream::ProducerState;

use super::rows::Rows;
use crate::eviction::SizedLru;

/// The most streams of a group that have an entry. With ids of usual length that is 1 MB.
const STREAMS_MAX: usize = 4096;

/// The [row id](ProducerState::row_id) and the state of one producer, by incarnation.
pub(crate) struct LastProducers(SizedLru<u64, (String, ProducerState)>);

impl LastProducers {
    /// For a group that caches so many stream rows.
    pub(super) fn new(stream_rows: usize) -> Self {
        Self(SizedLru::new(stream_rows.min(STREAMS_MAX)))
    }

    /// The row of a producer, from memory or else from the index.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn get(&self, rows: Rows<'_>, incarnation: u64, id: &str) -> io::Result<Option<ProducerState>> {
        let stored = || rows.get(&rows.producer_key(incarnation, id), ProducerState::decode);
        let Some((_, cached)) = self.0.peek(&incarnation).filter(|(last, _)| last == id) else {
            return stored();
        };
        debug_assert!(
            stored().ok().is_none_or(|stored| stored == Some(*cached)),
            "the cached producer {id:?} of incarnation {incarnation} differs from the index"
        );
        Ok(Some(*cached))
    }

    /// Records that the row of a producer was put or deleted.
    pub(super) fn set(&mut self, incarnation: u64, id: String, producer: Option<ProducerState>) {
        let Some(producer) = producer else {
            return self.invalidate(incarnation);
        };
        self.0.insert(incarnation, (id, producer), 1);
        while self.0.pop_excess().is_some() {}
    }

    /// Records that producers of an incarnation were deleted.
    pub(super) fn invalidate(&mut self, incarnation: u64) {
        self.0.remove(&incarnation);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_model::stream::Command;
    use storage::memory::MemoryIndex;

    use crate::replication::state_machine::apply::tests::with_log;
    use crate::replication::tests::{append_by, create, delete};

    /// The incarnation, id and sequence number of each entry after these commands, which are applied in batches of this size.
    fn cached(commands: &[Command], batch: usize) -> Vec<(u64, String, u64)> {
        with_log(Arc::new(MemoryIndex::new()), commands, |machine, entries| {
            for batch in entries.chunks(batch) {
                machine.apply(batch).unwrap();
            }
            let state = machine.state();
            let entry = |incarnation| {
                let (id, producer) = state.caches.last_producers.0.peek(&incarnation)?;
                Some((incarnation, id.clone(), producer.seq))
            };
            (0..entries.len() as u64).filter_map(entry).collect()
        })
    }

    #[test]
    fn the_last_writer_of_a_stream_is_cached_until_its_deletion() {
        let by = |stream, id, seq| append_by(stream, b"x", Some((id, 0, seq)));
        let commands = [
            create("kept", b""),
            create("deleted", b""),
            by("kept", "q", 0),
            by("kept", "p", 0),
            by("kept", "q", 1),
            by("deleted", "p", 0),
            delete("deleted"),
            // A duplicate and a gap change no row.
            by("kept", "q", 0),
            by("kept", "q", 5),
        ];
        for batch in 1..=commands.len() {
            assert_eq!(cached(&commands, batch), [(0, "q".to_owned(), 1)], "batches of {batch}");
        }
    }

    #[test]
    fn no_more_producers_are_cached_than_stream_rows() {
        let streams = (0..40).map(|number| format!("s{number}"));
        let commands: Vec<_> = streams
            .flat_map(|name| [create(&name, b""), append_by(&name, b"x", Some(("p", 0, 0)))])
            .collect();
        assert_eq!(cached(&commands, 7).len(), 16);
    }
}
