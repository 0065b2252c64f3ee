//! With `cold.backup_retention`: records the states of the groups, and compares restores to earlier times with them.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use node::Node;
use node::backup::restore::{Deletions, Extraction, RestoreError, Scratch, Target, prepare_clone};
use node::backup::{BackupFiles, back_up_now};
use node::ids::GroupId;
use node::replication::GroupView;
use node::stream::{Offset, StreamName, StreamRow};
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::Cluster;
use crate::clock::EPOCH_MS;
use crate::cold::SimulatedColdStore;
use crate::disk::SimulatedDisk;
use crate::engine::HostId;
use crate::events::EventSink;
use crate::index::SimulatedIndex;
use crate::invariant::Violation;
use crate::invariant::point_in_time_restore::{GroupState, NAME, Streams, check};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Checked<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The model.
#[derive(Default)]
pub(super) struct BackupHistory {
    /// By generation and group.
    states: BTreeMap<(u64, GroupId), Vec<GroupState>>,
    /// When the period was known to have begun.
    began_ms: u64,
    /// The last entry of each group in the last restore to a time.
    pub(super) rewound_to: BTreeMap<GroupId, u64>,
}

/// The streams of a group. What forks inherit is omitted: a restore reconciles it with other groups.
fn state_of(view: &GroupView, index: u64) -> Checked<GroupState> {
    let mut streams = Streams::new();
    view.each_stream(|name, row| {
        let start = row
            .base
            .as_ref()
            .map_or(row.earliest, |base| base.offset.max(row.earliest));
        if !row.is_tombstone {
            streams.insert(
                name.clone(),
                (row.incarnation, start.0..row.tail.0, row.closed.is_some()),
            );
        }
        Ok(())
    })?;
    Ok(GroupState {
        index,
        time_ms: view.now_ms(),
        streams,
    })
}

impl Cluster {
    /// Adds the state of a replica to the model, if no other has reached it.
    pub(super) fn record_group_state(&self, node: &Node, group: GroupId) {
        if self.0.shape.config.cold.retention().is_none() {
            return;
        }
        let (view, key) = (
            node.groups().view(group),
            (node.service().membership.restore_count(), group),
        );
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
        self.state().backups.began_ms = began_ms;
    }

    /// Asks a node for a backup. If it succeeds, the backup must have everything that was applied before.
    pub async fn check_backup_on_request(&self) {
        let id = self.rng().random_range(1..=self.0.shape.nodes);
        let Some(node) = self.machine(id).node() else { return };
        let applied = self.highest_applied();
        let request = async move { back_up_now(node.service()).await };
        if let Ok(Ok(())) = self
            .0
            .control
            .spawn_on(self.machine(id).host, "backup now", request)
            .await
        {
            self.expect_backed_up(&applied, "a requested backup");
        }
    }

    /// Stops all nodes of a healthy cluster, which must complete its backup.
    pub async fn stop_as_planned(&self) {
        let (nodes, applied) = (self.0.shape.nodes, self.highest_applied());
        let (first, pause_ms) = (self.draw(0, nodes.into()) as u32, self.draw(0, 200));
        for nth in 0..nodes {
            self.stop(1 + (first + nth) % nodes);
            self.sleep(Duration::from_millis(pause_ms)).await;
        }
        while self.is_stopping() {
            self.sleep(POLL_INTERVAL).await;
        }
        self.expect_backed_up(&applied, "a planned stop");
    }

    fn expect_backed_up(&self, applied: &BTreeMap<u32, u64>, event: &str) {
        if let Some(gap) = self.backup_gap(applied) {
            self.record_violation(Violation::new("backup-completeness", format!("after {event}, {gap}")));
        }
    }

    /// Replays a copy of the store to a random time of the period, and compares that with the model.
    pub async fn check_random_restore(&self) {
        if let Err(error) = self.restore_copy().await {
            self.record_violation(Violation::new(NAME, error.to_string()));
        }
    }

