//! Rewrites all objects of a group that contain deleted or trimmed bytes.

use std::collections::BTreeSet;
use std::io;

use super::error::TieringError;
use super::worker::GroupRound;
use crate::objects::ObjectBuilder;
use crate::replication::{ErasureWait, ErasureWaiter, TrimmedStream, paced};

impl GroupRound<'_> {
    /// Returns when the group refers to no object with bytes that are dead by now.
    pub(crate) async fn erase(&self, waiter: &mut ErasureWaiter<'_>) -> Result<(), TieringError> {
        let view = self.service.groups.view(self.group);
        self.exclusively(async { Ok(()) }).await?;
        let mut trimmed = view.partly_trimmed_streams().await?;
        while !trimmed.is_empty() {
            paced(self.exclusively(self.clip_runs(&mut trimmed))).await?;
        }
        // Afterwards, because a further trim turns a partly trimmed run into garbage.
        self.service.groups.collect_garbage(self.group, waiter).await;
        let with_dead_bytes = || view.objects().into_iter().filter(|(_, row)| row.live < row.len);
        let affected: BTreeSet<_> = with_dead_bytes().map(|(object, _)| object).collect();
        loop {
            let left: Vec<_> = with_dead_bytes()
                .filter(|(object, _)| affected.contains(object))
                .collect();
            if left.is_empty() {
                return Ok(());
            }
            waiter.pause(ErasureWait::Objects(left.len())).await;
            paced(self.exclusively(self.rewrite(left))).await?;
        }
    }

    /// Works between two rounds of the tiering worker, once all earlier uploads are applied.
    async fn exclusively(&self, work: impl Future<Output = Result<(), TieringError>>) -> Result<(), TieringError> {
        let _turn = self.store.tiering_turn.lock().await;
        self.catch_up().await?;
        work.await
    }

    /// Takes streams until the live parts of their partly trimmed runs fill an object, and uploads it.
    async fn clip_runs(&self, streams: &mut Vec<TrimmedStream>) -> Result<(), TieringError> {
        /// Each needs a request, and tiering waits meanwhile.
        const RUNS_MAX: usize = 128;
        let (view, mut builder) = (self.service.groups.view(self.group), ObjectBuilder::default());
        let rest = streams.len().saturating_sub(RUNS_MAX);
        while streams.len() > rest
            && builder.bytes() < self.service.config.cold.object
            && let Some(stream) = streams.pop()
        {
            let found = view.partly_trimmed_chunk(stream)?;
            let Some((end, chunk)) = found.filter(|(_, chunk)| chunk.location.in_journal().is_none()) else {
                continue;
            };
            let bytes = view
                .run_bytes(stream.incarnation, &[(end, chunk.clone())])
                .await
                .map_err(io::Error::other)?;
            let live = chunk.suffix((end.0 - stream.earliest.0) as u32);
            let bytes = bytes.slice((chunk.len - live.len) as usize..);
            debug_assert_eq!(
                end.0 - bytes.len() as u64,
                stream.earliest.0,
                "a rewritten run must begin at the trim"
            );
            builder.add(stream.incarnation, &[(end, live)], bytes);
        }
        self.upload(builder).await
    }
}
