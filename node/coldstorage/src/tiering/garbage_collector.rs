//! Garbage collection of objects that nothing refers to any more.
//!
//! An object of an earlier term is garbage if nothing refers to it once this leader has applied everything committed
//! before: references are committed only in the term of the upload. One of the current term may be in a command of
//! unknown outcome, and counts as garbage only in a later term. One of a later term belongs to another leader.
//!
//! Garbage stays for a grace period, for readers that are under way and nodes that lag. The period is measured by this
//! leader from when it first saw the garbage, so that no clock matters. And it stays until the backup no longer refers
//! to it, or a restored cluster would miss it. With `cold.backup_retention`, that includes the earlier backups.
//!
//! The same listing audits the group: every object that it references must be readable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::rt::{Instant, Quantum};
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_raftstore::objects::Store;
use node_raftstore::objects::key_of;
use node_raftstore::objects::{ObjectAudit, Purge, Purged, ToDelete, first_listed, object_of, prefix_of};
use node_raftstore::replication::Duty;
use storage::disk::Space;

use super::error::TieringError;
use super::local_space::GarbageTiming;
use super::setbacks::Setbacks;
use crate::backup::{GroupRetention, object_audit, publish_object_audit, retained_from_now};

/// Objects that are deleted at the same time.
const AT_ONCE: Quantum = Quantum::new(1..=8);

/// How long the barrier may take.
const DEADLINE: Duration = Duration::from_secs(5);

/// The longest pause between two listings while objects are missing, so that the status soon shows their return.
const RECHECK: Duration = Duration::from_secs(60);

/// The garbage of one group, as its leader knows it in one term.
#[derive(Debug, Default)]
pub struct GarbageCollector {
    /// When the objects were last listed.
    listed_at: Option<Instant>,
    /// How long that took.
    listing: Duration,
    /// Whether it lacked referenced objects.
    has_missing: bool,
    /// The least free space at a listing since there was no garbage. What was found on a low disk goes early, also once other groups
    /// have made space.
    least_space: Option<Space>,
    /// Since when each object is known to be garbage, and the last entry applied by then.
    garbage: BTreeMap<ObjectId, (Instant, u64)>,
    /// Objects that are to be deleted now.
    due: VecDeque<ObjectId>,
    /// Garbage whose last deletion has failed. It is due again after each listing.
    undeleted: Setbacks<ObjectId>,
    /// How many objects have waited for the backup for longer than a backup may take.
    held_by_backup: usize,
    /// The last purge, and what is left of the garbage of its first listing.
    purging: Option<(Purge, BTreeSet<ObjectId>)>,
}

impl GarbageCollector {
    /// Whether it is time to list the objects.
    pub(super) fn is_due(&self, service: &Service) -> bool {
        let limit = if self.has_missing { RECHECK } else { Duration::MAX };
        self.listed_at
            .is_none_or(|listed_at| listed_at.elapsed() >= self.timing(service).sweep_every.min(limit))
    }

    /// Whether a backup on request has found otherwise since the last listing. The status then follows without waiting
    /// for the next one.
    fn is_contradicted(&self, store: &Store, group: GroupId) -> bool {
        store.with_backup_state(group, |state| match &state.objects_checked {
            Some((at, _)) if Some(*at) <= self.listed_at => false,
            Some((_, ObjectAudit::Missing { .. })) => !self.has_missing,
            Some((_, ObjectAudit::Complete)) => self.has_missing,
            _ => false,
        })
    }

    fn timing(&self, service: &Service) -> GarbageTiming {
        GarbageTiming::new(&service.config.cold, self.space(service), self.listing)
    }

    fn space(&self, service: &Service) -> Option<Space> {
        let earlier = self.least_space.filter(|_| !self.garbage.is_empty());
        let spaces = earlier.into_iter().chain(service.groups.journal().space());
        spaces.min_by_key(|space| space.free)
    }

    /// Finds garbage, if it is time to, and deletes what has been garbage for long enough. Deletion stops after `turn` and resumes at
    /// the next call, because a large stream leaves a hundred thousand objects, and other groups wait meanwhile.
    ///
    /// # Errors
    /// If nothing can be deleted. An object that cannot be deleted is [recorded](Self::undeleted) instead.
    pub async fn collect(
        &mut self,
        service: &Arc<Service>,
        store: &Arc<Store>,
        group: GroupId,
        term: u64,
        turn: Duration,
    ) -> Result<(), TieringError> {
        // The listing is also the audit, so it does not wait until a long queue of deletions is empty.
        let is_purging = self.due.is_empty() && store.active_purge().is_some();
        if self.is_due(service) || is_purging || self.is_contradicted(store, group) {
            self.find(service, store, group, term).await.inspect_err(|because| {
                let because = because.to_string();
                tracing::debug!(
                    group = group.0,
                    because,
                    "failed to list unreferenced objects; will retry"
                );
            })?;
        }
        if !self.due.is_empty() {
            self.delete(service, store, group, turn).await?;
        }
        match self.held_by_backup {
            0 => Ok(()),
            count => Err(TieringError::Blocked(format!(
                "waiting for the backup, which still refers to {count} unreferenced objects"
            ))),
        }
    }

