//! The worker's part of `cold.backup_retention`: it begins the restorable period, keeps the log in it without gaps,
//! and publishes it. The garbage collector advances it.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;

use super::{BackupError, BackupWorker};
use crate::backup::format::FileBuilder;
use crate::backup::restore::BackupReader;
use crate::backup::{GroupRetention, period};
use crate::ids::GroupId;
use crate::objects::RestorablePeriod;
use crate::stream::LOG_FORMAT_STORAGE;

/// A group that changes gets at least so many states per period, which bounds how long expired data stays.
const STATES_PER_PERIOD: u32 = 4;

/// A follower keeps the log of so many rounds, plus a margin for an election, to continue the backup as a leader.
const FOLLOWER_ROUNDS: u32 = 2;
const ELECTION_MARGIN: Duration = Duration::from_secs(10);

impl BackupWorker {
    /// The length of the restorable period; zero if there is none.
    pub(super) fn retention(&self) -> Duration {
        let stored = self.stored_retention.unwrap_or_default();
        period::length(&self.service, Some(stored)).unwrap_or(stored)
    }

    /// Publishes the periods of the groups that this node leads, and returns the starts of all periods.
    pub(super) async fn review_periods(
        &mut self,
        backup: &BackupReader,
    ) -> Result<BTreeMap<GroupId, u64>, BackupError> {
        let groups = &self.service.groups;
        // Saves a request per group in a cluster that has no period.
        if self.stored_retention == Some(Duration::ZERO) && self.retention().is_zero() {
            return Ok(BTreeMap::new());
        }
        let stored = backup.stored_periods(groups.count()).await?;
        let lengths = stored
            .values()
            .map(|it| it.length.or_else(|| period::length(&self.service, None)));
        self.stored_retention = lengths.map(|length| length.unwrap_or(period::UNDECIDED)).max();
        let starts: BTreeMap<_, _> = stored
            .iter()
            .filter_map(|(group, it)| Some((*group, it.start_ms?)))
            .collect();
        let retention = self.retention();
        let stale_ms = groups
            .wall_clock_ms()
            .saturating_sub((retention / STATES_PER_PERIOD).as_millis() as u64);
        for (&group, progress) in &mut self.groups {
            progress.has_period = starts.contains_key(&group);
            if retention.is_zero() {
                self.store.update_audit(group, |audit| audit.period = None);
                continue;
            }
            // First, so that a state with an unreadable head is replaced.
            if let Some(newest) = backup.backup_files.states(group).last()
                && progress.next > Some(newest.name.index + 1)
                && !backup
                    .time_of(group, newest)
                    .await
                    .is_ok_and(|time_ms| time_ms > stale_ms)
            {
                progress.renews = Some(newest.name);
            }
            let mut period = match starts.get(&group) {
                Some(start_ms) => backup.period(group, *start_ms).await?,
                None => RestorablePeriod::default(),
            };
            period.retention_ms = retention.as_millis() as u64;
            self.store.update_audit(group, |audit| audit.period = Some(period));
        }
        Ok(starts)
    }

    /// Begins the period of each group that has a backup but no period. Returns whether there was one.
    pub(super) async fn begin_periods(&mut self, cluster: u128) -> Result<bool, BackupError> {
        let (service, store, length) = (&self.service, &*self.store, self.retention());
        if length.is_zero() || service.membership.log_format() < LOG_FORMAT_STORAGE {
            return Ok(false);
        }
        let mut is_stale = false;
        for (&group, progress) in &mut self.groups {
            if progress.has_period || progress.next.is_none() {
                continue;
            }
            let retention = GroupRetention { store, cluster, group };
            if retention.stored().await?.start_ms.is_none() {
                retention.begin(service.groups.now_ms(group), length).await?;
            }
            (progress.has_period, is_stale) = (true, true);
        }
        Ok(is_stale)
    }

    /// Backs up the log up to a state that is about to be written, for the times just before it.
    pub(super) async fn close_gap(&mut self, cluster: u128, group: GroupId, index: u64) -> Result<(), BackupError> {
        if self.retention().is_zero() {
            return Ok(());
        }
        match self.unwritten(group) {
            Some(next) if next > index => {}
            Some(_) => {
                let mut file = FileBuilder::default();
                self.add_log(cluster, &mut file, group).await?;
                self.put(cluster, file).await?;
            }
            // The next audit publishes the gap.
            None => self.audited_at = None,
        }
        Ok(())
    }

    /// Records how far the groups are applied, for [`BackupWorker::recently_applied`].
    pub(super) fn sample_applied(&mut self) {
        let (cold, groups) = (&self.service.config.cold, &self.service.groups);
        if self.retention().is_zero() {
            return self.applied_before.clear();
        }
        let samples = &mut self.applied_before;
        let window = cold.record_every * FOLLOWER_ROUNDS + ELECTION_MARGIN;
        if samples.back().is_none_or(|(at, _)| at.elapsed() >= window / 8) {
            let applied = groups.ids().map(|group| groups.view(group).applied_lower_bound());
            samples.push_back((Instant::now(), applied.collect()));
        }
        while samples.get(1).is_some_and(|(at, _)| at.elapsed() >= window) {
            samples.pop_front();
        }
    }

    /// The first entry that a healthy leader may not have backed up yet.
    pub(super) fn recently_applied(&self, group: GroupId) -> Option<u64> {
        self.applied_before.front().map(|(_, applied)| applied[group.index()])
    }
}
