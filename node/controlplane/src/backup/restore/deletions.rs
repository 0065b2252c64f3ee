//! Deletions in the restorable period. The log also has rejected commands, so it is replayed to learn their effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::StreamExt;
use storage::cold::ColdStore;

use super::replay::replay_state;
use super::verify::started;
use super::{BackupReader, Found, Progress, RestoreError, Scratch, Target, found};
use crate::backup::Chain;
use crate::config::Config;
use crate::identity::UniqueId;
use crate::ids::GroupId;
use crate::replication::{GroupView, Groups, LoggedEntry, ReplayError, Restoration};
use crate::stream::{Command, Op, StreamName, StreamRow};

/// The most streams that entries may change before they are applied.
const BATCH_STREAMS: usize = 4096;

/// What happened to a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionKind {
    Deleted,
    Expired,
    /// A request removed its oldest data, or changed its retention. The routine work of a retention is not listed.
    Trimmed,
}

impl DeletionKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Expired => "expired",
            Self::Trimmed => "trimmed",
        }
    }
}

/// A command that removed data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    pub stream: StreamName,
    pub kind: DeletionKind,
    /// Its commit time, in Unix milliseconds.
    pub at_ms: u64,
    /// How many bytes it removed.
    pub bytes: u64,
}

/// A search for deletions.
pub struct Deletions {
    found: Found,
    backup: Arc<BackupReader>,
    /// The start of the search, in Unix milliseconds.
    pub since_ms: u64,
    /// The generations of the cluster since then. Each is a history of its own.
    pub generations: BTreeSet<u64>,
    /// The intervals whose deletions are unknown.
    pub gaps: Vec<(GroupId, (u64, u64))>,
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
        let since_ms = backup.bounds(groups, now_ms).await?.0.max(since_ms);
        let (mut generations, mut gaps) = (BTreeSet::new(), Vec::new());
        for group in GroupId::all(groups) {
            let (states, period) = (
                backup.states_from(group, since_ms).await?,
                backup.period(group, since_ms).await?,
            );
            generations.extend(states.iter().map(|state| state.generation));
            gaps.extend(period.gaps.into_iter().map(|gap| (group, gap)));
        }
        Ok(Self {
            found,
            backup,
            since_ms,
            generations,
            gaps,
        })
    }

    /// The deletions of the selected streams in one generation, by time.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn list(
        &self,
        config: &Config,
        scratch: Scratch,
        generation: u64,
        is_selected: &(dyn Fn(&StreamName) -> bool + Sync),
        progress: &mut dyn Progress,
    ) -> Result<Vec<Deletion>, RestoreError> {
        let groups = started(config, &self.found, scratch, self.backup.store.clone()).await?;
        let listed = async {
            let mut deletions = Vec::new();
            for group in groups.ids() {
                deletions.extend(self.list_group(&groups, group, generation, is_selected).await?);
                progress.step("groups searched", u64::from(group.0) + 1, groups.count().into());
            }
            deletions.retain(|deletion: &Deletion| deletion.at_ms > self.since_ms);
            deletions.sort_by_key(|deletion| deletion.at_ms);
            Ok(deletions)
        };
        let listed = listed.await;
        groups.shutdown().await;
        listed
    }

    async fn list_group(
        &self,
        groups: &Groups,
        group: GroupId,
        generation: u64,
        is_selected: &(dyn Fn(&StreamName) -> bool + Sync),
    ) -> Result<Vec<Deletion>, RestoreError> {
        let (backup, mut deletions) = (&self.backup, Vec::new());
        let states = backup.states_from(group, self.since_ms).await?;
        let mut next = states.iter().find(|state| state.generation == generation);
        while let Some(state) = next {
            let chain = backup.backup_files.chain_from(group, state, u64::MAX);
            next = backup.backup_files.state_after(group, generation, &chain);
            let term = backup.last(group, &chain).await?.map_or(0, |last| last.term) + 1;
            let replay = Replay {
                restoration: groups.restoration(group, term),
                view: groups.view(group),
                unapplied: BTreeMap::new(),
                deletions: &mut deletions,
            };
            replay.run(backup, group, chain, is_selected).await?;
        }
        Ok(deletions)
    }
}

/// The replay of a chain, in batches that end where the row of a stream is needed.
struct Replay<'a> {
    restoration: Restoration,
    view: GroupView,
    /// The streams of the current batch.
    unapplied: BTreeMap<StreamName, Option<Candidate>>,
    deletions: &'a mut Vec<Deletion>,
}

/// A command that may remove data.
struct Candidate {
    before: Arc<StreamRow>,
    at_ms: u64,
    is_request: bool,
}

impl Replay<'_> {
    async fn run(
        mut self,
        backup: &Arc<BackupReader>,
        group: GroupId,
        chain: Chain,
        is_selected: &(dyn Fn(&StreamName) -> bool + Sync),
    ) -> Result<(), RestoreError> {
        replay_state(backup, group, chain.state, &mut self.restoration).await?;
        self.apply().await?;
        let mut now_ms = self.view.now_ms();
        let mut pieces = backup.frames(group, chain.log);
        while let Some(frames) = pieces.next().await {
            for frame in frames? {
                let (id, command) = LoggedEntry::decode(&frame).map_err(ReplayError::from)?;
                let is_new = self.restoration.restored().is_none_or(|last| last.index < id.index);
                if let Some(command) = command.filter(|_| is_new) {
                    now_ms = now_ms.max(command.now_ms);
                    if !command.stream.is_reserved() && is_selected(&command.stream) {
                        self.observe(command, now_ms).await?;
                    }
                }
                self.restoration.add_entry(&frame).await?;
            }
        }
        self.apply().await
    }

    /// Called before a command is added.
    async fn observe(&mut self, command: Command, at_ms: u64) -> Result<(), RestoreError> {
        let is_request = matches!(
            command.op,
            Op::Delete(_) | Op::Trim(_) | Op::SetRetention(_) | Op::Snapshot(_)
        );
        // A discard is not listed: it removes only the partial output of an attempt, which the next one replaces.
        let may_remove = is_request || matches!(command.op, Op::Expire);
        let earlier = self.unapplied.get(&command.stream);
        if earlier.is_some_and(|candidate| may_remove || candidate.is_some()) || self.unapplied.len() >= BATCH_STREAMS {
            self.apply().await?;
        }
        let before = if may_remove { self.row(&command.stream)? } else { None };
        self.unapplied.insert(
            command.stream,
            before.map(|before| Candidate {
                before,
                at_ms,
                is_request,
            }),
        );
        Ok(())
    }

    async fn apply(&mut self) -> Result<(), RestoreError> {
        self.restoration.wait_applied_all().await?;
        for (stream, candidate) in std::mem::take(&mut self.unapplied) {
            let Some(Candidate {
                before,
                at_ms,
                is_request,
            }) = candidate
            else {
                continue;
            };
            let (kind, end) = match self.row(&stream)? {
                None if before.is_expired(at_ms) => (DeletionKind::Expired, before.tail),
                None => (DeletionKind::Deleted, before.tail),
                Some(after) if is_request && after.earliest > before.earliest => {
                    (DeletionKind::Trimmed, after.earliest)
                }
                Some(_) => continue,
            };
            let bytes = end.0 - before.earliest.0;
            self.deletions.push(Deletion {
                stream,
                kind,
                at_ms,
                bytes,
            });
        }
        Ok(())
    }

    fn row(&self, stream: &StreamName) -> Result<Option<Arc<StreamRow>>, RestoreError> {
        let row = self.view.row(stream).map_err(RestoreError::Index)?;
        Ok(row.filter(|row| !row.is_tombstone))
    }
}
