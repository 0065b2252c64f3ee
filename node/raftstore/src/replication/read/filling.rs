//! Fills objects with the hot data of streams, for the tiering worker.
//!
//! All streams of a batch are looked up and read in one call on a blocking thread. A task that returns from such a call
//! queues behind the requests, which takes tens of milliseconds on a busy node: too long to do it for each stream.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use net::rt::{self, Quantum};
use node_model::stream::{StreamName, StreamRow};

use super::chunks::{Division, OnCorruption, read_from_journal};
use super::error::ReadError;
use super::view::GroupView;
use crate::keys::{ChunkRef, Key, KeyRange};
use crate::objects::{ObjectBuilder, StreamChunk, next_run};

/// Corrupt runs that are reported for repair at the same time.
const REPORTS_AT_ONCE: Quantum = Quantum::new(1..=16);

/// The result of [`GroupView::fill_objects`].
#[derive(Debug, Default)]
pub struct FilledObjects {
    /// None is empty, and no stream is in two of them, so they can be committed in any order.
    pub objects: Vec<ObjectBuilder>,
    /// The streams that were read without an error, or have no hot data any more.
    pub readable: Vec<u64>,
    /// The streams whose hot data could not be read, or only up to some point.
    pub unreadable: Vec<(u64, ReadError)>,
}

impl GroupView {
    /// Fills up to `count` objects of about `object_bytes` with the hot data of these streams, in their order. Corrupt
    /// data is reported for repair, without waiting for it.
    ///
    /// # Errors
    /// If the runtime is shutting down.
    pub async fn fill_objects(&self, streams: Vec<u64>, object_bytes: u64, count: usize) -> io::Result<FilledObjects> {
        let view = self.clone();
        let filling = rt::offload(async move { view.fill_in_place(streams, object_bytes, count).await });
        let (filled, failed_runs) = filling.await.map_err(io::Error::other)?;
        // A report makes blocking calls of its own, which a blocking thread must not wait for.
        let report = |run: Vec<ChunkRef>| async move {
            let reading = self
                .machine
                .read_chunks_or(OnCorruption::Report, Division::Joined, &run);
            drop(reading.await);
        };
        let reports = stream::iter(failed_runs).for_each_concurrent(REPORTS_AT_ONCE.get(), report);
        reports.await;
        Ok(filled)
    }

    /// The streams that these incarnations are, or are the snapshots of. Scans all streams of the group.
    ///
    /// # Errors
    /// If the index fails.
    pub async fn names_of(&self, incarnations: BTreeSet<u64>) -> io::Result<BTreeMap<u64, StreamName>> {
        let machine = self.machine.clone();
        let scanning = rt::blocking(move || {
            let (rows, mut names) = (machine.current_rows(), BTreeMap::new());
            rows.each(&rows.range(KeyRange::streams), |key, value| {
                if let Key::Stream { bucket, name, .. } = key {
                    let row = StreamRow::decode(value)?;
                    let blob = row.snapshot.as_ref().map(|snapshot| snapshot.blob);
                    for owned in blob.into_iter().chain([row.incarnation]) {
                        if incarnations.contains(&owned) {
                            names.insert(owned, StreamName::from_parts(bucket, name));
                        }
                    }
                }
                Ok(())
            })?;
            io::Result::Ok(names)
        });
        scanning.await.map_err(io::Error::other)?
    }

    /// Also returns the runs that could not be read. Blocks.
    async fn fill_in_place(
        &self,
        streams: Vec<u64>,
        object_bytes: u64,
        count: usize,
    ) -> (FilledObjects, Vec<Vec<ChunkRef>>) {
        let (mut filled, mut failed_runs) = (FilledObjects::default(), Vec::new());
        let mut builder = ObjectBuilder::default();
        for incarnation in streams {
            let room = object_bytes.saturating_sub(builder.bytes());
            match self.add_stream(&mut builder, incarnation, room, &mut failed_runs).await {
                // Data that is gone was deleted, or moved within the journal, after the lookup.
                Ok(()) | Err(ReadError::Gone) => filled.readable.push(incarnation),
                Err(error) => filled.unreadable.push((incarnation, error)),
            }
            if builder.bytes() >= object_bytes {
                filled.objects.push(std::mem::take(&mut builder));
                if filled.objects.len() >= count {
                    break;
                }
            }
        }
        // After a full object, the limits decide again whether the remainder is due or waits for more.
        if filled.objects.is_empty() && !builder.is_empty() {
            filled.objects.push(builder);
        }
        (filled, failed_runs)
    }

    /// Adds about `room` bytes of a stream, up to the first run that cannot be read. Blocks.
    async fn add_stream(
        &self,
        builder: &mut ObjectBuilder,
        incarnation: u64,
        room: u64,
        failed_runs: &mut Vec<Vec<ChunkRef>>,
    ) -> Result<(), ReadError> {
        let chunks = self.hot_chunks(incarnation, room)?;
        if chunks.is_empty() {
            self.refresh_hot_stream(incarnation)?;
        }
        let mut rest: &[StreamChunk] = &chunks;
        while let Some((run, left)) = next_run(rest) {
            rest = left;
            if let Some(bytes) = self.cached_run(incarnation, run) {
                builder.add(incarnation, run, bytes);
                continue;
            }
            let refs: Vec<ChunkRef> = run.iter().map(|(_, chunk)| chunk.into()).collect();
            match read_from_journal(&self.machine.journal, &refs, Division::Joined).await {
                Ok(mut pieces) if pieces.len() == 1 => builder.add(incarnation, run, pieces.remove(0)),
                Ok(pieces) => builder.add(incarnation, run, Bytes::from(pieces.concat())),
                Err(ReadError::Gone) => return Err(ReadError::Gone),
                Err(error) => {
                    failed_runs.push(refs);
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}
