//! A search for the deletions since a time: what the backup can tell, and the replay that finds them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use node_membership::identity::UniqueId;
use node_model::ids::GroupId;
use node_model::stream::StreamName;
use node_policy::config::Config;
use storage::cold::ColdStore;

use super::replayed::{History, Keep, Observer, Part};
use super::verify::started;
use super::{BackupReader, Found, Progress, RestoreError, Scratch, Target, found};
use crate::backup::Chain;

/// The replay begins this much earlier. A deletion drops links and sources in other groups, whose clocks may lag.
const MARGIN_MS: u64 = 60_000;

/// A search for deletions.
pub struct Deletions {
    /// The latest backup.
    pub found: Found,
    backup: Arc<BackupReader>,
    /// Whether the backup has a restorable period. Without one, each group has the log since its last state.
    pub has_period: bool,
    /// The search finds all deletions from this time on, in Unix milliseconds, except in the gaps.
    pub since_ms: u64,
    /// It ignores those before this time.
    earliest_ms: u64,
    /// The intervals whose deletions are unknown.
    pub gaps: Vec<(GroupId, (u64, u64))>,
    /// For each restore or forced recovery in the searched time, by generation: when all groups had backed it up. It
    /// serves before that, and no log has those entries.
    pub restores_ms: BTreeMap<u64, u64>,
    /// By generation, and by the number of gaps before them. Each set is replayed into groups of its own, because a
    /// state replaces all that a group has kept.
    chains: BTreeMap<(u64, usize), Vec<(GroupId, Chain)>>,
}

impl Deletions {
    /// Prepares a search from `since_ms`, or from the start of the period if that is later.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn open(
        config: &Config,
        cold: Arc<dyn ColdStore>,
        cluster: Option<UniqueId>,
        since_ms: u64,
        now_ms: u64,
    ) -> Result<Self, RestoreError> {
        let (found, backup) = found::open(config, cold, Target { cluster, at_ms: None }, now_ms, &mut ()).await?;
        let groups = found.groups.len() as u32;
        let start_ms = match backup.bounds(groups, now_ms).await {
            Err(RestoreError::NoRetention { .. }) => None,
            bounds => Some(bounds?.0),
        };
        let earliest_ms = start_ms.unwrap_or(0).max(since_ms);
        let mut search = Self {
            found,
            backup,
            has_period: start_ms.is_some(),
            since_ms: earliest_ms,
            earliest_ms,
            gaps: Vec::new(),
            restores_ms: BTreeMap::new(),
            chains: BTreeMap::new(),
        };
        let from_ms = start_ms.unwrap_or(0).max(since_ms.saturating_sub(MARGIN_MS));
        for group in GroupId::all(groups) {
            search.add_chains(group, from_ms).await?;
        }
        Ok(search)
    }

    async fn add_chains(&mut self, group: GroupId, from_ms: u64) -> Result<(), RestoreError> {
        let (backup, files) = (&self.backup, &self.backup.backup_files);
        let states = backup.states_from(group, from_ms).await?;
        if let Some(first) = states.first() {
            self.since_ms = self.since_ms.max(backup.time_of(group, first).await?);
        }
        let gaps = backup.period(group, self.earliest_ms).await?.gaps;
        self.gaps.extend(gaps.into_iter().map(|gap| (group, gap)));
        for pair in states
            .windows(2)
            .filter(|pair| pair[0].generation != pair[1].generation)
        {
            let first_ms = backup.time_of(group, &pair[1]).await?;
            if first_ms >= self.earliest_ms {
                let all_ms = self.restores_ms.entry(pair[1].generation).or_default();
                *all_ms = first_ms.max(*all_ms);
            }
        }
        for states in states.chunk_by(|a, b| a.generation == b.generation) {
            let (mut next, mut gaps) = (states.first(), 0);
            while let Some(state) = next {
                let chain = files.chain_from(group, state, u64::MAX);
                next = files.state_after(group, state.generation, &chain);
                self.chains
                    .entry((state.generation, gaps))
                    .or_default()
                    .push((group, chain));
                gaps += 1;
            }
        }
        Ok(())
    }

    /// Adds the deletions of the selected streams to a history. After an error, that has some of them.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn replay(
        &self,
        history: &mut History,
        config: &Config,
        scratch: impl Fn() -> io::Result<Scratch>,
        is_selected: &(dyn Fn(&StreamName) -> bool + Sync),
        keep: Keep,
        progress: &mut dyn Progress,
    ) -> Result<(), RestoreError> {
        const STEP: &str = "groups searched";
        let (mut done, total) = (0, self.chains.values().map(|chains| chains.len() as u64).sum());
        progress.step(STEP, done, total);
        for (&(generation, _), chains) in &self.chains {
            let scratch = scratch().map_err(RestoreError::Index)?;
            let groups = started(config, &self.found, scratch, self.backup.store.clone()).await?;
            history.adopt(&groups);
            for &(group, ref chain) in chains {
                let term = self.backup.last(group, chain).await?.map_or(0, |last| last.term) + 1;
                let observer = Observer {
                    history: &mut *history,
                    part: Part {
                        generation,
                        group,
                        view: groups.view(group),
                    },
                    restoration: groups.restoration(group, term),
                    is_selected,
                    since_ms: self.earliest_ms,
                    keep,
                };
                Box::pin(observer.run(&self.backup, chain.clone())).await?;
                done += 1;
                progress.step(STEP, done, total);
            }
            history.read_erasure(&groups, generation).await?;
        }
        history.conclude().map_err(RestoreError::Index)
    }
}
