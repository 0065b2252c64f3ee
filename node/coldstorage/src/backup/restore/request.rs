//! The parameters of a restore or a clone.

use std::io;

use node_policy::config::Config;
use node_raftstore::replication::Groups;

use super::{BackupReader, Found, RestoreError, Scratch, Target, verify};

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
}

impl Request {
    /// A request that accepts no loss.
    pub fn new(target: Target, now_ms: u64, scratch: impl Fn() -> Scratch + Send + Sync + 'static) -> Self {
        Self {
            target,
            now_ms,
            scratch: Box::new(move || Ok(scratch())),
            accepts_loss: false,
        }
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
