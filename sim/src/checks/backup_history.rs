//! With `cold.backup_retention`: records the states of the groups, and compares restores to earlier times with them.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use node::Node;
use node::access::Revoked;
use node::backup::restore::{Deletions, Extraction, RestoreError, Scratch, Target, prepare_clone};
use node::backup::{BackupFiles, back_up_now};
use node::config::Config;
use node::identity::UniqueId;
use node::ids::GroupId;
use node::replication::GroupView;
use node::stream::{Offset, StreamName, StreamRow};
use rand::RngExt;
use rand::seq::IteratorRandom;
use storage::cold::ColdStore;

use super::fault::Fault;
use super::{Cluster, Exemption};
use crate::clock::EPOCH_MS;
use crate::cold::SimulatedColdStore;
use crate::disk::SimulatedDisk;
use crate::engine::HostId;
use crate::events::EventSink;
use crate::index::SimulatedIndex;
use crate::invariant::Violation;
use crate::invariant::point_in_time_restore::{GroupState, NAME, Streams, check};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How much of its retention a time must have left to be restorable after the loss of a running cluster.
const MARGIN_MS: u64 = 2000;

type Checked<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The model.
#[derive(Default)]
pub(super) struct BackupHistory {
    /// By era, which is the number of earlier rollbacks, and group.
    states: BTreeMap<(usize, GroupId), Vec<GroupState>>,
    /// When each era was known to be in the restorable period.
    began_ms: BTreeMap<usize, u64>,
    /// Whether any log has been purged.
    has_purged: bool,
    /// The last entry of each group in the last restore to a time.
    pub(super) rewound_to: BTreeMap<GroupId, u64>,
    /// The revocations that are known to be backed up.
    revoked: Revoked,
    /// When all nodes were lost, until the restore is complete.
    pub(super) lost_ms: Option<u64>,
}

/// The streams of a group. What forks inherit is omitted: a restore reconciles it with other groups.
fn state_of(view: &GroupView, index: u64) -> Checked<GroupState> {
    let (mut streams, time_ms) = (Streams::new(), view.now_ms());
    view.each_stream(|name, row| {
        let start = row
            .base
            .as_ref()
            .map_or(row.earliest, |base| base.offset.max(row.earliest));
        // Any command removes an expired stream, also one of the reconciliation.
        if !row.is_tombstone && !row.is_expired(time_ms) {
            streams.insert(
                name.clone(),
                (row.incarnation, start.0..row.tail.0, row.closed.is_some()),
            );
        }
        Ok(())
    })?;
    Ok(GroupState {
        index,
        time_ms,
        streams,
    })
}

impl Cluster {
    /// Whether `cold.backup_retention` is set. The cluster may get its S3 bucket later.
    #[must_use]
    pub fn retains_backups(&self) -> bool {
        self.0.shape.config.cold.backup_retention > Some(Duration::ZERO)
    }

    /// Adds the state of a replica to the model, if no other has reached it.
    pub(super) fn record_group_state(&self, node: &Node, group: GroupId) {
        self.check_restarted_ttls(node, group);
        if !self.retains_backups() {
            return;
        }
        let has_purged = !node.groups().log_contains(group, 0);
        self.state().backups.has_purged |= has_purged;
        let (view, key) = (node.groups().view(group), (self.rollbacks().len(), group));
        let last = || Some(self.state().backups.states.get(&key)?.last()?.index);
        if let Some(index) = view.applied_next().checked_sub(1).filter(|index| Some(*index) > last())
            && let Ok(state) = state_of(&view, index)
            // The task may have been suspended at a lock.
            && view.applied_next() == index + 1
            && Some(index) > last()
        {
            self.state().backups.states.entry(key).or_default().push(state);
        }
    }

    /// The true time, in Unix milliseconds.
    #[must_use]
    pub fn true_time_ms(&self) -> u64 {
        EPOCH_MS + self.0.control.now_ns() / 1_000_000
    }

    /// Waits until the restorable period has begun.
    pub async fn wait_for_restorable_period(&self) {
        while self.period_in(&self.copy_of_store().await).await.is_err() {
            self.sleep(POLL_INTERVAL).await;
        }
        let began_ms = self.true_time_ms();
        self.state().backups.began_ms.insert(0, began_ms);
    }

