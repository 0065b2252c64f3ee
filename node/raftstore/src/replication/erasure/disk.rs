//! Rewrites the files of the journal and the index that contain deleted data.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use net::rt::{self, Quantum};
use node_membership::cluster::{NEW_JOURNAL, quarantine};
use node_policy::config::ColdBackend;
use storage::index::Index;

use super::segments::{SegmentSummaries, live_bytes};
use super::wait::{ErasureWait, ErasureWaiter};
use crate::keys::KeyRange;
use crate::objects::{DISK_CACHE_FOLDER, prefix_of};
use crate::replication::recall::{LOCAL_COLD, retired_directories};
use crate::replication::{groups::Groups, maintenance::compaction::Compactor};

/// The most live bytes that are copied before their segments are freed, unless a single segment has more.
const PASS_BYTES_MAX: Quantum = Quantum::new(16 << 10..=1 << 30);

impl Groups {
    /// Seals the active segment, and removes all segments with deleted data after copying their live chunks.
    pub async fn erase_from_journal(
        &self,
        summaries: &mut SegmentSummaries,
        waiter: &mut ErasureWaiter<'_>,
    ) -> io::Result<()> {
        let journal = self.journal();
        journal.roll();
        journal.append_durable(Vec::new()).await.map_err(io::Error::other)?;
        let sealed = || {
            let segments = journal.segments().into_iter();
            segments
                .filter_map(|segment| segment.sealed.then_some(segment.id))
                .collect::<Vec<_>>()
        };
        let mut affected = summaries.affected(self, sealed(), waiter).await?;
        let after = affected.last().map_or(0, |last| last + 1);
        let ends = self
            .all()
            .iter()
            .map(|group| group.machine.log.last_before(after).map_or(0, |last| last + 1));
        self.purge_logs(ends.collect(), waiter).await;
        let erased = affected.clone();
        while !affected.is_empty() {
            let pass = self.next_pass(&affected);
            if pass.is_empty() {
                waiter.pause(ErasureWait::DiskSpace).await;
            } else {
                let mut compactor = Compactor::new(journal.clone(), self.all().to_vec());
                compactor.evacuate_segments(pass).await?;
                self.flush_now();
                waiter.pause(ErasureWait::Segments(affected.len())).await;
            }
            let left = sealed();
            affected.retain(|segment| left.binary_search(segment).is_ok());
        }
        debug_assert!(
            journal.segments().iter().all(|segment| !erased.contains(&segment.id)),
            "one of the segments {erased:?} remains after its erasure"
        );
        loop {
            let journal = journal.clone();
            let syncing = rt::offload(async move { journal.sync_removals().await });
            match syncing.await.map_err(io::Error::other)?? {
                0 => return Ok(()),
                left => waiter.pause(ErasureWait::Segments(left)).await,
            }
        }
    }

    /// Segments whose live bytes fit on the disk a second time.
    fn next_pass(&self, segments: &[u64]) -> BTreeSet<u64> {
        let spare = self.journal().space().map_or(u64::MAX, |space| space.free / 2);
        let (mut pass, mut bytes) = (BTreeSet::new(), 0);
        for segment in segments {
            let total = bytes + live_bytes(self, *segment);
            if total <= spare && (bytes == 0 || total <= PASS_BYTES_MAX.get_u64().min(spare / 2)) {
                pass.insert(*segment);
                bytes = total;
            }
        }
        pass
    }

    /// Removes deleted rows from the files of the index. Chunk rows are skipped: they are the bulk, and have no names.
    pub async fn erase_from_index(&self, waiter: &mut ErasureWaiter<'_>) -> io::Result<()> {
        let mut ranges = Vec::new();
        for group in self.all() {
            let all = KeyRange::group(group.number);
            let chunks = KeyRange::all_chunks(group.number, group.machine.state().generation());
            ranges.extend([all.from..chunks.from, chunks.to..all.to]);
        }
        let ranges: Arc<[Range<Bytes>]> = ranges.into();
        self.until_done(move |index| index.compact(&ranges), waiter).await?;
        self.until_done(|index| index.rewrite_metadata(), waiter).await
    }

    async fn until_done(
        &self,
        attempt: impl Fn(&dyn Index) -> io::Result<bool> + Clone + Send + 'static,
        waiter: &mut ErasureWaiter<'_>,
    ) -> io::Result<()> {
        loop {
            let (index, attempt) = (self.shared.index.clone(), attempt.clone());
            if rt::blocking(move || attempt(&*index))
                .await
                .map_err(io::Error::other)??
            {
                return Ok(());
            }
            waiter.pause(ErasureWait::IndexViews).await;
        }
    }

    /// The directories with former data of this node, which only an operator deletes.
    pub async fn unused_directories(&self, cluster: u128, backend: ColdBackend) -> io::Result<Vec<String>> {
        let (disk, groups) = (self.shared.disk.clone(), self.ids());
        let listing = rt::offload(async move {
            let mut found = Vec::new();
            // Folders count too: a recovery keeps no file directly in it. The replaced index is reported by itself, and
            // a finished rebuild leaves the folder of its new journal empty.
            let has_new_journal = !disk.list(NEW_JOURNAL).await?.is_empty();
            let kept = disk.entries(quarantine::FOLDER).await?.into_iter();
            let mut kept = kept.map(|name| format!("{}/{name}", quarantine::FOLDER));
            if has_new_journal || kept.any(|path| path != quarantine::REPLACED_INDEX && path != NEW_JOURNAL) {
                found.push(quarantine::FOLDER.to_owned());
            }
            if backend == ColdBackend::None && !disk.list(DISK_CACHE_FOLDER).await?.is_empty() {
                found.push(DISK_CACHE_FOLDER.to_owned());
            }
            let mut stores: Vec<String> = retired_directories().collect();
            stores.extend((backend != ColdBackend::Local).then(|| LOCAL_COLD.to_owned()));
            for store in stores {
                for group in groups.clone() {
                    let objects = format!("{store}/objects/{}", prefix_of(cluster, group));
                    if !disk.list(objects.trim_end_matches('/')).await?.is_empty() {
                        found.push(store);
                        break;
                    }
                }
            }
            Ok(found)
        });
        listing.await.map_err(io::Error::other)?
    }
}
