//! Rebuild of a node whose index is corrupt. It leaves service only if its peers have a healthy quorum without it:
//! otherwise its log and its intact rows are still needed.

use std::{sync::Arc, time::Duration};

use net::rt;
use storage::disk::Disk;

use super::{
    error::{RestartReason, StartError},
    lifecycle::Lifecycle,
    preflight::Preflight,
};
use crate::{
    cluster::quarantine::{self, QuarantineError},
    replication,
    service::Service,
};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Records corruption of the index, and restarts the node as soon as it can be rebuilt.
pub(super) async fn restart_when_corrupt(service: Arc<Service>, lifecycle: Arc<Lifecycle>) {
    let groups = &service.groups;
    loop {
        groups.wait_for_index_corruption().await;
        let (mut is_marked, mut is_logged) = (false, false);
        while groups.integrity().is_index_corrupt {
            is_marked = is_marked || groups.mark_index(true).await;
            match service.membership.check_quarantine(&service.peers).await {
                Ok(()) if is_marked => return lifecycle.end(RestartReason::Quarantine),
                Err(QuarantineError::Denied(reason)) if !is_logged => {
                    is_logged = true;
                    tracing::error!(event = "repair_delayed", %reason, "the corrupt index cannot be rebuilt now");
                }
                _ => {}
            }
            rt::sleep(RETRY_PAUSE).await;
        }
        groups.mark_index(false).await;
    }
}

/// Fails with [`StartError::Quarantined`] if an earlier process has found the index corrupt, and it can be rebuilt.
pub(super) async fn quarantine_if_marked(checked: &Preflight, disk: Arc<dyn Disk>) -> Result<(), StartError> {
    if !quarantine::is_index_marked(disk)
        .await
        .map_err(replication::StartError::Index)?
    {
        return Ok(());
    }
    let error = match checked.membership.order_quarantine(&checked.peers).await {
        Ok(()) => StartError::Quarantined,
        Err(QuarantineError::Identity(error)) => error.into(),
        Err(QuarantineError::Denied(_)) => return Ok(()),
    };
    checked.peers.shutdown();
    Err(error)
}
