//! Scrub of cold data: reads the heads of the referenced objects and their live runs, past the caches.
//!
//! The object store client records the damage that these reads meet, as it does for any other read.

use std::collections::BTreeSet;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::stream::StreamExt;
use net::rt::{self, Quantum};
use node_model::ids::GroupId;
use node_model::stream::ObjectId;

use super::Repairer;
use super::pace::Pace;
use crate::keys::{ChunkRef, Key, KeyRange};
use crate::objects::{ColdReadError, Store, StoredRun, key_of};
use crate::replication::state_machine::{
    StateMachine,
    rows::{PAGE, next_key},
};

/// Runs that are sorted by their location before they are read, so that neighbours share a request.
const BATCH_RUNS: Quantum = Quantum::new(4..=1 << 16);

/// A step in an S3 bucket is so many times as large. It mostly waits for the network, and its requests are concurrent.
const S3_WIDTH: usize = 8;

/// What the head of an object counts as for the rate limit: a block of the disk.
const HEAD_BYTES: u64 = 4 << 10;

/// The most incarnations that are collected of one group.
const AFFECTED_MAX: usize = 1 << 16;

/// What a pass over the chunks of a group does with a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Skip,
    Read,
    /// Its object is missing.
    Affected,
}

/// The result of such a pass.
#[derive(Default)]
pub(super) struct Verified {
    bytes: u64,
    /// The incarnations and blobs that have damaged runs.
    pub(super) affected: BTreeSet<u64>,
}

impl Verified {
    fn add_affected(&mut self, incarnation: u64) {
        if self.affected.len() < AFFECTED_MAX {
            self.affected.insert(incarnation);
        }
    }
}

impl Repairer {
    /// The object store, which all groups share.
    pub(super) fn store(&self) -> Option<&Arc<Store>> {
        self.machines.first()?.cold.as_ref()
    }

    /// One pass over the cold data of these groups. Returns how many bytes it read. Damage is recorded, and is no
    /// error.
    pub(super) async fn scrub_objects(&self, groups: &[GroupId], pace: Pace) -> io::Result<u64> {
        let machines = groups.iter().map(|group| &self.machines[group.index()]);
        let mut machines: Vec<_> = machines.filter(|machine| machine.cold.is_some()).collect();
        if let Some(released) = machines.iter().find(|machine| machine.is_released()) {
            return Err(io::Error::other(format!("group {} has left this node", released.group)));
        }
        machines.retain(|machine| !machine.state().tiers().objects().is_empty());
        let Some(store) = self.store().filter(|_| !machines.is_empty()) else {
            return Ok(0);
        };
        // A pass may take days. It begins at a random object, so that a node which restarts often still reaches all.
        let first = rt::random_u64() as usize % machines.len();
        machines.rotate_left(first);
        let objects = objects_in(machines[0], ..);
        let pivot = objects.get(rt::random_u64() as usize % objects.len().max(1)).copied();
        let mut parts = Vec::from_iter(machines.iter().map(|it| (*it, (Bound::Unbounded, Bound::Unbounded))));
        if let Some(pivot) = pivot {
            parts[0].1.0 = Bound::Included(pivot);
            parts.push((machines[0], (Bound::Unbounded, Bound::Excluded(pivot))));
        }
        let mut bytes = 0;
        for (machine, range) in parts {
            self.verify_heads(store, machine, &objects_in(machine, range), pace)
                .await?;
            let check = |run: &StoredRun| match range.contains(&run.location.object) {
                true => Check::Read,
                false => Check::Skip,
            };
            bytes += self.verify_runs(store, machine, check, pace).await?.bytes;
        }
        Ok(bytes)
    }

    /// Reads the heads of objects, and returns those that are missing. Compaction and erasure need the head, but reads of runs do not.
    pub(super) async fn verify_heads(
        &self,
        store: &Arc<Store>,
        machine: &StateMachine,
        objects: &[ObjectId],
        pace: Pace,
    ) -> io::Result<BTreeSet<ObjectId>> {
        let cluster = store.cluster().ok_or(ColdReadError::NoCluster);
        let cluster = cluster.map_err(io::Error::other)?;
        let mut missing = BTreeSet::new();
        for step in objects.chunks(width(store)) {
            let step = referenced(machine, step, |object| *object);
            let keys = step.iter().map(|object| key_of(cluster, machine.group, *object));
            let keys: Vec<Arc<str>> = keys.map(Arc::from).collect();
            let reads: Vec<_> = keys.iter().map(|key| store.directory(key)).collect();
            for (object, head) in step.into_iter().zip(pace.step(join_all(reads)).await) {
                missing.extend(matches!(head, Err(ColdReadError::Missing { .. })).then_some(object));
                is_damaged(store, head)?;
            }
            pace.pause_after(HEAD_BYTES * keys.len() as u64, &self.duties).await;
        }
        Ok(missing)
    }

