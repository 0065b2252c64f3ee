//! Losses: stream data that is known to be unreadable, until it is repaired or its streams are deleted.
//!
//! Reads and scrubs only record damage. A review reads the damaged objects again, forgets those that are intact or
//! unreferenced, and finds the names of the affected streams. The worker does the rechecks of the journal.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use net::rt;
use node_model::stream::ObjectId;
use storage::disk::Disk;

use super::Repairer;
use super::marks::{self, Mark};
use super::object_scrub::{Check, referenced};
use super::pace::Pace;
use super::reviews::name_streams;
use crate::objects::StoredRun;
use crate::replication::state_machine::StateMachine;

/// The pause between two reviews while there is damage.
const REVIEW_EVERY: Duration = Duration::from_secs(5);

/// The stream data that a node is known to be unable to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    /// Damaged objects that its groups refer to.
    pub objects: u64,
    /// For each affected group, a clause with the cause and the streams.
    pub descriptions: Vec<String>,
}

/// Takes over the damage that the previous process has recorded. Returns the task that reviews all damage from now on.
pub(in crate::replication) async fn resume(repairer: Arc<Repairer>, disk: Arc<dyn Disk>) -> BoxFuture<'static, ()> {
    let stored = marks::load(disk.clone()).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the list of corrupt data; run `holdfast cluster scrub`");
        BTreeSet::new()
    });
    for mark in &stored {
        match *mark {
            Mark::Journal(extent) => repairer.suspects.inherit(extent),
            Mark::Object(group, object) => {
                if let Some((machine, store)) = repairer.machines.get(group.index()).zip(repairer.store()) {
                    let end = machine.log.state().end();
                    repairer.reviews.log_ends.acquire().insert(group, end);
                    store.damage().inherit(group, object);
                }
            }
        }
    }
    Box::pin(watch(repairer, disk, stored))
}

/// Reviews damage as soon as it is found, and until it is gone. `stored` is what the file lists.
async fn watch(repairer: Arc<Repairer>, disk: Arc<dyn Disk>, mut stored: BTreeSet<Mark>) {
    loop {
        // Also before the review, which may take long.
        repairer.store_marks(&disk, &mut stored).await;
        let remains = repairer.review_losses().await;
        repairer.store_marks(&disk, &mut stored).await;
        let in_store = async {
            match repairer.store() {
                Some(store) => store.damage().grown().await,
                None => std::future::pending().await,
            }
        };
        let found = rt::race(in_store, repairer.suspects.wait_for_loss());
        if remains || !stored.is_empty() {
            let _elapsed = rt::timeout(REVIEW_EVERY, found).await;
        } else {
            found.await;
        }
    }
}

impl Repairer {
    pub(crate) fn losses(&self) -> Losses {
        let mut losses = Losses::default();
        for machine in &self.machines {
            let (group, objects) = (machine.group, damaged_objects(machine));
            losses.objects += objects.len() as u64;
            let in_store = objects.first().map(|(_, cause)| {
                let count = objects.len();
                format!("{cause} (damaged objects in group {group}: {count})")
            });
            let in_journal = !self.suspects.affected(group).is_empty();
            let in_journal = in_journal.then(|| format!("the journal has corrupt data of group {group}"));
            let mut parts: Vec<String> = in_store.into_iter().chain(in_journal).collect();
            if parts.is_empty() {
                continue;
            }
            let affected = self.reviews.affected.acquire().get(&group).cloned();
            if let Some(affected) = affected.filter(|affected| !affected.names.is_empty()) {
                let others = (affected.unnamed > 0).then(|| format!(" and at least {} more", affected.unnamed));
                let (names, others) = (affected.names.join(", "), others.unwrap_or_default());
                parts.push(format!("affected streams: {names}{others}"));
            }
            losses.descriptions.push(parts.join("; "));
        }
        losses
    }

