//! Replay: fills groups from a backup, and makes them consistent with each other.
//!
//! All groups are filled first: each comes back as of a time of its own, and what makes them consistent ([`reconcile`])
//! needs all of them. Only then any of them gets members, and serves.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::StreamExt;
use net::entropy::Entropy;
use net::rt::{self, Instant, Quantum};
use node_membership::cluster::{Carried, ClusterMembership, GroupBootstrap, GroupError};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::subscription::SubscriptionOp;
use node_model::stream::{LostRange, reconcile};
use node_policy::config::ExistingBackup;
use node_raftstore::objects::Store;
use node_raftstore::replication::{Groups, Restoration};
use node_raftstore::subscription_repair::Plan;
use tokio::sync::Mutex;

use super::RestoreError;
use super::reader::BackupReader;
use super::{clone, guard, lifetimes, registers};
use crate::backup::Piece;

/// Steps of a repair of subscriptions in one command. Each may take 2 KiB.
const COMMAND_STEPS: Quantum = Quantum::new(1..=32);

/// Steps that are applied at once.
const BATCH_STEPS: Quantum = Quantum::new(2..=512);

/// The most rounds of reconciliation. Mostly the second finds nothing; each generation of forks may take one more.
const ROUNDS_MAX: usize = 32;

/// Groups that are filled, and have no members yet.
pub(crate) type FilledGroups = BTreeMap<GroupId, Restoration>;

/// Completes a filled group with its members.
pub(crate) async fn add_members(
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
pub(crate) async fn make_ready(
    groups: &Groups,
    restored: &mut FilledGroups,
    membership: &ClusterMembership,
    entropy: &Arc<dyn Entropy>,
    delay: Duration,
) -> Result<(), RestoreError> {
    for LostRange { fork, source, from, to } in reconcile_groups(groups, restored).await? {
        tracing::warn!(%fork, %source, %from, %to, "a fork lost data inherited from its source, and now starts after the missing range");
    }
    let carried = membership.carried().await.map_err(RestoreError::Carry)?;
    if carried != Carried::default() {
        // Only now, so that a new register takes no log index that another group refers to.
        registers::carry(groups, restored, carried).await?;
        reconcile_groups(groups, restored).await?;
    }
    repair_subscriptions(groups, restored, entropy).await?;
    lifetimes::restart(groups, restored, membership, delay).await
}

/// Makes the subscriptions of all groups consistent with their streams.
async fn repair_subscriptions(
    groups: &Groups,
    restored: &mut BTreeMap<GroupId, Restoration>,
    entropy: &Arc<dyn Entropy>,
) -> Result<(), RestoreError> {
    let (reading, entropy) = (groups.clone(), entropy.clone());
    let plan = rt::blocking(move || Plan::of(&reading, &*entropy)).await;
    let plan = plan.map_err(io::Error::other).flatten().map_err(RestoreError::Index)?;
    for (group, steps) in plan.subscriptions.into_iter().chain(plan.watches) {
        let Some(restoration) = restored.get_mut(&group) else {
            continue;
        };
        for batch in steps.chunks(BATCH_STEPS.get()) {
            for steps in batch.chunks(COMMAND_STEPS.get()) {
                restoration.add_command(&SubscriptionOp::Restore(steps.to_vec()).into_command());
            }
            restoration.wait_applied_all().await?;
        }
    }
    Ok(())
}

/// Makes groups consistent that were backed up at different times, and returns the bytes that are lost by it.
pub(super) async fn reconcile_groups(
    groups: &Groups,
    restored: &mut FilledGroups,
) -> Result<Vec<LostRange>, RestoreError> {
    let mut lost = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let reading = groups.clone();
        let cross_group_state = rt::blocking(move || reading.cross_group_state()).await;
        let cross_group_state = cross_group_state.map_err(io::Error::other).flatten();
        let cross_group_state = cross_group_state.map_err(RestoreError::Index)?;
        let reconciliation = reconcile(&cross_group_state);
        if reconciliation.is_done(&cross_group_state) {
            return Ok(lost);
        }
        for (group, restoration) in restored.iter_mut() {
            restoration.reach(reconciliation.reach[group.index()]).await?;
        }
        for (group, command) in &reconciliation.commands {
            if let Some(restoration) = restored.get_mut(group) {
                restoration.add_command(command);
            }
        }
        for restoration in restored.values_mut() {
            restoration.wait_applied_all().await?;
        }
        lost.extend(reconciliation.lost);
    }
    // No wrong bytes are served: at worst something is kept for a fork that doesn't exist.
    tracing::error!("failed to reconcile references between groups after the restore");
    Ok(lost)
}

/// Fills a group from its backup.
pub(super) async fn replay(
    groups: &Groups,
    store: &Arc<Store>,
    backup: &Arc<BackupReader>,
    group: GroupId,
) -> Result<Restoration, RestoreError> {
    if let Some(mut begun) = groups.resume_restoration(group) {
        // The end of the log may not have reached the index before the node stopped. It is applied once a later entry
        // is committed.
        begun.finish_log().await?;
        return Ok(begun);
    }
    let Some(last) = backup.last(group, &backup.chain(group)).await? else {
        return Err(RestoreError::IncompleteBackup { group });
    };
    let term = last_object_term(store, group).await?.max(last.term) + 1;
    replay_as_leader(groups, backup, group, term).await
}

/// The highest term that left an object. A restored group continues above it, so that no name of an object is used twice.
pub(crate) async fn last_object_term(store: &Store, group: GroupId) -> Result<u64, RestoreError> {
    let objects = store.objects_of(group).await?;
    Ok(objects.iter().map(|object| object.term).max().unwrap_or(0))
}

/// Replays the backup of a group over whatever this node has of it, as the leader of this term.
pub(crate) async fn replay_as_leader(
    groups: &Groups,
    backup: &Arc<BackupReader>,
    group: GroupId,
    term: u64,
) -> Result<Restoration, RestoreError> {
    let mut restoration = groups.restoration(group, term);
    replay_backup(backup, group, &mut restoration).await?;
    restoration.finish_log().await?;
    Ok(restoration)
}

/// Replays the state and the log in the backup of a group.
pub(crate) async fn replay_backup(
    backup: &Arc<BackupReader>,
    group: GroupId,
    restoration: &mut Restoration,
) -> Result<(), RestoreError> {
    let chain = backup.chain(group);
    replay_state(backup, group, chain.state, restoration).await?;
    replay_log(backup, group, chain.log, backup.last_index(group), restoration).await
}

/// Replays pieces of the log, up to the entry `last_index` if there is one.
pub(super) async fn replay_log(
    backup: &Arc<BackupReader>,
    group: GroupId,
    log: Vec<Piece>,
    last_index: Option<u64>,
    restoration: &mut Restoration,
) -> Result<(), RestoreError> {
    let mut pieces = backup.frames(group, log);
    while let Some(frames) = pieces.next().await {
        for frame in frames? {
            if restoration
                .restored()
                .is_some_and(|last| Some(last.index) == last_index)
            {
                return Ok(());
            }
            restoration.add_entry(&frame).await?;
        }
    }
    Ok(())
}

/// Installs the state with these parts.
pub(super) async fn replay_state(
    backup: &Arc<BackupReader>,
    group: GroupId,
    parts: Vec<Piece>,
    restoration: &mut Restoration,
) -> Result<(), RestoreError> {
    let mut pieces = backup.frames(group, parts);
    while let Some(frames) = pieces.next().await {
        for frame in frames? {
            restoration.add_piece(frame).await?;
        }
    }
    Ok(restoration.install_state().await?)
}