    /// One pass over the cold chunks of a group.
    pub(super) async fn verify_runs(
        &self,
        store: &Arc<Store>,
        machine: &Arc<StateMachine>,
        check: impl Fn(&StoredRun) -> Check,
        pace: Pace,
    ) -> io::Result<Verified> {
        let generation = machine.state().generation();
        let (mut verified, mut batch) = (Verified::default(), Vec::new());
        let mut rest = Some(KeyRange::all_chunks(machine.group, generation));
        while let Some(range) = rest {
            let scanned = machine.clone();
            let scanning = pace.step(rt::blocking(move || scan(&scanned, range)));
            let page = self.suspects.index.observe(scanning.await.map_err(io::Error::other)?)?;
            pace.pause_after(page.bytes, &self.duties).await;
            rest = page.rest;
            for (run, incarnation) in page.runs {
                match check(&run) {
                    Check::Skip => {}
                    Check::Read => batch.push((run, incarnation)),
                    Check::Affected => verified.add_affected(incarnation),
                }
            }
            if batch.len() >= BATCH_RUNS.get() || rest.is_none() {
                self.read_batch(store, machine, std::mem::take(&mut batch), pace, &mut verified)
                    .await?;
            }
        }
        // The rest of the rows would have vanished unread.
        if machine.state().generation() != generation {
            return Err(io::Error::other("a Raft snapshot was installed during the scan"));
        }
        Ok(verified)
    }

    async fn read_batch(
        &self,
        store: &Arc<Store>,
        machine: &StateMachine,
        mut batch: Vec<(StoredRun, u64)>,
        pace: Pace,
        verified: &mut Verified,
    ) -> io::Result<()> {
        let sorting = rt::blocking(move || {
            batch.sort_unstable();
            batch
        });
        let batch = sorting.await.map_err(io::Error::other)?;
        let (mut rest, step_bytes) = (&batch[..], pace.step_bytes() * width(store) as u64);
        while !rest.is_empty() {
            let (mut count, mut bytes) = (0, 0);
            // Each run also takes a lookup under the lock of the group, so their number is limited too.
            while count < rest.len().min(PAGE.get() * width(store)) && bytes < step_bytes {
                bytes += u64::from(rest[count].0.len);
                count += 1;
            }
            let step = referenced(machine, &rest[..count], |(run, _)| run.location.object);
            rest = &rest[count..];
            let runs: Vec<StoredRun> = step.iter().map(|(run, _)| *run).collect();
            let mut reads = store.scan(&runs);
            let reading = async {
                for (_, incarnation) in &step {
                    let read = reads.next().await.expect("a scan has one result for each run");
                    if is_damaged(store, read)? {
                        verified.add_affected(*incarnation);
                    }
                }
                io::Result::Ok(())
            };
            pace.step(reading).await?;
            verified.bytes += bytes;
            self.suspects.count_scrubbed(bytes);
            pace.pause_after(bytes, &self.duties).await;
        }
        Ok(())
    }
}

fn width(store: &Store) -> usize {
    if store.is_local() { 1 } else { S3_WIDTH }
}

/// Whether a read has met damage. Fails if it says nothing about the object.
fn is_damaged<T>(store: &Store, read: Result<T, ColdReadError>) -> io::Result<bool> {
    match read {
        Ok(_) => Ok(false),
        Err(error) if store.is_damage(&error) => Ok(true),
        Err(error) => Err(io::Error::other(error)),
    }
}

fn objects_in(machine: &StateMachine, range: impl RangeBounds<ObjectId>) -> Vec<ObjectId> {
    let state = machine.state();
    let objects = state.tiers().objects().range(range);
    objects.map(|(object, _)| *object).collect()
}

/// The items whose object is still referenced. Any other may have been deleted, and would be reported as missing.
pub(super) fn referenced<T: Clone>(machine: &StateMachine, items: &[T], object: impl Fn(&T) -> ObjectId) -> Vec<T> {
    let state = machine.state();
    let objects = state.tiers().objects();
    let items = items.iter().filter(|item| objects.contains_key(&object(item)));
    items.cloned().collect()
}

/// The cold chunks among some rows.
#[derive(Default)]
struct Page {
    /// With their incarnations.
    runs: Vec<(StoredRun, u64)>,
    /// The size of the rows.
    bytes: u64,
    rest: Option<KeyRange>,
}

/// Scans rows, so it must not run on a thread of the runtime.
fn scan(machine: &StateMachine, KeyRange { from, to }: KeyRange) -> io::Result<Page> {
    let (rows, mut page) = (machine.index.scan(&from, &to, PAGE.get())?, Page::default());
    for (key, value) in &rows {
        page.bytes += (key.len() + value.len()) as u64;
        if let Key::Chunk { incarnation, .. } = Key::decode(key)? {
            let run = StoredRun::of(machine.group, &ChunkRef::decode(value)?);
            page.runs.extend(run.map(|run| (run, incarnation)));
        }
    }
    let last = rows.last().filter(|_| rows.len() == PAGE.get());
    page.rest = last.map(|(last, _)| next_key(last)).map(|from| KeyRange { from, to });
    Ok(page)
}
