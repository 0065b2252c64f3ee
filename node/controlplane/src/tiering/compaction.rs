//! Compaction: the live bytes of objects that are mostly garbage are moved into new objects. The old ones are collected
//! once nothing refers to them.
//!
//! The directory of an object says which runs are in it, the index which of them are live.

use std::collections::BTreeSet;
use std::sync::Arc;

use net::rt::Instant;

use super::error::TieringError;
use super::worker::{GroupRound, TURN};
use crate::objects::{ObjectBuilder, StreamChunk, ToRewrite, first_listed, key_of, next_run};
use crate::stream::Offset;
use crate::{keys::ObjectRow, stream::ObjectId};

/// Objects that are rewritten in a round, by size: appends and moves come first.
const OBJECTS_AT_ONCE: u64 = 4;

/// After so many unreadable objects in a row the store is unavailable, not just these.
const UNREACHABLE_MAX: u32 = 3;

/// Whether less than half of an object is live.
fn is_mostly_garbage(row: &ObjectRow) -> bool {
    row.live < row.len / 2
}

impl GroupRound<'_> {
    /// Rewrites objects that are mostly garbage, those with the fewest live bytes first.
    pub async fn compact(&self) -> Result<(), TieringError> {
        let Some(cluster) = self.store.cluster() else {
            return Ok(());
        };
        let view = self.service.groups.view(self.group);
        let objects = view.objects().into_iter();
        let mut dead: Vec<(ObjectId, ObjectRow)> = objects.filter(|(_, row)| is_mostly_garbage(row)).collect();
        dead.sort_by_key(|(object, row)| (row.live, *object));
        let run_lists = dead.iter().map(|(object, row)| ToRewrite {
            key: key_of(cluster, self.group, *object),
            live_bytes: row.live,
            bytes: row.len,
        });
        self.store
            .update_report(self.group, |report| report.to_rewrite = first_listed(run_lists));
        let mut left = OBJECTS_AT_ONCE * self.service.config.cold.object;
        let mut builder = ObjectBuilder::default();
        let (began, mut unreachable) = (Instant::now(), 0);
        for (object, row) in dead {
            // Thousands may each have a few live bytes, and other groups wait.
            if row.live > left || began.elapsed() >= TURN {
                break;
            }
            let before = builder.bytes();
            if let Err(because) = self.collect_live(&view, cluster, (object, row), &mut builder).await {
                tracing::warn!(
                    group = self.group.0,
                    ?object,
                    because = because.to_string(),
                    "failed to compact an object; will retry"
                );
                unreachable += 1;
                if unreachable == UNREACHABLE_MAX {
                    break;
                }
                continue;
            }
            unreachable = 0;
            left = left.saturating_sub(builder.bytes() - before);
            if builder.bytes() >= self.service.config.cold.object {
                self.upload(std::mem::take(&mut builder)).await?;
            }
        }
        self.upload(builder).await
    }

    /// Adds the live bytes of an object; none if it is lost or damaged, which must not stop the others.
    async fn collect_live(
        &self,
        view: &crate::replication::GroupView,
        cluster: u128,
        (object, row): (ObjectId, ObjectRow),
        builder: &mut ObjectBuilder,
    ) -> Result<(), TieringError> {
        let key = Arc::from(key_of(cluster, self.group, object));
        let directory = match self.store.directory(&key).await {
            Ok(directory) => directory,
            Err(error) if error.is_for_good() => {
                tracing::warn!(group = self.group.0, %error, "cannot compact a missing or corrupt object");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        // A row may stand for several runs of the directory, never for a part of one.
        let mut seen = BTreeSet::new();
        let mut living = 0;
        for run in &directory.runs {
            let within = (run.incarnation, run.start, run.start + u64::from(run.len));
            living += self.collect_live_run(view, object, within, &mut seen, builder).await?;
        }
        // An object uploaded ahead of its command may lie further behind, if other appends came first.
        if living < row.live
            && let Some(first) = directory.runs.first()
            && directory.runs.iter().all(|run| run.incarnation == first.incarnation)
        {
            let further = (first.incarnation, first.start, u64::MAX);
            self.collect_live_run(view, object, further, &mut seen, builder).await?;
        }
        Ok(())
    }

    /// Adds the live bytes between two offsets of a stream, a page of rows at a time. Returns how many there are,
    /// without those seen before.
    async fn collect_live_run(
        &self,
        view: &crate::replication::GroupView,
        object: ObjectId,
        (incarnation, mut from, to): (u64, u64, u64),
        seen: &mut BTreeSet<(u64, Offset)>,
        builder: &mut ObjectBuilder,
    ) -> Result<u64, TieringError> {
        let mut living = 0;
        loop {
            let mut chunks: Vec<StreamChunk> = view.chunks_in_object(object, incarnation, from, to)?;
            let Some((end, _)) = chunks.last() else {
                return Ok(living);
            };
            from = end.0;
            chunks.retain(|(end, _)| seen.insert((incarnation, *end)));
            living += chunks.iter().map(|(_, chunk)| u64::from(chunk.len)).sum::<u64>();
            let mut rest = &chunks[..];
            while let Some((run_chunks, more)) = next_run(rest) {
                rest = more;
                match view.run_bytes(incarnation, run_chunks).await {
                    Ok(bytes) => builder.add(incarnation, run_chunks, bytes),
                    // It was deleted meanwhile, or can't be read: it stays where it is.
                    Err(error) => {
                        tracing::debug!(group = self.group.0, ?object, %error, "skipping data that cannot be read for compaction")
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_compacted_when_less_than_half_of_it_is_live() {
        for (live, len, dead) in [
            (0, 10, true),
            (4, 10, true),
            (5, 10, false),
            (10, 10, false),
            (1, 1, false),
        ] {
            assert_eq!(is_mostly_garbage(&ObjectRow { live, len }), dead, "{live} of {len}");
        }
    }
}
