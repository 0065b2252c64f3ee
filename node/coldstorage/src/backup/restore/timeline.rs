//! Times in a backup: the restorable period, its gaps, and the entry that corresponds to a time.
//!
//! A group as of a time is the longest prefix of its log without a later commit time, in the generation of the
//! cluster that ran then.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use futures_util::stream::StreamExt;
use node_membership::identity::BackupPosition;
use node_model::ids::GroupId;
use node_raftstore::objects::{HEARTBEATS_MISSED, RestorablePeriod};
use node_raftstore::replication::{LoggedEntry, ReplayError};

use super::{BackupReader, GroupFound, Progress, RestoreError};
use crate::backup::{GroupRetention, Piece, chain::StoredState, listing::compute, retention::StoredPeriod};

/// Pieces of the log on either side of a time that are searched for a clock step.
const NEIGHBOURS: usize = 4;

/// How far the clock of a node may differ from another without counting as wrong.
const SKEW_MS: u64 = 5000;

/// A time from the head of a file, or a substitute if that is damaged.
fn or_if_damaged(time_ms: Result<u64, RestoreError>, substitute_ms: u64) -> Result<u64, RestoreError> {
    time_ms.or_else(|error| {
        if error.is_damage() {
            Ok(substitute_ms)
        } else {
            Err(error)
        }
    })
}

impl BackupReader {
    /// The recorded period of each group.
    pub(crate) async fn stored_periods(&self, groups: u32) -> Result<BTreeMap<GroupId, StoredPeriod>, RestoreError> {
        let (store, cluster) = (&*self.store, self.cluster);
        let read = |group| async move { GroupRetention { store, cluster, group }.stored().await };
        let periods = try_join_all(GroupId::all(groups).map(read)).await?;
        Ok(GroupId::all(groups).zip(periods).collect())
    }

    /// The recorded start of the period of each group that has one.
    pub(crate) async fn starts(&self, groups: u32) -> Result<BTreeMap<GroupId, u64>, RestoreError> {
        let periods = self.stored_periods(groups).await?.into_iter();
        Ok(periods
            .filter_map(|(group, period)| Some((group, period.start_ms?)))
            .collect())
    }

    /// The files that no time from these starts on needs.
    pub(crate) async fn expired(&self, starts: &BTreeMap<GroupId, u64>) -> Result<Vec<String>, RestoreError> {
        let mut skipped = BTreeMap::new();
        for (&group, start_ms) in starts {
            let later = self.states_from(group, *start_ms).await?.len();
            skipped.insert(group, self.backup_files.states(group).len() - later);
        }
        let files = self.backup_files.clone();
        let expired = compute(move || {
            let first_kept = |(group, skipped): (GroupId, usize)| Some((group, files.states(group).get(skipped)?));
            let kept: BTreeMap<_, _> = skipped.into_iter().filter_map(first_kept).collect();
            let expired: Vec<String> = files.before(kept.clone()).cloned().collect();
            debug_assert!(
                !files.needs_any(&kept, &expired),
                "a restore needs one of the expired files {expired:?}"
            );
            expired
        });
        Ok(expired.await?)
    }

    /// The restorable period of a group with this recorded start.
    pub(crate) async fn period(&self, group: GroupId, start_ms: u64) -> Result<RestorablePeriod, RestoreError> {
        let mut period = RestorablePeriod::default();
        let mut reached = None;
        for state in self.states_from(group, start_ms).await? {
            if reached >= Some((state.generation, Some(state.name.index))) {
                continue;
            }
            let time_ms = match self.time_of(group, state).await {
                // No time can be restored from it.
                Err(error) if error.is_damage() => continue,
                time_ms => time_ms?,
            };
            period.since_ms.get_or_insert(time_ms.max(start_ms));
            let (files, from) = (self.backup_files.clone(), state.clone());
            let chain = compute(move || files.chain_from(group, &from, u64::MAX)).await?;
            if let Some(next) = self.backup_files.state_after(group, state.generation, &chain) {
                let from_ms = or_if_damaged(self.as_of_ms(group, &chain).await, time_ms)?;
                let to_ms = or_if_damaged(self.time_of(group, next).await, from_ms)?;
                period.gaps.push((from_ms, to_ms));
            }
            reached = Some((state.generation, chain.end()));
        }
        Ok(period)
    }