    /// The objects whose last deletion has failed.
    #[must_use]
    pub fn undeleted(&self) -> &Setbacks<ObjectId> {
        &self.undeleted
    }

    /// How many objects should have been deleted by now.
    pub(super) fn backlog(&self) -> usize {
        let first_attempts = self.due.iter().filter(|object| !self.undeleted.contains(**object));
        first_attempts.count() + self.undeleted.count() + self.held_by_backup
    }

    /// Lists the objects, and finds those to delete.
    async fn find(
        &mut self,
        service: &Arc<Service>,
        store: &Arc<Store>,
        group: GroupId,
        term: u64,
    ) -> Result<(), TieringError> {
        // Entries before this one are in the backup.
        let written = has_backup(service).then(|| store.recorded(group));
        let grace = self
            .timing(service)
            .grace
            .max(service.membership.longest_declared("cold.grace"));
        let (purge, was_due) = (store.active_purge(), self.is_due(service));
        let is_written = |index: u64| written.is_none_or(|next| next > index);
        let cluster = store.cluster().ok_or(TieringError::NoCluster)?;
        let retention = GroupRetention { store, cluster, group };
        let listed = async {
            let names = self.list(service, store, cluster, group, term).await;
            let names = names.inspect_err(|error| service.groups.duties().of(Duty::Audit, group).blocked(error))?;
            let garbage = self
                .garbage
                .iter()
                .map(|(object, (_, index))| (*object, is_written(*index)))
                .collect();
            Ok::<_, TieringError>(retention.advance(service, &names, garbage).await?)
        };
        let retained = listed.await?;
        // The listings of a purge must not postpone compaction.
        if purge.is_none() || was_due {
            self.listed_at = Some(Instant::now());
        }
        self.purging.take_if(|(last, _)| Some(&*last) != purge.as_ref());
        if let Some(purge) = purge {
            self.publish_purge(service, store, group, purge, &retained);
        }
        let grace = |object: &ObjectId| match &self.purging {
            Some((purge, left)) if left.contains(object) => purge.grace.min(grace),
            _ => grace,
        };
        let to_delete = self.garbage.iter().map(|(object, (since, index))| {
            let is_in_backup = !is_written(*index) || retained.contains(object);
            ToDelete::new(key_of(cluster, group, *object), *since + grace(object), is_in_backup)
        });
        store.update_report(group, |report| {
            report.dead_objects = self.garbage.len() as u64;
            report.to_delete = first_listed(to_delete);
        });
        self.due = self
            .garbage
            .iter()
            .filter(|(object, (since, index))| since.elapsed() >= grace(object) && is_written(*index))
            .map(|(object, _)| *object)
            .filter(|object| !retained.contains(object))
            .collect();
        debug_assert!(
            self.due.iter().all(|object| object.term <= term),
            "group {group} would delete the upload of a later leader"
        );
        let due = self.due.make_contiguous();
        // They are in the order of the map.
        self.undeleted.retain(|object| due.binary_search(object).is_ok());
        due.sort_by_key(|object| self.undeleted.turn(*object));
        let backup_period = Duty::Backup.period(&service.config);
        let held = self
            .garbage
            .iter()
            .filter(|(object, (since, index))| !is_written(*index) && since.elapsed() > grace(object) + backup_period);
        self.held_by_backup = held.count();
        Ok(())
    }

    fn publish_purge(
        &mut self,
        service: &Service,
        store: &Store,
        group: GroupId,
        purge: Purge,
        retained: &BTreeSet<ObjectId>,
    ) {
        let garbage = &self.garbage;
        let (purge, left) = self
            .purging
            .get_or_insert_with(|| (purge, garbage.keys().copied().collect()));
        left.retain(|object| garbage.contains_key(object));
        let objects = match left.is_subset(retained) {
            true if left.is_empty() => Purged::Done,
            true => retained_from_now(service, group),
            false => Purged::Pending,
        };
        store.update_purge(purge, group, |progress| {
            progress.objects = objects;
            if !has_backup(service) {
                progress.files = Purged::Done;
            }
        });
    }

