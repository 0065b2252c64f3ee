//! The one time to which a restore of the latest backup brings all groups.
//!
//! Each group is backed up at times of its own. Restored to these, a job could be acknowledged in one group, and lack its result
//! in another.

use std::sync::Arc;

use futures_util::stream::StreamExt;
use node_membership::identity::BackupPosition;
use node_model::ids::GroupId;
use node_model::stream::{StreamName, group_of};
use node_raftstore::replication::{LoggedEntry, ReplayError};

use super::{BackupReader, Found, GroupFound, RestoreError, timestamp};
use crate::backup::watermark::{Watermark, backed_up_until};

/// The most that is given up of a group's backup for a common time. More takes `--at`.
const DISCARDED_MS_MAX: u64 = 5 * 60_000;

impl Found {
    /// Shortens the latest backup, which this describes, to the last time at which all its groups are complete. It stays as it is if
    /// that time is unknown or cannot be restored.
    pub(super) async fn align(&mut self, backup: &Arc<BackupReader>) -> Result<(), RestoreError> {
        debug_assert!(self.at_ms.is_none(), "the operator has chosen a time");
        match self.try_to_align(backup).await {
            Err(error) if error.is_damage() || matches!(error, RestoreError::Gap { .. }) => Ok(()),
            aligned => aligned,
        }
    }

    async fn try_to_align(&mut self, backup: &Arc<BackupReader>) -> Result<(), RestoreError> {
        let generations: Vec<_> = self.groups.iter().map(|end| backup.generation(end.group)).collect();
        let Some(generation) = generations[0].filter(|_| generations.iter().all(|it| *it == generations[0])) else {
            return Ok(());
        };
        let watermarks = Watermark::all(&backup.store, backup.cluster, generation).await?;
        let Some(until) = backed_up_until(&watermarks, self.groups.len() as u32) else {
            return Ok(());
        };
        // A node may have been lost between an upload and its watermark.
        let until: Vec<u64> = self
            .groups
            .iter()
            .zip(until)
            .map(|(end, ms)| ms.max(end.at_ms))
            .collect();
        let latest_ms = self.groups.iter().map(|end| end.at_ms).max().unwrap_or_default();
        let (mut common_ms, mut ends) = (until.iter().copied().min().unwrap_or(u64::MAX), self.groups.clone());
        if latest_ms.saturating_sub(common_ms) > DISCARDED_MS_MAX {
            self.warnings.push(format!(
                "the backup of some group ends at {}, long before the others; `--at` with that time restores all to it",
                timestamp(common_ms)
            ));
            return Ok(());
        }
        if common_ms == u64::MAX {
            common_ms = latest_ms;
        } else {
            common_ms = backup.earliest_from(&self.groups, generation, common_ms).await?;
            for end in &mut ends {
                let states = backup.states_at(end.group, common_ms).await?;
                let state = states.iter().find(|state| state.generation == generation);
                let state = state.ok_or(RestoreError::IncompleteBackup { group: end.group })?;
                let cut = backup.end_at(end.group, state, common_ms).await?;
                // If the group's time was set back, the log may have stopped at a stamp from long before.
                let log = backup.backup_files.chain_from(end.group, state, u64::MAX).log;
                if let Some(next) = log.iter().find(|piece| piece.end() > cut.index)
                    && backup.section(end.group, next).await?.at_ms > end.at_ms
                {
                    return Ok(());
                }
                *end = cut;
            }
        }
        let discarded = self
            .groups
            .iter()
            .zip(&ends)
            .map(|(all, end)| all.index.saturating_sub(end.index));
        self.discarded_entries = discarded.sum();
        if self.discarded_entries > 0 {
            let position = |end: &GroupFound| BackupPosition {
                generation,
                index: end.index,
            };
            self.ends = ends.iter().map(position).collect();
        }
        for (end, until_ms) in ends.iter_mut().zip(until) {
            end.at_ms = until_ms.min(common_ms);
        }
        (self.groups, self.common_ms) = (ends, Some(common_ms));
        Ok(())
    }
}

impl BackupReader {
    /// The first time from `at_ms` on for which every group has a state, and which undoes no revocation.
    async fn earliest_from(
        self: &Arc<Self>,
        groups: &[GroupFound],
        generation: u64,
        mut at_ms: u64,
    ) -> Result<u64, RestoreError> {
        for GroupFound { group, .. } in groups {
            let states = self.states_at(*group, at_ms).await?;
            if let Some(state) = states.iter().find(|state| state.generation == generation) {
                at_ms = at_ms.max(self.time_of(*group, state).await?);
            }
        }
        let revocations = StreamName::revocations();
        let group = group_of(&revocations, groups.len() as u32);
        Ok(at_ms.max(self.last_write_after(group, &revocations, at_ms).await?))
    }

    /// The commit time of the last command for a stream, if that may be after `at_ms`; otherwise 0.
    async fn last_write_after(
        self: &Arc<Self>,
        group: GroupId,
        stream: &StreamName,
        at_ms: u64,
    ) -> Result<u64, RestoreError> {
        let Some(state) = self.states_at(group, at_ms).await?.first() else {
            return Ok(0);
        };
        let log = self.backup_files.chain_from(group, state, u64::MAX).log;
        let skipped = self.search(group, log.iter().collect(), at_ms).await?;
        let (mut pieces, mut last_ms) = (self.frames(group, log[skipped..].to_vec()), 0);
        while let Some(frames) = pieces.next().await {
            for frame in frames? {
                let (_, command) = LoggedEntry::decode(&frame).map_err(ReplayError::from)?;
                last_ms = command
                    .filter(|it| it.stream == *stream)
                    .map_or(last_ms, |it| it.now_ms);
            }
        }
        Ok(last_ms)
    }
}