    /// The first and the last time to which all groups can be restored.
    pub(super) async fn bounds(&self, groups: u32, now_ms: u64) -> Result<(u64, u64), RestoreError> {
        let starts = self.starts(groups).await?;
        // An idle cluster writes only heartbeats.
        let heartbeat = self.store.heartbeats(self.cluster).await?;
        let alive_ms = heartbeat.map_or(0, |(_, heartbeat)| match heartbeat.every_ms {
            // It has just been replaced.
            0 => now_ms,
            every_ms => heartbeat.at_ms + every_ms * u64::from(HEARTBEATS_MISSED),
        });
        let (mut from_ms, mut to_ms) = (0, alive_ms.min(now_ms));
        for group in GroupId::all(groups) {
            let start_ms = *starts.get(&group).ok_or(RestoreError::NoRetention { group })?;
            let first = self.states_from(group, start_ms).await?.first();
            let first = first.ok_or(RestoreError::IncompleteBackup { group })?;
            from_ms = from_ms.max(start_ms).max(self.time_of(group, first).await?);
            to_ms = to_ms.max(self.as_of_ms(group, &self.chain(group)).await?);
        }
        Ok((from_ms, to_ms.max(from_ms)))
    }

    /// The last entry of each group as of a time.
    pub(super) async fn ends_at(
        self: &Arc<Self>,
        groups: u32,
        at_ms: u64,
        now_ms: u64,
        progress: &mut dyn Progress,
    ) -> Result<(Vec<GroupFound>, Vec<BackupPosition>), RestoreError> {
        let (from_ms, to_ms) = self.bounds(groups, now_ms).await?;
        if !(from_ms..=to_ms).contains(&at_ms) {
            return Err(RestoreError::OutsidePeriod { at_ms, from_ms, to_ms });
        }
        let (mut found, mut ends) = (Vec::new(), Vec::<BackupPosition>::new());
        for group in GroupId::all(groups) {
            let state = self.states_at(group, at_ms).await?.first();
            let state = state.ok_or(RestoreError::IncompleteBackup { group })?;
            if ends.first().is_some_and(|first| first.generation != state.generation) {
                return Err(RestoreError::DuringRestore { at_ms });
            }
            let end = self.end_at(group, state, at_ms).await?;
            ends.push(BackupPosition {
                generation: state.generation,
                index: end.index,
            });
            found.push(end);
            progress.step("searching the backup of each group", ends.len() as u64, groups.into());
        }
        Ok((found, ends))
    }

    pub(super) async fn end_at(
        self: &Arc<Self>,
        group: GroupId,
        state: &StoredState,
        at_ms: u64,
    ) -> Result<GroupFound, RestoreError> {
        let chain = self.backup_files.chain_from(group, state, u64::MAX);
        // The time of a piece is no earlier than any entry before it, but may precede its own last entries.
        let skipped = self.search(group, chain.log.iter().collect(), at_ms).await?;
        let before = chain.log[..skipped].last().unwrap_or(&state.parts[0]);
        let mut end = GroupFound {
            group,
            index: before.end(),
            term: self.section(group, before).await?.term,
            at_ms,
        };
        let mut pieces = self.frames(group, chain.log[skipped..].to_vec());
        while let Some(frames) = pieces.next().await {
            for frame in frames? {
                let (id, command) = LoggedEntry::decode(&frame).map_err(ReplayError::from)?;
                if id.index <= end.index {
                    continue;
                }
                if command.is_some_and(|command| command.now_ms > at_ms) {
                    return Ok(end);
                }
                (end.index, end.term) = (id.index, id.term);
            }
        }
        end.at_ms = self.as_of_ms(group, &chain).await?.min(at_ms);
        match self.backup_files.state_after(group, state.generation, &chain) {
            Some(next) if end.at_ms < at_ms => Err(RestoreError::Gap {
                group,
                from_ms: end.at_ms,
                to_ms: self.time_of(group, next).await?,
            }),
            _ => Ok(end),
        }
    }

