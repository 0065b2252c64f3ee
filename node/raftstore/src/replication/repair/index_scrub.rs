//! Scrub of the index: reads every row, and checks the references of chunks to the journal.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use storage::index::Index;
use storage::journal::{Journal, JournalError, Position};

use super::Repairer;
use super::pace::Pace;
use crate::keys::{ChunkRef, Key};
use crate::replication::{
    read::chunks::verify,
    state_machine::rows::{PAGE, next_key},
};

/// Sorts after every key.
const END: &[u8] = &[0xff];

/// The result of scanning some rows.
#[derive(Default)]
struct Step {
    bytes: u64,
    /// The chunks whose bytes could not be verified, by key.
    doubtful: Vec<(Bytes, ChunkRef)>,
    next: Option<Bytes>,
}

impl Repairer {
    /// One pass over the index. Corruption is recorded, and is no error.
    pub(super) async fn scrub_index(&self, pace: Pace) -> io::Result<()> {
        let health = &self.suspects.index;
        match health.observe(self.verify_index(pace).await) {
            Ok(()) => health.set_inherited(false),
            Err(_) if health.is_found() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn verify_index(&self, pace: Pace) -> io::Result<()> {
        let index = &self.machines[0].index;
        let health = &self.suspects.index;
        if health.is_found() {
            return Ok(());
        }
        // Reading every chunk is too expensive for background passes, except to refute a finding of an earlier process.
        let is_deep = pace == Pace::Unlimited || health.is_corrupt();
        if is_deep {
            let index = index.clone();
            rt::blocking(move || index.verify_files())
                .await
                .map_err(io::Error::other)??;
        }
        let mut corrupt_segments = BTreeSet::new();
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let scanning = scan(index.clone(), self.journal.clone(), from, pace.step_bytes(), is_deep);
            let step = pace.step(rt::offload(scanning)).await.map_err(io::Error::other)??;
            for (key, chunk) in step.doubtful {
                self.check_reference(&key, chunk, &mut corrupt_segments).await?;
            }
            next = step.next;
            pace.pause_after(step.bytes, &self.duties).await;
        }
        Ok(())
    }

    /// Fails with [`io::ErrorKind::InvalidData`] if a row is in use, and no repair of the journal can fix it.
    async fn check_reference(
        &self,
        key: &[u8],
        chunk: ChunkRef,
        corrupt_segments: &mut BTreeSet<u64>,
    ) -> io::Result<()> {
        let position = chunk.location.in_journal();
        let Some(position) = position.filter(|at| !corrupt_segments.contains(&at.segment)) else {
            return Ok(());
        };
        let Position { segment, offset } = position;
        let examining = rt::offload(examine(self.journal.clone(), position, chunk));
        match examining.await.map_err(io::Error::other)?.map_err(io::Error::other)? {
            // Checked last: a segment is freed only after its rows are gone.
            Target::Missing if self.is_in_use(key, chunk)? => {
                let message = format!(
                    "the index refers to data that journal segment {segment:016x} does not have at offset {offset}"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            Target::InCorruptSegment => corrupt_segments.extend([segment]),
            Target::Missing | Target::Intact => {}
        }
        Ok(())
    }

    fn is_in_use(&self, key: &[u8], chunk: ChunkRef) -> io::Result<bool> {
        let Key::Chunk { group, generation, .. } = Key::decode(key)? else {
            return Ok(false);
        };
        let Some(machine) = self.machines.get(group.index()) else {
            return Ok(false);
        };
        let state = machine.state();
        let row = machine.index.get(key)?.filter(|_| state.generation() == generation);
        Ok(row.map(|row| ChunkRef::decode(&row)).transpose()? == Some(chunk))
    }
}

/// Verifies about `bytes_max`. Unless `is_deep`, only the bounds of chunks are checked. Calls the disk, so it must run
/// where that may block.
async fn scan(index: Arc<dyn Index>, journal: Journal, from: Bytes, bytes_max: u64, is_deep: bool) -> io::Result<Step> {
    let ends: BTreeMap<u64, u64> = journal.segments().iter().map(|it| (it.id, it.bytes)).collect();
    let mut step = Step {
        next: Some(from),
        ..Step::default()
    };
    while step.bytes < bytes_max
        && let Some(from) = step.next.take()
    {
        let page = index.scan_stored(&from, END, PAGE.get())?;
        step.next = page
            .last()
            .filter(|_| page.len() == PAGE.get())
            .map(|(last, _)| next_key(last));
        for (key, value) in page {
            step.bytes += (key.len() + value.len()) as u64;
            if !matches!(Key::decode(&key), Ok(Key::Chunk { .. })) {
                continue;
            }
            let chunk = ChunkRef::decode(&value)?;
            let len = u64::from(chunk.len);
            if let Some(at) = chunk.location.in_journal()
                && (is_deep
                    || ends
                        .get(&at.segment)
                        .is_none_or(|end| at.offset.saturating_add(len) > *end))
            {
                step.bytes += len;
                step.doubtful.push((key, chunk));
            }
        }
    }
    let chunks: Vec<ChunkRef> = step.doubtful.iter().map(|(_, chunk)| *chunk).collect();
    let mut is_valid = verify(&journal, &chunks).await.into_iter();
    step.doubtful.retain(|_| is_valid.next() == Some(false));
    Ok(step)
}

/// What the journal has where a chunk refers to.
pub(super) enum Target {
    Intact,
    /// The scrub of the journal repairs it.
    InCorruptSegment,
    /// Nothing, or valid records with other bytes.
    Missing,
}

pub(super) async fn examine(journal: Journal, position: Position, chunk: ChunkRef) -> Result<Target, JournalError> {
    match journal.scrub(Position { offset: 0, ..position }, u64::MAX).await {
        Ok(scrubbed) if scrubbed.corruptions.is_empty() => {}
        Ok(_) | Err(JournalError::Damaged { .. }) => return Ok(Target::InCorruptSegment),
        Err(error) => return Err(error),
    }
    // Twice, because a bit may flip in transit.
    for _ in 0..2 {
        match journal.read(position, 0, chunk.len as usize).await {
            Ok(bytes) if crc32c::crc32c(&bytes) == chunk.crc32c => return Ok(Target::Intact),
            Ok(_) | Err(JournalError::Freed { .. } | JournalError::Nowhere { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Target::Missing)
}
