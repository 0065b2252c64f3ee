//! The worker's part of `cold.backup_retention`: it begins the restorable period, keeps the log in it without gaps,
//! and publishes it. The garbage collector advances it.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;

use super::{BackupError, BackupWorker};
use crate::backup::GroupRetention;
use crate::backup::format::FileBuilder;
use crate::backup::restore::BackupReader;
use crate::ids::GroupId;
use crate::objects::RestorablePeriod;
use crate::stream::LOG_FORMAT_STORAGE;

/// A group that changes gets at least so many states per period, which bounds how long expired data stays.
const STATES_PER_PERIOD: u32 = 4;

/// A follower keeps the log of so many rounds, plus a margin for an election, to continue the backup as a leader.
const FOLLOWER_ROUNDS: u32 = 2;
const ELECTION_MARGIN: Duration = Duration::from_secs(10);

impl BackupWorker {
    /// Publishes the periods of the groups that this node leads, and returns the starts of all periods.
    pub(super) async fn review_periods(
        &mut self,
        backup: &BackupReader,
    ) -> Result<BTreeMap<GroupId, u64>, BackupError> {
        let groups = &self.service.groups;
        let Some(retention) = self.service.config.cold.retention() else {
            return Ok(BTreeMap::new());
        };
        let starts = backup.starts(groups.count()).await?;
        let stale_ms = groups
            .wall_clock_ms()
            .saturating_sub((retention / STATES_PER_PERIOD).as_millis() as u64);
        for (&group, progress) in &mut self.groups {
            progress.has_period = starts.contains_key(&group);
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
            let period = match starts.get(&group) {
                Some(start_ms) => backup.period(group, *start_ms).await?,
                None => RestorablePeriod::default(),
            };
            self.store.update_audit(group, |audit| audit.period = Some(period));
        }
        Ok(starts)
    }

    /// Begins the period of each group that has a backup but no period. Returns whether there was one.
    pub(super) async fn begin_periods(&mut self, cluster: u128) -> Result<bool, BackupError> {
        let (service, store) = (&self.service, &*self.store);
        if service.config.cold.retention().is_none() || service.membership.log_format() < LOG_FORMAT_STORAGE {
            return Ok(false);
        }
        let mut is_stale = false;
        for (&group, progress) in &mut self.groups {
            if progress.has_period || progress.next.is_none() {
                continue;
            }
            let retention = GroupRetention { store, cluster, group };
            if retention.start_ms().await?.is_none() {
                retention.begin(service.groups.now_ms(group)).await?;
            }
            (progress.has_period, is_stale) = (true, true);
        }
        Ok(is_stale)
    }

    /// Backs up the log up to a state that is about to be written, for the times just before it.
    pub(super) async fn close_gap(&mut self, cluster: u128, group: GroupId, index: u64) -> Result<(), BackupError> {
        if self.service.config.cold.retention().is_none() {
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
        if cold.retention().is_none() {
            return;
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
