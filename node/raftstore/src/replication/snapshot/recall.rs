//! Recall: takes all old bytes of a group back into the journal, from a cold store that is no longer configured.
//!
//! A single node keeps old bytes in a folder of its own, which other nodes cannot read. Before it becomes the first of several, it installs
//! its own state anew, as if it had received it in a snapshot with all bytes. A crash before that leaves everything as it was.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::stream::encode_rows;

use super::incoming::IncomingSnapshot;
use super::resume::FoundRun;
use super::view::SnapshotView;
use crate::keys::Location;
use crate::objects::Store;
use crate::replication::{
    state_machine::{StateMachine, position::meta_of, rows::LocatedChunk},
    transport::runs::Run,
};

/// Rows that are written at once.
const ROWS: Quantum = Quantum::new(2..=1024);

/// How many bytes more the disk must have than are taken back.
pub(in crate::replication) const SPARE_BYTES: u64 = 256 << 20;

impl StateMachine {
    /// Takes all bytes back that this group has in `store`, onto a disk with so many `free` bytes. Returns how many.
    ///
    /// # Errors
    /// If the disk has too little space, or bytes cannot be read or written. Nothing has changed then.
    pub(crate) async fn recall(self: &Arc<Self>, store: &Arc<Store>, free: u64) -> io::Result<u64> {
        if self.is_released() {
            return Ok(0);
        }
        let view = SnapshotView::take(self.clone(), ROWS.get())?;
        let mut bytes = 0;
        let mut cold = view.cold_chunks();
        while let Some(located) = cold.next().await? {
            bytes += u64::from(located.chunk.len);
        }
        if free < bytes + SPARE_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "group {} has {} MiB in an object store that is no longer configured, but only {} MiB of disk space are \
                     free; free up space, or restore the previous `cold.backend`",
                    self.group,
                    bytes >> 20,
                    free >> 20
                ),
            ));
        }
        let mut incoming = IncomingSnapshot::begin(self, 0, view.position.clone());
        // A trim does not divide a cold chunk, so some of the appends in one may be trimmed.
        incoming.has_trimmed_chunks = true;
        let mut rows = view.rows();
        while let page @ [_, ..] = &rows.take(ROWS.get()).await?[..] {
            incoming.add_rows(&encode_rows(page))?;
        }
        let mut hot = view.hot_chunks();
        while let chunks @ [_, ..] = &hot.take(ROWS.get()).await?[..] {
            let found = chunks.iter().filter_map(|located| match located.chunk.location {
                Location::Journal(position) => Some(FoundRun {
                    place: 0,
                    run: Run::of(located),
                    position,
                }),
                Location::Cold(_) => None,
            });
            incoming.add_found(found.collect())?;
        }
        let mut cold = view.cold_chunks();
        while let Some(located) = cold.next().await? {
            let Location::Cold(location) = located.chunk.location else {
                continue;
            };
            let (len, crc32c) = (located.chunk.len, located.chunk.crc32c);
            let bytes = store.read(self.group, location, len, crc32c).await;
            let bytes = bytes.map_err(|error| io::Error::other(error.to_string()))?;
            incoming.add_bytes(&appends_in(&located, &bytes), bytes).await?;
        }
        incoming.sync().await.map_err(io::Error::other)?;
        let meta = meta_of(&incoming.position);
        self.install(incoming, &meta)?;
        Ok(bytes)
    }
}

/// The appends, or parts of one, that tiering has joined to a chunk.
fn appends_in(located: &LocatedChunk, bytes: &Bytes) -> Vec<Run> {
    let chunk = &located.chunk;
    let begin = located.end.0 - u64::from(chunk.len);
    let mut from = 0;
    let ends = chunk
        .cuts
        .iter()
        .map(|cut| (*cut, true))
        .chain([(chunk.len, chunk.ends)]);
    let run = |((to, ends), time_ms): ((u32, bool), Option<u64>)| {
        let part = &bytes[from as usize..to as usize];
        from = to;
        Run {
            incarnation: located.incarnation,
            end: begin + u64::from(to),
            len: part.len() as u32,
            crc32c: crc32c::crc32c(part),
            ends,
            time_ms,
        }
    };
    ends.zip(chunk.part_times()).map(run).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Chunk, ObjectLocation};
    use node_model::stream::{ObjectId, Offset};

    #[test]
    fn a_chunk_is_cut_where_its_appends_end() {
        let object = ObjectId { term: 1, sequence: 1 };
        let located = LocatedChunk {
            incarnation: 7,
            end: Offset(110),
            chunk: Chunk {
                location: Location::Cold(ObjectLocation {
                    object,
                    offset: 0,
                    frame_len: None,
                }),
                len: 10,
                crc32c: 0,
                ends: false,
                cuts: vec![3, 4],
                checksums: Vec::new(),
                times: [None, Some(50), Some(70)].into_iter().collect(),
            },
        };
        let runs = appends_in(&located, &Bytes::from_static(b"abcdefghij"));
        let found: Vec<_> = runs.iter().map(|run| (run.end, run.len, run.ends)).collect();
        assert_eq!(found, [(103, 3, true), (104, 1, true), (110, 6, false)]);
        assert!(runs.iter().map(|run| run.time_ms).eq([None, Some(50), Some(70)]));
        assert_eq!(runs[1].crc32c, crc32c::crc32c(b"d"));
    }
}