    /// Asks a node for a backup, and returns whether it succeeded. It must then have all that was applied before.
    pub async fn check_backup_on_request(&self) -> bool {
        let id = self.rng().random_range(1..=self.0.shape.nodes);
        let Some(node) = self.machine(id).node().filter(|_| !self.is_restoring()) else {
            return false;
        };
        let applied = self.highest_applied();
        let request = async move { back_up_now(node.service()).await };
        if let Ok(Ok(())) = self
            .0
            .control
            .spawn_on(self.machine(id).host, "backup now", request)
            .await
        {
            self.expect_backed_up(&applied, "a requested backup");
            return true;
        }
        false
    }

    /// Stops all nodes of a healthy cluster, which must complete its backup.
    pub async fn stop_as_planned(&self) {
        let (nodes, applied) = (self.0.shape.nodes, self.highest_applied());
        let (first, pause_ms) = (self.draw(0, nodes.into()) as u32, self.draw(0, 200));
        if let Some(node) = self
            .machine(self.storage_members()[0])
            .node()
            .filter(|_| self.has_intact_store())
        {
            let revoked = Revoked::clone(&node.access().revoked());
            self.state().backups.revoked = revoked;
        }
        for nth in 0..nodes {
            self.stop(1 + (first + nth) % nodes);
            self.sleep(Duration::from_millis(pause_ms)).await;
        }
        while self.is_stopping() {
            self.sleep(POLL_INTERVAL).await;
        }
        self.expect_backed_up(&applied, "a planned stop");
    }

    /// The tokens that must stay revoked after any restore.
    #[must_use]
    pub fn backed_up_revocations(&self) -> Revoked {
        self.state().backups.revoked.clone()
    }

    fn expect_backed_up(&self, applied: &BTreeMap<u32, u64>, event: &str) {
        if let Some(gap) = self.backup_gap(applied)
            && self.has_intact_store()
        {
            self.record_violation(Violation::new("backup-completeness", format!("after {event}, {gap}")));
        }
    }

    /// Whether the cluster has a backup that no other program is deleting, and no diverged replica has written.
    pub(super) fn has_intact_store(&self) -> bool {
        let has_lost_objects = !self.state().lifecycle.vanished.is_empty();
        self.has_backup() && !has_lost_objects && !self.may_have_diverged()
    }

    fn has_lost_objects(&self) -> bool {
        self.state().injected_faults.iter().any(|(_, fault)| {
            matches!(
                fault,
                Fault::LoseObjects | Fault::TruncateObjects | Fault::ArchiveObjects
            )
        })
    }

    /// Whether any fault was injected, other than planned moves of replicas and leaders.
    fn has_had_failures(&self) -> bool {
        let is_planned = |fault: &Fault| {
            matches!(
                fault,
                Fault::MoveReplica(_) | Fault::AddNode | Fault::SetVoters { .. } | Fault::TransferLeadership(_)
            ) || fault.is_repair()
        };
        self.state().injected_faults.iter().any(|(_, fault)| !is_planned(fault))
    }

    /// Whether the period must have every time since it began, within the retention.
    fn has_full_period(&self) -> bool {
        !self.exempt_if(
            !self.has_right_clocks() || self.has_lost_objects(),
            Exemption::ShortenedPeriod,
        )
    }

    /// A random time of an era, up to `end_ms`, to which a restore must succeed.
    pub async fn restorable_time(&self, era: usize, end_ms: u64) -> Option<u64> {
        let gaps = self.deletions_in(&self.copy_of_store().await).await.ok()?.gaps;
        let began_ms = *self.state().backups.began_ms.get(&era)?;
        let starts = gaps.into_iter().map(|(_, (_, to_ms))| to_ms);
        let from_ms = starts.fold(began_ms.max(self.expired_ms() + MARGIN_MS), u64::max);
        (from_ms <= end_ms && self.has_full_period()).then(|| self.draw(from_ms, end_ms))
    }

    /// The configuration, a copy of the store and the cluster id for an undo; `None` unless the restorable period has
    /// every time from this one on.
    pub async fn backup_since(&self, since_ms: u64) -> Option<(Config, Arc<dyn ColdStore>, Option<UniqueId>)> {
        let store = self.copy_of_store().await;
        let search = self.deletions_in(&store).await.ok()?;
        let is_covered = search.has_period
            && search.since_ms < since_ms
            && search.gaps.iter().all(|(_, (_, to_ms))| *to_ms < since_ms);
        let (config, target) = self.restore_arguments(None);
        let store: Arc<dyn ColdStore> = store.mount();
        (is_covered && self.has_intact_store() && self.has_full_period()).then_some((config, store, target.cluster))
    }

