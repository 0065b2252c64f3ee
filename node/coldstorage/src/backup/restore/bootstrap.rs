//! Bootstrap of a cluster from a backup.
//!
//! All groups are filled first: each comes back as of a time of its own, and what makes them consistent
//! ([`reconcile_groups`]) needs all of them. Only then any of them gets members, and serves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use net::{entropy::Entropy, rt::Instant};
use node_membership::cluster::{Carried, ClusterMembership, GroupBootstrap, GroupError, protection::ProtectionError};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::LostRange;
use node_policy::config::ExistingBackup;
use node_raftstore::objects::Store;
use node_raftstore::replication::Groups;
use tokio::sync::Mutex;

use super::{
    RestoreError, clone, guard, lifetimes,
    reader::BackupReader,
    registers,
    replay::{FilledGroups, reconcile_groups, repair_subscriptions, replay},
};

/// Completes a filled group with its members.
pub async fn add_members(
    membership: &ClusterMembership,
    filled: &mut Option<FilledGroups>,
    group: GroupId,
    members: BTreeMap<MemberId, String>,
) -> Result<(), GroupError> {
    let restoration = filled.as_mut().and_then(|filled| filled.remove(&group));
    restoration
        .ok_or(RestoreError::AlreadyInitialized { group })?
        .members(members)
        .await?;
    // Once a group has members, no start needs the file again.
    Ok(membership
        .set_carried(Carried::default())
        .await
        .map_err(RestoreError::Carry)?)
}

/// Bootstraps a cluster: with empty groups, or with those of a backup.
pub struct RestoringBootstrap {
    pub groups: Groups,
    pub membership: ClusterMembership,
    pub store: Option<Arc<Store>>,
    pub existing_backup: ExistingBackup,
    pub entropy: Arc<dyn Entropy>,
    /// The groups that wait for their members, once all are filled.
    pub filled: Mutex<Option<FilledGroups>>,
}

impl GroupBootstrap for RestoringBootstrap {
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, GroupError>> {
        match self.membership.restored() {
            // It has a log long before it is complete.
            Some(_) => Box::pin(std::future::ready(Ok(self.groups.has_members(group)))),
            None => self.groups.is_initialised(group),
        }
    }

    fn check_backup(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(async move {
            let Some(store) = &self.store else { return Ok(()) };
            let now_ms = self.groups.now_ms(GroupId(0));
            Ok(guard::check(store, &self.membership, self.existing_backup, now_ms).await?)
        })
    }

    fn initialise(&self, group: GroupId, members: BTreeMap<MemberId, String>) -> BoxFuture<'_, Result<(), GroupError>> {
        let Some(restored) = self.membership.restored() else {
            return self.groups.initialise(group, members);
        };
        Box::pin(async move {
            let store = self.store.as_ref().ok_or(RestoreError::NoObjectStore)?;
            store.set_cluster(restored.cluster.0);
            let mut filled = self.filled.lock().await;
            if filled.is_none() {
                *filled =
                    Some(replay_all(&self.groups, store, restored.cluster.0, &self.membership, &self.entropy).await?);
            }
            add_members(&self.membership, &mut filled, group, members).await
        })
    }
}

/// Fills all groups that have no members yet, and makes them consistent.
async fn replay_all(
    groups: &Groups,
    store: &Arc<Store>,
    cluster: u128,
    membership: &ClusterMembership,
    entropy: &Arc<dyn Entropy>,
) -> Result<FilledGroups, RestoreError> {
    let (mut restored, count) = (FilledGroups::new(), groups.count());
    let (plan, began) = (membership.restore_plan(), Instant::now());
    let backup = BackupReader::open_to(store, cluster, plan.ends).await?;
    for group in GroupId::all(count).filter(|group| !groups.has_members(*group)) {
        let restoration = replay(groups, store, &backup, group).await?;
        let last = restoration.restored();
        tracing::info!(group = group.0, of = count, ?last, "restored a group");
        restored.insert(group, restoration);
    }
    // Where a group has members, this was done before it got them.
    if restored.len() == count as usize {
        // The other members need about as long as this node to receive the groups.
        make_ready(groups, &mut restored, membership, entropy, began.elapsed()).await?;
        if plan.is_clone {
            clone::detach(groups, &mut restored).await?;
        }
    }
    Ok(restored)
}

/// Makes filled groups ready to serve after about `delay`, and logs what is lost by it. It may be repeated.
pub async fn make_ready(
    groups: &Groups,
    restored: &mut FilledGroups,
    membership: &ClusterMembership,
    entropy: &Arc<dyn Entropy>,
    delay: Duration,
) -> Result<(), RestoreError> {
    for LostRange { fork, source, from, to } in reconcile_groups(groups, restored).await? {
        tracing::warn!(%fork, %source, %from, %to, "a fork lost data inherited from its source, and now starts after the missing range");
    }
    // For groups that nothing has rehearsed: those of an automatic restore, and those that a recovery has merged.
    if registers::was_protected(groups)? && !membership.may_serve_protected_state().await {
        membership.withhold_data().await.map_err(ProtectionError::Marker)?;
    }
    let carried = membership.carried().await.map_err(RestoreError::Carry)?;
    if carried != Carried::default() {
        // Only now, so that a new register takes no log index that another group refers to.
        registers::carry(groups, restored, carried).await?;
        reconcile_groups(groups, restored).await?;
    }
    repair_subscriptions(groups, restored, entropy).await?;
    lifetimes::restart(groups, restored, delay).await
}
