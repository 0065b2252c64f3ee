//! Resuming a transfer: finds the offered runs that the receiver has already, in its state or from an unfinished transfer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{Instant, Quantum};
use node_model::stream::Offset;
use storage::journal::Position;

use crate::keys::ChunkRef;
use crate::replication::{
    read::chunks::verify,
    state_machine::{StateMachine, rows::LocatedChunk},
    transport::runs::Run,
};

/// How long the runs of one offer are verified. The rest are sent again, so that a slow disk cannot make every offer
/// miss its deadline.
const VERIFY_FOR: Duration = Duration::from_secs(5);

/// Runs that are verified between two checks of the time.
const VERIFY_RUNS: Quantum = Quantum::new(4..=128);

/// A run that the journal has.
pub(crate) struct FoundRun {
    /// Its place in the offer.
    pub(crate) place: u32,
    pub(crate) run: Run,
    pub(crate) position: Position,
}

impl StateMachine {
    /// The runs of an offer that the journal has, read and verified. Calls the disk, so it must run where that may block.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) async fn find_runs(self: Arc<Self>, runs: Vec<Run>) -> io::Result<Vec<FoundRun>> {
        let (mut found, mut parts) = (Vec::new(), Vec::new());
        for (place, run) in (0..).zip(runs) {
            if let Some(position) = self.find_run(&run, &mut parts)? {
                found.push(FoundRun { place, run, position });
            }
        }
        let chunks: Vec<_> = found
            .iter()
            .map(|found| ChunkRef::from(&found.run.chunk(found.position)))
            .collect();
        let (began, mut is_valid) = (Instant::now(), Vec::new());
        for part in chunks.chunks(VERIFY_RUNS.get()) {
            is_valid.extend(verify(&self.journal, part).await);
            if began.elapsed() >= VERIFY_FOR {
                break;
            }
        }
        let mut is_valid = is_valid.into_iter();
        found.retain(|_| is_valid.next().unwrap_or(false));
        Ok(found)
    }

    /// `parts` caches the last row, because a joined chunk holds many consecutive runs.
    fn find_run(&self, run: &Run, parts: &mut Vec<LocatedChunk>) -> io::Result<Option<Position>> {
        if let Some(position) = self.log.state().resumable.find(run.incarnation, run.end, run.len) {
            return Ok(Some(position));
        }
        let search = |parts: &[LocatedChunk]| {
            parts.binary_search_by_key(&(run.incarnation, run.end), |part| (part.incarnation, part.end.0))
        };
        if search(parts).is_err() {
            let rows = self.current_rows();
            let range = rows.chunks_from(run.incarnation, Offset(run.end.saturating_sub(1)));
            if let Some((key, value)) = self.index.scan(&range.from, &range.to, 1)?.first() {
                *parts = LocatedChunk::decode(key, value)?.parts();
            }
        }
        let chunk = search(parts).ok().map(|at| &parts[at].chunk);
        let chunk = chunk.filter(|chunk| chunk.len == run.len && chunk.crc32c == run.crc32c);
        Ok(chunk.and_then(|chunk| chunk.location.in_journal()))
    }
}