    /// The time at which the group's time stood still near this entry, if it did. That time does not decrease by itself, so after
    /// a clock step it stays at its highest value, and commit times no longer tell what preceded `at_ms`.
    pub(super) async fn clock_step_near(
        self: &Arc<Self>,
        group: GroupId,
        end: BackupPosition,
        at_ms: u64,
        now_ms: u64,
    ) -> Result<Option<u64>, RestoreError> {
        let Some(state) = self.states_at(group, at_ms).await?.first() else {
            return Ok(None);
        };
        let log = self.backup_files.chain_from(group, state, u64::MAX).log;
        let next = log.partition_point(|piece| piece.end() <= end.index);
        let mut times = Vec::new();
        for piece in &log[next.saturating_sub(NEIGHBOURS)..log.len().min(next + NEIGHBOURS)] {
            match self.section(group, piece).await {
                Err(error) if error.is_damage() => {}
                section => times.push(section?.at_ms),
            }
        }
        times.retain(|time_ms| *time_ms > 0);
        // A standstill is harmless if it was over by then.
        let later = times.iter().position(|time_ms| *time_ms > at_ms).unwrap_or(times.len());
        let future = times.get(later).copied().filter(|time_ms| *time_ms > now_ms + SKEW_MS);
        let is_far = |time_ms: u64| time_ms.abs_diff(at_ms) > SKEW_MS;
        // A backup just after that time shows that the clock was still right.
        if times.get(later).is_some_and(|time_ms| !is_far(*time_ms)) {
            times.truncate(later);
        }
        let mut pairs = times[later.saturating_sub(2)..].windows(2);
        Ok(future.or(pairs
            .find(|pair| pair[0] >= pair[1] && is_far(pair[0]))
            .map(|pair| pair[0])))
    }

    /// The states of a group from the last one that is not after a time, or else all of them.
    pub(super) async fn states_from(&self, group: GroupId, at_ms: u64) -> Result<&[StoredState], RestoreError> {
        let states = self.backup_files.states(group);
        let first_parts = states.iter().map(|state| &state.parts[0]).collect();
        Ok(&states[self.search(group, first_parts, at_ms).await?..])
    }

    /// The same for a restore, which must not stop at states from before the group's time was set back.
    pub(super) async fn states_at(&self, group: GroupId, at_ms: u64) -> Result<&[StoredState], RestoreError> {
        let states = self.states_from(group, at_ms).await?;
        let time_of = async |state| or_if_damaged(self.time_of(group, state).await, u64::MAX);
        let [first, next, ..] = states else { return Ok(states) };
        let stop_ms = time_of(first).await?.max(time_of(next).await?);
        if stop_ms < u64::MAX && time_of(&states[states.len() - 1]).await?.saturating_add(SKEW_MS) < stop_ms {
            for (position, state) in states.iter().enumerate().rev() {
                if time_of(state).await? <= at_ms {
                    return Ok(&states[position..]);
                }
            }
        }
        Ok(states)
    }

    /// A time that no entry of a state is after.
    pub(in crate::backup) async fn time_of(&self, group: GroupId, state: &StoredState) -> Result<u64, RestoreError> {
        Ok(self.section(group, &state.parts[0]).await?.at_ms)
    }

    /// Binary search for the last piece that is not after a time; 0 if there is none. Skips pieces without a readable
    /// time.
    pub(super) async fn search(&self, group: GroupId, pieces: Vec<&Piece>, at_ms: u64) -> Result<usize, RestoreError> {
        let (mut found, mut low, mut high) = (0, 1, pieces.len());
        let mut probe = usize::midpoint(low, high);
        while low < high {
            let time_ms = match self.section(group, pieces[probe]).await {
                Err(RestoreError::Read(error)) if error.is_for_good() => 0,
                section => section?.at_ms,
            };
            match time_ms {
                0 if probe + 1 < high => {
                    probe += 1;
                    continue;
                }
                1.. if time_ms <= at_ms => (found, low) = (probe, probe + 1),
                _ => high = usize::midpoint(low, high),
            }
            probe = usize::midpoint(low, high);
        }
        Ok(found)
    }
}
