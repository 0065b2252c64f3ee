//! Rewrites all objects of a group that contain deleted or trimmed bytes.

use std::collections::BTreeSet;

use node_raftstore::objects::ObjectBuilder;
use node_raftstore::replication::{ErasureWait, ErasureWaiter, MixedChunk, paced};

use super::error::TieringError;
use super::setbacks::Setbacks;
use super::worker::GroupRound;

impl GroupRound<'_> {
    /// Returns when the group refers to no object with bytes that are dead by now. Objects that cannot be read are
    /// reported once all others have been rewritten.
    pub async fn erase(&self, waiter: &mut ErasureWaiter<'_>) -> Result<(), TieringError> {
        let view = self.service.groups.view(self.group);
        // A round of tiering or compaction may have read bytes that are dead by now.
        drop(self.store.tiering_turn.lock().await);
        self.exclusively(async { Ok(()) }).await?;
        let (mut unclipped, mut failed) = (Setbacks::default(), Setbacks::default());
        let mut mixed = view.mixed_chunks().await?;
        while !mixed.is_empty() {
            waiter.report(ErasureWait::Runs(mixed.len()));
            paced(self.exclusively(self.clip_runs(&mut mixed, &mut unclipped))).await?;
        }
        // Afterwards, because a further trim turns a partly trimmed run into garbage.
        self.service.groups.collect_garbage(self.group, waiter).await;
        let with_dead_bytes = || view.objects().into_iter().filter(|(_, row)| row.live < row.len);
        let affected: BTreeSet<_> = with_dead_bytes().map(|(object, _)| object).collect();
        loop {
            let left: Vec<_> = with_dead_bytes()
                .filter(|(object, _)| affected.contains(object))
                .collect();
            if left.iter().all(|(object, _)| failed.contains(*object)) {
                self.forget_unreferenced(&mut failed);
                let blocker = failed.summary().or_else(|| unclipped.summary());
                return blocker.map_or(Ok(()), |cause| Err(TieringError::Blocked(cause)));
            }
            waiter.pause(ErasureWait::Objects(left.len())).await;
            paced(self.exclusively(self.rewrite(left, &mut failed))).await?;
        }
    }

    /// Takes chunks until their live pieces fill an object, and uploads it.
    async fn clip_runs(&self, chunks: &mut Vec<MixedChunk>, failed: &mut Setbacks<u64>) -> Result<(), TieringError> {
        /// Each needs a request, and compaction waits meanwhile.
        const RUNS_MAX: usize = 128;
        let (view, mut builder) = (self.service.groups.view(self.group), ObjectBuilder::default());
        let (rest, mut taken) = (chunks.len().saturating_sub(RUNS_MAX), BTreeSet::new());
        while chunks.len() > rest
            && builder.bytes() < self.service.config.cold.object
            && let Some(mixed) = chunks.pop()
        {
            let found = view.resolve_mixed(&mixed)?;
            let Some((end, chunk)) = found.filter(|(_, chunk)| chunk.location.in_journal().is_none()) else {
                continue;
            };
            if !taken.insert((mixed.incarnation, end)) {
                continue;
            }
            let bytes = match view.run_bytes(mixed.incarnation, &[(end, chunk.clone())]).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    failed.record(mixed.incarnation, error.to_string());
                    // It may have waited for a timeout, so the turn ends.
                    break;
                }
            };
            let pieces = mixed.live_pieces(chunk.range(end), &bytes).into_iter();
            let pieces = pieces.map(|(range, bytes)| ((range.end, chunk.piece(end, &range)), bytes));
            builder.add_pieces(mixed.incarnation, pieces);
        }
        self.upload(builder).await
    }
}