    /// The time whose retention ends now.
    fn expired_ms(&self) -> u64 {
        self.true_time_ms()
            - self
                .0
                .shape
                .config
                .cold
                .backup_retention
                .unwrap_or_default()
                .as_millis() as u64
    }

    async fn deletions_in(&self, store: &SimulatedColdStore) -> Result<Deletions, RestoreError> {
        let (config, target) = self.restore_arguments(None);
        Deletions::open(&config, store.mount(), target.cluster, 0, self.true_time_ms()).await
    }

    /// Replays a copy of the store to a random time of the period, and compares that with the model.
    pub async fn check_random_restore(&self) {
        if self.has_intact_store()
            && let Err(error) = self.restore_copy().await
        {
            self.record_violation(Violation::new(NAME, error.to_string()));
        }
    }

    /// Checks the running cluster, which was restored to a time after it was lost at `lost_ms`.
    pub fn check_restored_to(&self, at_ms: u64, lost_ms: u64) {
        for group in GroupId::all(self.0.shape.groups) {
            let time_by = |era, ms| {
                let state = self.state();
                let states = state.backups.states.get(&(era, group))?;
                states.iter().map(|state| state.time_ms).rfind(|time| *time <= ms)
            };
            let (expected, restored) = (
                time_by(self.era_at(at_ms), at_ms),
                time_by(self.rollbacks().len(), lost_ms),
            );
            if !(expected..=Some(at_ms)).contains(&restored) {
                let because =
                    format!("restored to {at_ms}, group {group} is as of {restored:?} instead of {expected:?}");
                self.record_violation(Violation::new(NAME, because));
            }
        }
    }

    /// The last era that was known to be restorable at a time.
    fn era_at(&self, at_ms: u64) -> usize {
        let state = self.state();
        let last = state.backups.began_ms.iter().rfind(|(_, ms)| **ms <= at_ms);
        last.map_or(0, |(era, _)| *era)
    }

    async fn restore_copy(&self) -> Checked {
        let (era, is_restoring, now_ms) = (self.rollbacks().len(), self.is_restoring(), self.true_time_ms());
        let began_ms = self.state().backups.began_ms.values().next().copied();
        let promised_ms = began_ms
            .filter(|_| self.has_full_period())
            .map(|ms| ms.max(self.expired_ms()));
        let store = self.copy_of_store().await;
        let (from_ms, to_ms) = match self.period_in(&store).await {
            Err(_) if promised_ms.is_none() => return Ok(()),
            period => period?,
        };
        if let Some(promised_ms) = promised_ms.filter(|ms| from_ms > *ms) {
            return Err(format!("the period begins at {from_ms}, after {promised_ms}").into());
        }
        // A random time would rarely fall into a short gap.
        let gaps = self.deletions_in(&store).await?.gaps;
        let has_purged = self.state().backups.has_purged;
        let may_have_gaps = has_purged && self.has_had_failures() || self.has_lost_objects();
        if !gaps.is_empty() && !self.exempt_if(may_have_gaps, Exemption::ShortenedPeriod) {
            return Err(format!("the period has gaps, although no log was purged during failures: {gaps:?}").into());
        }
        let at_ms = match self.draw(0, 5) {
            0 => None,
            1 | 2 => Some(from_ms),
            3 => Some(self.draw(from_ms, to_ms)),
            _ => Some(
                self.commit_time_in(from_ms + 1, to_ms)
                    .map_or(to_ms, |ms| ms - self.draw(0, 1)),
            ),
        };
        // Until a restored cluster has backed up a group, a restore yields that of an earlier era.
        let first_era = promised_ms.map_or(0, |_| self.era_at(at_ms.unwrap_or(now_ms)));
        let (config, mut target) = self.restore_arguments(at_ms);
        let files = BackupFiles::among(target.cluster.map_or(0, |id| id.0), store.objects().keys());
        let mut source = store.clone();
        if at_ms.is_none() {
            source = self.empty_store();
            prepare_clone(
                &config,
                self.scratch().disk,
                store.mount(),
                source.mount(),
                self.restore_request(target, to_ms),
                &mut (),
            )
            .await?;
            target = Target::default();
        }
        let restored = match self.replay(&source, target).await {
            Err(RestoreError::Gap { .. }) if !gaps.is_empty() => return Ok(()),
            Err(RestoreError::DuringRestore { .. }) if first_era < era => return Ok(()),
            restored => restored.map_err(|error| format!("restore to {at_ms:?}: {error}"))?,
        };
        let is_current = |group| files.generation(group) == Some(restored.found.generation);
        if !is_restoring && GroupId::all(self.0.shape.groups).all(is_current) {
            self.state().backups.began_ms.entry(era).or_insert(now_ms);
        }
        // The chain is that of the last era. A gap may begin with entries that have the time of their predecessor.
        let files = Some(&files).filter(|_| first_era == era && gaps.is_empty());
        let compared = self.compare(&restored, files, first_era..=era).await;
        restored.groups.shutdown().await;
        compared.map_err(|error| format!("restore to {at_ms:?}: {error}").into())
    }

