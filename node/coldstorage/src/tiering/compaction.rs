//! Compaction: the live bytes of objects that are mostly garbage are moved into new objects. The old ones are collected
//! once nothing refers to them.
//!
//! The directory of an object says which runs are in it, the index which of them are live.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::StreamExt;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{NEW_INCARNATION, ObjectId};
use node_raftstore::keys::ObjectRow;
use node_raftstore::objects::{Directory, ObjectBuilder, StoredRun, StreamChunk, ToRewrite, first_listed, key_of};
use node_raftstore::replication::{Duty, GroupView};

use super::error::TieringError;
use super::setbacks::Setbacks;
use super::worker::{GroupRound, TURN};

/// Objects that are rewritten in a round, by size: appends and moves come first.
const OBJECTS_AT_ONCE: u64 = 4;

/// After so many unreadable objects in a row the store is unavailable, not just these.
const UNREACHABLE_MAX: u32 = 3;

/// Whether less than half of an object is live.
fn is_mostly_garbage(row: &ObjectRow) -> bool {
    row.live < row.len / 2
}

impl GroupRound<'_> {
    /// Rewrites objects that are mostly garbage, those with the fewest live bytes first. Failures are recorded in `failed`.
    pub async fn compact(&self, failed: &mut Setbacks<ObjectId>) {
        let Some(cluster) = self.store.cluster() else { return };
        let view = self.service.groups.view(self.group);
        // An object whose runs are still being committed only looks like garbage.
        let unsettled = self.service.names.unsettled(self.group, self.term);
        let objects = view.objects().into_iter();
        let objects = objects.filter(|(object, _)| !unsettled.contains(object));
        let mut dead: Vec<(ObjectId, ObjectRow)> = objects.filter(|(_, row)| is_mostly_garbage(row)).collect();
        dead.sort_by_key(|(object, row)| (row.live, *object));
        let run_lists = dead.iter().map(|(object, row)| ToRewrite {
            key: key_of(cluster, self.group, *object),
            live_bytes: row.live,
            bytes: row.len,
        });
        self.store
            .update_report(self.group, |report| report.to_rewrite = first_listed(run_lists));
        let Some(&(first, _)) = dead.first() else { return };
        let candidates: Vec<ObjectId> = dead.iter().map(|(object, _)| *object).collect();
        if let Err(because) = self.exclusively(self.rewrite(dead, failed)).await {
            self.record_failure(failed, cluster, first, &because);
        }
        let left = view.objects();
        if candidates.iter().any(|object| !left.contains_key(object)) {
            self.duty(Duty::Collection).progressed();
        }
    }

    /// Rewrites cold chunks while no other task does, once all earlier uploads are applied.
    pub(super) async fn exclusively(
        &self,
        work: impl Future<Output = Result<(), TieringError>>,
    ) -> Result<(), TieringError> {
        let _turn = self.store.rewrite_turn.lock().await;
        self.catch_up().await?;
        work.await
    }

    /// Forgets the failures of objects that have been rewritten since, or whose data has been deleted.
    pub(super) fn forget_unreferenced(&self, failed: &mut Setbacks<ObjectId>) {
        if failed.count() > 0 {
            let referenced = self.service.groups.view(self.group).objects();
            failed.retain(|object| referenced.contains_key(object));
        }
    }

    fn record_failure(&self, failed: &mut Setbacks<ObjectId>, cluster: u128, object: ObjectId, because: &TieringError) {
        tracing::warn!(
            group = self.group.0,
            ?object,
            because = because.to_string(),
            "failed to compact an object; will retry"
        );
        let cause = match because {
            // It has the key.
            TieringError::ColdRead(error) => error.to_string(),
            _ => format!(
                "cannot rewrite object {}: {because}",
                key_of(cluster, self.group, object)
            ),
        };
        failed.record(object, cause);
    }

    /// Moves the live bytes of these objects into new ones: of at least one, and of as many as a round allows. Objects that
    /// cannot be read are recorded in `failed`, and those that are there already come last.
    pub(super) async fn rewrite(
        &self,
        mut objects: Vec<(ObjectId, ObjectRow)>,
        failed: &mut Setbacks<ObjectId>,
    ) -> Result<(), TieringError> {
        let cluster = self.store.cluster().ok_or(TieringError::NoCluster)?;
        let view = self.service.groups.view(self.group);
        objects.sort_by_key(|(object, _)| failed.turn(*object));
        let budget = OBJECTS_AT_ONCE * self.service.config.cold.object;
        let mut builder = ObjectBuilder::default();
        let (began, mut moved, mut unreachable) = (Instant::now(), 0, 0);
        for (object, row) in objects {
            // Thousands may each have a few live bytes, and other groups wait.
            if moved > 0 && moved + row.live > budget || began.elapsed() >= TURN {
                break;
            }
            let before = builder.bytes();
            let collected = self.collect_live(&view, cluster, (object, row), &mut builder).await;
            moved += builder.bytes() - before;
            unreachable = match &collected {
                Err(TieringError::ColdRead(error)) if !error.is_for_good() => unreachable + 1,
                _ => 0,
            };
            if let Err(because) = collected {
                self.record_failure(failed, cluster, object, &because);
            }
            if unreachable == UNREACHABLE_MAX {
                break;
            }
            if builder.bytes() >= self.service.config.cold.object {
                self.upload(std::mem::take(&mut builder)).await?;
            }
        }
        self.upload(builder).await
    }

    /// Adds the live bytes of an object. If some of its runs are corrupt, the others are added before that is reported.
    async fn collect_live(
        &self,
        view: &GroupView,
        cluster: u128,
        (object, row): (ObjectId, ObjectRow),
        builder: &mut ObjectBuilder,
    ) -> Result<(), TieringError> {
        let key = Arc::from(key_of(cluster, self.group, object));
        let directory = self.store.directory(&key).await?;
        let (group, view) = (self.group, view.clone());
        let live = rt::blocking(move || live_runs(&view, group, (object, row), &directory)).await??;
        let runs: Vec<StoredRun> = live.keys().copied().collect();
        let (mut reads, mut corrupt) = (self.store.scan(&runs), None);
        for (incarnation, chunk) in live.into_values() {
            match reads.next().await {
                Some(Ok(bytes)) => builder.add(incarnation, &[chunk], bytes),
                Some(Err(error)) if error.is_for_good() => corrupt = Some(error),
                Some(Err(error)) => return Err(error.into()),
                None => break,
            }
        }
        corrupt.map_or(Ok(()), |error| Err(error.into()))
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