    /// Checks the running cluster, which was restored to a time of its first generation after it was lost at `lost_ms`.
    pub fn check_restored_to(&self, at_ms: u64, lost_ms: u64) {
        for group in GroupId::all(self.0.shape.groups) {
            let (expected, restored) = {
                let state = self.state();
                let mut generations = state.backups.states.iter().filter(|((_, of), _)| *of == group);
                let time_by =
                    |states: &[GroupState], ms| states.iter().map(|state| state.time_ms).rfind(|time| *time <= ms);
                let first = generations.next().and_then(|(_, states)| time_by(states, at_ms));
                (
                    first,
                    generations.next_back().and_then(|(_, states)| time_by(states, lost_ms)),
                )
            };
            if !(expected..=Some(at_ms)).contains(&restored) {
                let because =
                    format!("restored to {at_ms}, group {group} is as of {restored:?} instead of {expected:?}");
                self.record_violation(Violation::new(NAME, because));
            }
        }
    }

    async fn restore_copy(&self) -> Checked {
        let (store, config) = (self.copy_of_store().await, self.config(1));
        let due_ms = self.true_time_ms() - config.cold.backup_retention.as_millis() as u64;
        let (from_ms, to_ms) = self.period_in(&store).await?;
        let promised_ms = due_ms.max(self.state().backups.began_ms);
        if from_ms > promised_ms {
            return Err(format!("the period begins at {from_ms}, after {promised_ms}").into());
        }
        // A random time would rarely fall into a short gap.
        let gaps = Deletions::open(&config, store.mount(), None, 0, to_ms).await?.gaps;
        if !gaps.is_empty() {
            return Err(format!("the period has gaps, although no log was purged: {gaps:?}").into());
        }
        let at_ms = match self.draw(0, 5) {
            0 => {
                let (clone, disk, target) = (self.empty_store(), self.scratch().disk, Target::default());
                prepare_clone(&config, disk, store.mount(), clone.mount(), to_ms, target, &mut ()).await?;
                return self.compare(&clone, None).await;
            }
            1 | 2 => from_ms,
            3 => self.draw(from_ms, to_ms),
            _ => self
                .commit_time_in(from_ms + 1, to_ms)
                .map_or(to_ms, |time_ms| time_ms - self.draw(0, 1)),
        };
        self.compare(&store, Some(at_ms))
            .await
            .map_err(|error| format!("restore to {at_ms}: {error}").into())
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
        let at_ms = self.draw(0, 1) * 2 * EPOCH_MS;
        match self.replay(store, Some(at_ms)).await {
            Err(RestoreError::OutsidePeriod { from_ms, to_ms, .. }) => Ok((from_ms, to_ms)),
            Err(error) => Err(error.into()),
            Ok(_) => Err(format!("time {at_ms} is outside the period, but was restored").into()),
        }
    }

    async fn compare(&self, store: &SimulatedColdStore, at_ms: Option<u64>) -> Checked {
        let restored = self.replay(store, at_ms).await?;
        let files = BackupFiles::among(restored.found.cluster.0, store.objects().keys());
        for end in &restored.found.groups {
            let (group, view) = (end.group, restored.groups.view(end.group));
            let (state, backed_up) = (state_of(&view, end.index)?, files.chain(group).end().unwrap_or(0));
            let checked = check(
                &self.state().backups.states[&(0, group)],
                at_ms.unwrap_or(u64::MAX),
                backed_up,
                &state,
            );
            checked.map_err(|difference| format!("group {group}: {difference}"))?;
            for name in state.streams.keys() {
                read_all(&restored, name, &*view.row(name)?.ok_or("a listed stream has no row")?).await?;
            }
        }
        restored.groups.shutdown().await;
        Ok(())
    }

    async fn replay(&self, store: &SimulatedColdStore, at_ms: Option<u64>) -> Result<Extraction, RestoreError> {
        let (config, target) = (self.config(1), Target { cluster: None, at_ms });
        Box::pin(Extraction::open(
            &config,
            self.scratch(),
            store.mount(),
            target,
            &mut (),
        ))
        .await
    }

    fn scratch(&self) -> Scratch {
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
    if let Some(snapshot) = &row.snapshot {
        restored.read_snapshot(name, snapshot).await?;
    }
    Ok(())
}