    /// Reviews all groups. Returns whether damage remains, or may remain.
    pub(crate) async fn review_losses(&self) -> bool {
        let _turn = self.reviews.turn.lock().await;
        let mut remains = false;
        for machine in &self.machines {
            remains |= self.review(machine).await.unwrap_or_else(|error| {
                tracing::debug!(group = machine.group.0, %error, "failed to recheck damaged data; will retry");
                true
            });
        }
        remains
    }

    async fn review(&self, machine: &Arc<StateMachine>) -> io::Result<bool> {
        let group = machine.group;
        let mut incarnations = self.recheck_objects(machine).await?;
        incarnations.extend(self.suspects.affected(group));
        let remains = !incarnations.is_empty();
        let known = self.reviews.affected.acquire().get(&group).cloned().unwrap_or_default();
        // The index has no key from an incarnation to its stream, so the names take a scan of all streams.
        if known.incarnations != incarnations {
            let (scanned, all) = (machine.clone(), self.machines.clone());
            let naming = Pace::Unlimited.step(rt::blocking(move || name_streams(&scanned, &all, incarnations)));
            let affected = self.suspects.index.observe(naming.await.map_err(io::Error::other)?)?;
            self.reviews.affected.acquire().insert(group, Arc::new(affected));
        }
        // A concurrent read may have failed in an object that the recheck has found intact.
        Ok(remains || self.store().is_some_and(|it| !it.damage().objects(group).is_empty()))
    }

    /// Reads the damaged objects of a group again, and returns the incarnations that they still affect.
    async fn recheck_objects(&self, machine: &Arc<StateMachine>) -> io::Result<BTreeSet<u64>> {
        let Some(store) = &machine.cold else {
            return Ok(BTreeSet::new());
        };
        let (suspect, mut affected) = (store.damage().begin_recheck(machine.group), BTreeSet::new());
        if suspect.is_empty() {
            return Ok(affected);
        }
        // After a crash, the index lacks the latest references until the log is applied again. A leader may also
        // truncate the log meanwhile.
        let end_at_start = self.reviews.log_ends.acquire().get(&machine.group).copied();
        let is_behind =
            end_at_start.is_some_and(|end| machine.applied_lower_bound() < end.min(machine.log.state().end()));
        if !damaged_objects(machine).is_empty() {
            let with_head = suspect.iter().filter(|(_, range)| range.start == 0);
            let with_head: Vec<ObjectId> = with_head.map(|(object, _)| *object).collect();
            let missing = self.verify_heads(store, machine, &with_head, Pace::Unlimited).await?;
            let check = |run: &StoredRun| match suspect.get(&run.location.object) {
                _ if missing.contains(&run.location.object) => Check::Affected,
                Some(range) if range.contains(&run.location.offset) => Check::Read,
                _ => Check::Skip,
            };
            affected = self.verify_runs(store, machine, check, Pace::Unlimited).await?.affected;
        }
        if !is_behind {
            store.damage().finish_recheck(machine.group, &suspect);
        }
        Ok(affected)
    }

    async fn store_marks(&self, disk: &Arc<dyn Disk>, stored: &mut BTreeSet<Mark>) {
        let mut current: BTreeSet<Mark> = self.suspects.without_copy().into_iter().map(Mark::Journal).collect();
        for group in self.machines.iter().map(|machine| machine.group) {
            let objects = self.store().into_iter().flat_map(|store| store.damage().objects(group));
            current.extend(objects.map(|(object, _)| Mark::Object(group, object)));
        }
        if current != *stored {
            match marks::store(disk.clone(), &current).await {
                Ok(()) => *stored = current,
                Err(error) => tracing::warn!(%error, "failed to store the list of corrupt data; will retry"),
            }
        }
    }
}

/// The damaged objects that a group refers to, each with the error of a read.
fn damaged_objects(machine: &StateMachine) -> Vec<(ObjectId, String)> {
    let known = machine.cold.as_ref().map(|store| store.damage().objects(machine.group));
    // Without damage, the status does not take the lock of the group.
    let known = known.filter(|known| !known.is_empty());
    known.map_or_else(Vec::new, |known| referenced(machine, &known, |(object, _)| *object))
}