    /// Deletes objects, as long as the turn lasts.
    async fn delete(
        &mut self,
        service: &Arc<Service>,
        store: &Arc<Store>,
        group: GroupId,
        turn: Duration,
    ) -> Result<(), TieringError> {
        // A cluster that was given up for lost may find its bucket again, and the restored one may need what is garbage
        // here.
        let cluster = store.cluster().ok_or(TieringError::NoCluster)?;
        let owned = store.generation(cluster, |data| service.membership.is_member_directory(data));
        owned.await.inspect_err(|because| {
            tracing::warn!(
                group = group.0,
                because = because.to_string(),
                "garbage collection postponed: cannot confirm ownership of the objects"
            );
        })?;
        let (duty, mut has_warned) = (service.groups.duties().of(Duty::Collection, group), false);
        let began = Instant::now();
        while !self.due.is_empty() && began.elapsed() < turn {
            debug_assert!(
                !self
                    .due
                    .iter()
                    .take(AT_ONCE.get())
                    .any(|object| service.groups.view(group).visibly_refers_to(*object)),
                "group {group} deletes an object that it refers to"
            );
            let objects = self.due.drain(..self.due.len().min(AT_ONCE.get()));
            let deleting = objects.map(|object| async move { (object, store.delete(group, object).await) });
            for (object, deleted) in join_all(deleting).await {
                let Err(because) = deleted else {
                    tracing::debug!(group = group.0, ?object, "deleted an unreferenced object");
                    self.garbage.remove(&object);
                    self.undeleted.remove(object);
                    duty.progressed();
                    continue;
                };
                // Once in a turn, since a missing permission fails thousands of deletions.
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        group = group.0,
                        ?object,
                        because = because.to_string(),
                        "failed to delete an unreferenced object; will retry"
                    );
                }
                let cause = format!("cannot delete object {}: {because}", key_of(cluster, group, object));
                self.undeleted.record(object, cause);
            }
        }
        Ok(())
    }

    /// Updates the garbage and the audit, and returns the listing.
    async fn list(
        &mut self,
        service: &Arc<Service>,
        store: &Arc<Store>,
        cluster: u128,
        group: GroupId,
        term: u64,
    ) -> Result<Vec<String>, TieringError> {
        self.least_space = self.space(service);
        let began = Instant::now();
        // Before the listing, which may lack objects that are uploaded meanwhile.
        let referenced = service.groups.view(group).objects();
        let listing = store
            .list(&prefix_of(cluster, group), None)
            .await
            .inspect_err(|error| {
                publish_object_audit(service, store, group, ObjectAudit::Failed(error.to_string()));
            })?;
        self.listing = began.elapsed();
        let mut defects = store.defects(cluster, group, &referenced, &listing).await;
        let names: Vec<String> = listing.into_iter().map(|object| object.key).collect();
        let stored: Vec<ObjectId> = names.iter().filter_map(|key| object_of(cluster, group, key)).collect();
        // After the list, and before the rows: each object uploaded by now is either an open name or in the rows.
        let unsettled = service.names.unsettled(group, term);
        // After the list, so that everything committed by then has been applied here.
        let deadline = Instant::now() + DEADLINE;
        let index = service.groups.read_index(group, deadline).await?;
        service.groups.wait_applied(group, index).await?;
        let in_use = service.groups.view(group).objects();
        let applied = service.groups.applied(group).map_or(0, |applied| applied.index);
        // After the rows: a former leader may have released its replica, which refers to no object.
        if service.groups.leading_term(group) != Some(term) || !service.groups.is_local(group) {
            return Err(TieringError::LeadershipLost);
        }
        let is_garbage = |object: &ObjectId| {
            !in_use.contains_key(object) && (object.term < term || object.term == term && !unsettled.contains(object))
        };
        let now = Instant::now();
        let garbage: Vec<ObjectId> = stored.into_iter().filter(is_garbage).collect();
        let before = std::mem::take(&mut self.garbage);
        self.garbage = garbage
            .into_iter()
            .map(|object| (object, before.get(&object).copied().unwrap_or((now, applied))))
            .collect();
        defects.retain(|object, _| in_use.contains_key(object));
        self.has_missing = !defects.is_empty();
        publish_object_audit(service, store, group, object_audit(cluster, group, &defects));
        Ok(names)
    }
}

/// Whether any member backs up. A leader that does not must still keep what the backup of the others refers to.
fn has_backup(service: &Service) -> bool {
    !service.membership.longest_declared("cold.record_every").is_zero()
}
