//! The end of a standstill: sets the time of each group that is ahead of the clocks back to theirs.

use bytes::Bytes;
use futures_util::future::try_join_all;
use net::rt::Instant;
use node_model::stream::{Command, LOG_FORMAT_REWIND, Op, Tiered};

use super::log_format::{self, UpgradeUnfinished};
use super::{Service, WriteError, WriteRouting};

/// Why the time of some group may not have been set back. The request can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum ResetTimeError {
    #[error(transparent)]
    UpgradeUnfinished(#[from] UpgradeUnfinished),
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Service {
    /// Sets the times back. Each leader then corrects the timers of its streams in the background.
    ///
    /// # Errors
    /// See [`ResetTimeError`].
    pub async fn reset_time(&self, deadline: Instant) -> Result<(), ResetTimeError> {
        log_format::wait_for(&self.membership, LOG_FORMAT_REWIND).await?;
        let command = Command::new(Tiered::placeholder_stream(), Op::RewindTime, Bytes::new());
        let rewind = |group| {
            self.writer
                .write_to(group, command.clone(), WriteRouting::Forward, deadline)
        };
        try_join_all(self.groups.ids().map(rewind)).await?;
        Ok(())
    }
}
