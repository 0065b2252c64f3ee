//! Compaction: the live bytes of objects that are mostly garbage are moved into new objects. The old ones are collected
//! once nothing refers to them.
//!
//! The directory of an object says which runs are in it, the index which of them are live.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::StreamExt;
use net::rt::{self, Instant};

use super::error::TieringError;
use super::worker::{GroupRound, TURN};
use crate::ids::GroupId;
use crate::objects::{Directory, ObjectBuilder, StoredRun, StreamChunk, ToRewrite, first_listed, key_of};
use crate::replication::GroupView;
use crate::{
    keys::ObjectRow,
    stream::{NEW_INCARNATION, ObjectId},
};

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
        self.rewrite(dead).await
    }

    /// Moves the live bytes of the first of these objects into new ones, and those of as many more as a round allows.
    pub async fn rewrite(&self, objects: Vec<(ObjectId, ObjectRow)>) -> Result<(), TieringError> {
        let cluster = self.store.cluster().ok_or(TieringError::NoCluster)?;
        let view = self.service.groups.view(self.group);
        let first = objects.first().map_or(0, |(_, row)| row.live);
        let mut left = first.max(OBJECTS_AT_ONCE * self.service.config.cold.object);
        let mut builder = ObjectBuilder::default();
        let (began, mut unreachable) = (Instant::now(), 0);
        for (object, row) in objects {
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
        view: &GroupView,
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
        let (group, view) = (self.group, view.clone());
        let live = rt::blocking(move || live_runs(&view, group, (object, row), &directory)).await??;
        let runs: Vec<StoredRun> = live.keys().copied().collect();
        let mut reads = self.store.scan(&runs);
        for (incarnation, chunk) in live.into_values() {
            match reads.next().await {
                Some(Ok(bytes)) => builder.add(incarnation, &[chunk], bytes),
                Some(Err(error)) if error.is_for_good() => {
                    tracing::debug!(group = group.0, ?object, %error, "skipping data that cannot be read for compaction");
                }
                Some(Err(error)) => return Err(error.into()),
                None => break,
            }
        }
        Ok(())
    }
}

/// The live runs of an object, each with its incarnation and chunk.
type LiveRuns = BTreeMap<StoredRun, (u64, StreamChunk)>;

/// Looks up which runs of an object are live. Blocks.
fn live_runs(
    view: &GroupView,
    group: GroupId,
    (object, row): (ObjectId, ObjectRow),
    directory: &Directory,
) -> io::Result<LiveRuns> {
    let add = |live: &mut LiveRuns, incarnation: u64, mut from: u64, to: u64| loop {
        let page = view.chunks_in_object(object, incarnation, from, to)?;
        let Some((end, _)) = page.last() else {
            return io::Result::Ok(());
        };
        from = end.0;
        for (end, chunk) in page {
            let run = StoredRun::of(group, &(&chunk).into());
            live.extend(run.map(|run| (run, (incarnation, (end, chunk)))));
        }
    };
    let mut live = LiveRuns::new();
    // The body of a create was uploaded before its stream had an incarnation, so only a lower bound is recorded.
    if let Some(first) = directory
        .runs
        .first()
        .filter(|run| run.incarnation & NEW_INCARNATION != 0)
    {
        let mut next = first.incarnation ^ NEW_INCARNATION;
        while live.is_empty()
            && let Some((incarnation, end)) = view.first_chunk_from(next)?
        {
            add(&mut live, incarnation, 0, end.0.saturating_add(row.len))?;
            next = incarnation + 1;
        }
        return Ok(live);
    }
    for run in &directory.runs {
        add(&mut live, run.incarnation, run.start, run.start + u64::from(run.len))?;
    }
    // An object uploaded ahead of its command may lie further behind, if other appends came first.
    if live.keys().map(|run| u64::from(run.len)).sum::<u64>() < row.live
        && let Some(first) = directory.runs.first()
        && directory.runs.iter().all(|run| run.incarnation == first.incarnation)
    {
        add(&mut live, first.incarnation, first.start, u64::MAX)?;
    }
    Ok(live)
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
