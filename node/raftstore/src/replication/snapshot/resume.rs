//! Resuming a transfer: finds the offered runs that the receiver has already, in its state or from an unfinished transfer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{Instant, Quantum};
use storage::journal::Position;

use crate::keys::{Chunk, ChunkRef, Location};
use crate::replication::{read::chunks::verify, state_machine::StateMachine, transport::runs::Run};
use crate::stream::Offset;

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
        let mut found = Vec::new();
        for (place, run) in (0..).zip(runs) {
            if let Some(position) = self.find_run(&run)? {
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

    fn find_run(&self, run: &Run) -> io::Result<Option<Position>> {
        if let Some(position) = self.log.state().resumable.find(run.incarnation, run.end, run.len) {
            return Ok(Some(position));
        }
        let rows = self.rows(&self.state());
        let chunk = rows.get(&rows.chunk_key(run.incarnation, Offset(run.end)), Chunk::decode)?;
        Ok(chunk.and_then(|chunk| match chunk.location {
            Location::Journal(position) if chunk.len == run.len && chunk.crc32c == run.crc32c => Some(position),
            _ => None,
        }))
    }
}
