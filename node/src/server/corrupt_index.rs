//! Repair of a corrupt index. The process that finds it records that and restarts, and the next one builds a new index before its groups
//! start. If that fails, the whole directory is quarantined, provided that the peers have a healthy quorum without it. Otherwise the node
//! runs with the index that it has: its log and its intact rows are still needed. A missing journal segment leads to
//! the same quarantine.

use std::{io, sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_coldstorage::backup::restore::backup_states;
use node_dataplane::service::Service;
use node_membership::cluster::quarantine::{self, Denied, QuarantineError};
use node_raftstore::replication::{self, RebuildError};
use storage::disk::Disk;

use super::{
    error::{RestartReason, StartError},
    lifecycle::Lifecycle,
    preflight::Preflight,
};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The longest pause between two searches for the sources of a rebuild. Each may read the whole index, and list the backup.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(300);

/// How long a node runs after a failed rebuild before it restarts for another one.
pub(super) fn pause_after(failure: &RebuildError) -> Duration {
    match failure {
        // The running node can tell when that has changed.
        RebuildError::NoSource { .. } => RETRY_PAUSE,
        RebuildError::Transfer { .. } => Duration::from_secs(30),
        RebuildError::Data(_) => SEARCH_PAUSE_MAX,
    }
}

/// Records corruption of the index, and restarts the node as soon as it can be repaired.
pub(super) async fn restart_when_corrupt(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    let groups = &service.groups;
    let mut next_search = Instant::now() + lifecycle.rebuild_pause;
    loop {
        groups.wait_for_index_corruption().await;
        let (found, mut is_marked, mut is_logged) = (Instant::now(), false, false);
        while groups.integrity().is_index_corrupt {
            // Without the mark, the next process would start with the same index.
            is_marked = is_marked || groups.mark_index(true).await;
            if is_marked && Instant::now() >= next_search {
                match groups.check_rebuild(backup_states(service.cold.clone())).await {
                    Ok(()) => return lifecycle.end(RestartReason::RebuildIndex),
                    Err(reason) if !is_logged => {
                        is_logged = true;
                        tracing::error!(event = "repair_delayed", %reason, "the corrupt index cannot be rebuilt now");
                    }
                    Err(_) => {}
                }
                next_search = Instant::now() + (found.elapsed() / 4).min(SEARCH_PAUSE_MAX);
            }
            if is_marked && service.membership.check_quarantine(&service.peers).await.is_ok() {
                return lifecycle.end(RestartReason::Quarantine);
            }
            rt::sleep(RETRY_PAUSE).await;
        }
        groups.mark_index(false).await;
    }
}

/// Restarts the node if a journal segment is missing, as soon as its peers can rebuild it. The start then meets the
/// same damage, and orders the quarantine.
pub(super) async fn restart_when_segment_is_missing(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    loop {
        service.groups.wait_for_missing_segment().await;
        if service.membership.check_quarantine(&service.peers).await.is_ok() {
            return lifecycle.end(RestartReason::Quarantine);
        }
        rt::sleep(RETRY_PAUSE).await;
    }
}

/// Records whether the index is corrupt, while no groups run.
pub(super) async fn mark(disk: Arc<dyn Disk>, is_corrupt: bool) -> Result<(), replication::StartError> {
    let marked = rt::offload(quarantine::mark_index(disk, is_corrupt)).await;
    Ok(marked.map_err(io::Error::other)??)
}

/// Fails with [`StartError::Quarantined`] if the peers can rebuild the whole node. Otherwise returns why not.
pub(super) async fn quarantine_if_confirmed(checked: &Preflight) -> Result<Denied, StartError> {
    match checked.membership.order_quarantine(&checked.peers).await {
        Ok(()) => Err(StartError::Quarantined),
        Err(QuarantineError::Identity(error)) => Err(error.into()),
        Err(QuarantineError::Denied(denied)) => Ok(denied),
    }
}
