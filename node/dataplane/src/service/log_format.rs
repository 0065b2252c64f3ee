//! Waits until all members of the cluster can read a log format.

use std::time::Duration;

use net::rt::{self, Instant};
use node_membership::cluster::ClusterMembership;

/// How long the members of a new cluster may take to learn each other's log format.
const TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A command requires a log format that some member cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not all nodes of the cluster are upgraded")]
pub struct UpgradeUnfinished;

/// Waits until the cluster writes at least `log_format`.
///
/// # Errors
/// If it does not within [`TIMEOUT`].
pub async fn wait_for(membership: &ClusterMembership, log_format: u8) -> Result<(), UpgradeUnfinished> {
    let deadline = Instant::now() + TIMEOUT;
    while membership.log_format() < log_format {
        if Instant::now() >= deadline {
            return Err(UpgradeUnfinished);
        }
        rt::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
