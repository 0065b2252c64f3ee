//! Replay: fills groups from a backup, and makes them consistent with each other.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::{future::BoxFuture, stream::StreamExt};
use net::{
    entropy::Entropy,
    rt::{self, Quantum},
};
use node_model::ids::GroupId;
use node_model::stream::subscription::SubscriptionOp;
use node_model::stream::{LostRange, reconcile};
use node_raftstore::objects::Store;
use node_raftstore::replication::{Groups, Restoration};
use node_raftstore::subscription_repair::Plan;

use super::RestoreError;
use super::reader::BackupReader;
use crate::backup::Piece;

/// Steps of a repair of subscriptions in one command. Each may take 2 KiB.
const COMMAND_STEPS: Quantum = Quantum::new(1..=32);

/// Steps that are applied at once.
const BATCH_STEPS: Quantum = Quantum::new(2..=512);

/// The most rounds of reconciliation. Mostly the second finds nothing; each generation of forks may take one more.
const ROUNDS_MAX: usize = 32;

/// Groups that are filled, and have no members yet.
pub type FilledGroups = BTreeMap<GroupId, Restoration>;

/// Makes the subscriptions of all groups consistent with their streams.
pub(super) async fn repair_subscriptions(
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
pub async fn last_object_term(store: &Store, group: GroupId) -> Result<u64, RestoreError> {
    let objects = store.objects_of(group).await?;
    Ok(objects.iter().map(|object| object.term).max().unwrap_or(0))
}

/// Replays the backup of a group over whatever this node has of it, as the leader of this term.
pub async fn replay_as_leader(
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

/// Replays the state and the log in the backup of a group. Boxed, so that it is optimised with this crate.
pub fn replay_backup<'a>(
    backup: &'a Arc<BackupReader>,
    group: GroupId,
    restoration: &'a mut Restoration,
) -> BoxFuture<'a, Result<(), RestoreError>> {
    Box::pin(async move {
        let chain = backup.chain(group);
        replay_state(backup, group, chain.state, restoration).await?;
        replay_log(backup, group, chain.log, backup.last_index(group), restoration).await
    })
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
