//! How a backup is protected now, for an extract of streams from any time of it.

use std::sync::Arc;

use node_dataplane::service::revocations;
use node_membership::identity::UniqueId;
use node_policy::access::Revoked;
use node_policy::config::Config;
use node_raftstore::objects::{Options, Store};
use storage::cold::ColdStore;

use super::replay::replay;
use super::verify::started;
use super::{RestoreError, Scratch, Target, found, registers};

/// Whether the object store records that a cluster has had access rules.
///
/// # Errors
/// If the object store fails, or lacks the cluster.
pub async fn is_protected(
    config: &Config,
    cold: Arc<dyn ColdStore>,
    cluster: Option<UniqueId>,
) -> Result<bool, RestoreError> {
    let store = Store::new(cold, Options::of(&config.cold));
    let cluster = found::choose(&store, cluster).await?;
    Ok(store.is_protected(cluster.0).await?)
}

/// The revoked tokens in the latest backup. Only the group of their register is replayed.
///
/// # Errors
/// If the backup cannot be read.
pub async fn latest_revocations(
    config: &Config,
    scratch: Scratch,
    cold: Arc<dyn ColdStore>,
    cluster: Option<UniqueId>,
) -> Result<Revoked, RestoreError> {
    let target = Target { cluster, at_ms: None };
    let (found, backup) = found::open(config, cold, target, scratch.clock.now_ms(), &mut ()).await?;
    let groups = started(config, &found, scratch, backup.store.clone()).await?;
    let reading = async {
        replay(&groups, &backup.store, &backup, revocations::group(groups.count())).await?;
        registers::revoked(&groups).await
    };
    let revoked = reading.await;
    groups.shutdown().await;
    revoked
}
