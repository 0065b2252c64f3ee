//! The parameters of a restore or a clone.

use std::{io, sync::Arc};

use node_policy::config::Config;
use node_raftstore::replication::Groups;
use storage::cold::ColdStore;

use super::{BackupReader, Found, Progress, RestoreError, Scratch, Target, found, verify};

/// What the operator asks for.
pub struct Request {
    /// The backup.
    pub target: Target,
    /// The present time, in Unix milliseconds.
    pub now_ms: u64,
    /// Opens a new scratch directory. The earlier ones are no longer used then.
    pub scratch: Box<dyn Fn() -> io::Result<Scratch> + Send + Sync>,
    /// Whether a rollback continues although the backup is [incomplete](Found::is_incomplete).
    pub accepts_loss: bool,
    /// Whether each group of the latest backup is restored to its own end, instead of all to one time.
    pub keeps_all: bool,
}

impl Request {
    /// A request that accepts no loss.
    pub fn new(target: Target, now_ms: u64, scratch: impl Fn() -> Scratch + Send + Sync + 'static) -> Self {
        Self {
            target,
            now_ms,
            scratch: Box::new(move || Ok(scratch())),
            accepts_loss: false,
            keeps_all: false,
        }
    }

    /// Finds what is restored of a backup, and opens that for reading. Writes nothing.
    pub(super) async fn open(
        &self,
        config: &Config,
        cold: Arc<dyn ColdStore>,
        target: Target,
        progress: &mut dyn Progress,
    ) -> Result<(Found, Arc<BackupReader>), RestoreError> {
        let (mut found, backup) = found::open(config, cold, target, self.now_ms, progress).await?;
        if target.at_ms.is_none() && !self.keeps_all {
            found.align(&backup).await?;
        }
        let backup = backup.up_to(found.ends.clone());
        Ok((found, backup))
    }

    /// Starts empty groups, which the caller shuts down.
    pub(super) async fn start_groups(
        &self,
        config: &Config,
        found: &Found,
        backup: &BackupReader,
    ) -> Result<Groups, RestoreError> {
        let scratch = (self.scratch)().map_err(|error| RestoreError::Scratch(Box::new(error.into())))?;
        verify::started(config, found, scratch, backup.store.clone()).await
    }
}
