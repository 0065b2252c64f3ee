//! Extraction: the streams of a backup, replayed in a scratch directory. The object store is only read.

use std::sync::Arc;

use bytes::Bytes;
use node_model::stream::{LostRange, Offset, StreamName, StreamRow};
use node_policy::config::Config;
use node_raftstore::replication::Groups;
use storage::cold::ColdStore;

use super::replay::{FilledGroups, reconcile_groups, replay};
use super::verify::started;
use super::{BackupReader, Found, History, PastStream, Progress, RestoreError, Scratch, Target, found};

/// The groups as a restore would leave them. No leader runs, so nothing expires.
pub struct Extraction {
    /// The backup.
    pub found: Found,
    /// The caller shuts them down.
    pub groups: Groups,
    /// The inherited data that forks lack.
    pub lost: Vec<LostRange>,
}

impl Extraction {
    /// Replays a backup.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn open(
        config: &Config,
        scratch: Scratch,
        cold: Arc<dyn ColdStore>,
        target: Target,
        progress: &mut dyn Progress,
    ) -> Result<Self, RestoreError> {
        let (found, backup) = found::open(config, cold, target, scratch.clock.now_ms(), progress).await?;
        let groups = started(config, &found, scratch, backup.store.clone()).await?;
        match fill(&groups, &backup, progress).await {
            Ok(lost) => Ok(Self { found, groups, lost }),
            Err(error) => {
                groups.shutdown().await;
                Err(error)
            }
        }
    }

    /// Up to about a MiB of a stream, including what it inherits as a fork. Empty at its tail.
    ///
    /// # Errors
    /// If the data is missing or corrupt.
    pub async fn read(&self, name: &StreamName, row: &StreamRow, from: Offset) -> Result<Bytes, RestoreError> {
        let (history, stream) = self.stream(name, row);
        history.read(&stream, from).await
    }

    /// The data of a stream's snapshot.
    ///
    /// # Errors
    /// If it is missing or corrupt.
    pub async fn read_snapshot(&self, name: &StreamName, row: &StreamRow) -> Result<Bytes, RestoreError> {
        self.stream(name, row).1.snapshot().await
    }

    fn stream(&self, name: &StreamName, row: &StreamRow) -> (History, PastStream) {
        let history = History::of(self);
        let stream = PastStream::new(
            &history.parts[history.group_of(name).index()],
            name,
            Arc::new(row.clone()),
        );
        (history, stream)
    }
}

impl History {
    /// A history that begins with the extracted groups, and takes over their shutdown.
    #[must_use]
    pub fn of(Extraction { found, groups, .. }: &Extraction) -> Self {
        let generation = found.ends.first().map_or(found.generation, |end| end.generation);
        Self::of_groups(generation, groups)
    }
}

async fn fill(
    groups: &Groups,
    backup: &Arc<BackupReader>,
    progress: &mut dyn Progress,
) -> Result<Vec<LostRange>, RestoreError> {
    let mut filled = FilledGroups::new();
    for group in groups.ids() {
        filled.insert(group, replay(groups, &backup.store, backup, group).await?);
        progress.step("groups replayed", filled.len() as u64, groups.count().into());
    }
    reconcile_groups(groups, &mut filled).await
}