    fn draw(&self, min: u64, max: u64) -> u64 {
        self.rng().random_range(min..=max)
    }

    fn commit_time_in(&self, from_ms: u64, to_ms: u64) -> Option<u64> {
        let state = self.state();
        let times = state.backups.states.values().flatten().map(|state| state.time_ms);
        times
            .filter(|time_ms| (from_ms..=to_ms).contains(time_ms))
            .choose(&mut *self.rng())
    }

    /// The period, as the rejection of a time outside of it names it.
    async fn period_in(&self, store: &SimulatedColdStore) -> Checked<(u64, u64)> {
        let at_ms = self.draw(0, 1) * 100 * EPOCH_MS;
        match self.replay(store, self.restore_arguments(Some(at_ms)).1).await {
            Err(RestoreError::OutsidePeriod { from_ms, to_ms, .. }) => Ok((from_ms, to_ms)),
            Err(error) => Err(error.into()),
            Ok(_) => Err(format!("time {at_ms} is outside the period, but was restored").into()),
        }
    }

    /// Each group must equal the model of one of these eras, and lack no earlier entry of these files.
    async fn compare(
        &self,
        restored: &Extraction,
        files: Option<&BackupFiles>,
        eras: RangeInclusive<usize>,
    ) -> Checked {
        let at_ms = restored.found.at_ms.unwrap_or(u64::MAX);
        for end in &restored.found.groups {
            let (group, view) = (end.group, restored.groups.view(end.group));
            let state = state_of(&view, end.index)?;
            let backed_up = files.and_then(|files| files.chain(group).end());
            let check_in = |era| {
                let models = &mut self.state().backups.states;
                check(
                    models.entry((era, group)).or_default(),
                    at_ms,
                    backed_up.unwrap_or(0),
                    &state,
                )
            };
            if let Some(Err(difference)) = eras.clone().map(check_in).reduce(Result::or) {
                return Err(format!("group {group}: {difference}").into());
            }
            for name in state.streams.keys() {
                read_all(restored, name, &*view.row(name)?.ok_or("a listed stream has no row")?).await?;
            }
        }
        Ok(())
    }

    async fn replay(&self, store: &SimulatedColdStore, target: Target) -> Result<Extraction, RestoreError> {
        let (config, _) = self.restore_arguments(None);
        Box::pin(Extraction::open(
            &config,
            self.scratch(),
            store.mount(),
            target,
            &mut (),
        ))
        .await
    }

    /// An empty disk and index, outside of the cluster.
    #[must_use]
    pub fn scratch(&self) -> Scratch {
        let (rng, events) = (
            self.0.control.rng().fork("scratch"),
            EventSink::for_host(&self.0.control, HostId::WORLD),
        );
        Scratch {
            disk: SimulatedDisk::new(&rng, events.clone()).mount(),
            index: SimulatedIndex::new(&rng, events).mount(),
            clock: self.0.outsider.clock.mount(),
        }
    }
}

/// Reads a stream and its snapshot, which verifies their checksums.
async fn read_all(restored: &Extraction, name: &StreamName, row: &StreamRow) -> Checked {
    let mut offset = row.earliest;
    while offset < row.tail {
        offset = Offset(offset.0 + restored.read(name, row, offset).await?.len() as u64);
    }
    restored.read_snapshot(name, row).await?;
    Ok(())
}
