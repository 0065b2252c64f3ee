//! Clone: an independent cluster from the backup of another.
//!
//! Object names begin with the cluster id, so the objects are copied under a new one. The original is only read, and
//! may be running. The copy is then restored like any backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use net::rt::{Instant, Quantum};
use node_membership::cluster::Carried;
use node_membership::identity::{RestorePlan, RestoredCluster, UniqueId};
use node_model::ids::GroupId;
use node_model::stream::subscription::{Action, ControlAction, SubscriptionOp};
use node_model::stream::{Command, Delete, Op, StreamName, group_of};
use node_policy::config::Config;
use node_raftstore::objects::{ColdReadError, Options, Owner, Packed, Store, key_of, upload_timeout};
use node_raftstore::replication::Groups;
use storage::cold::ColdStore;
use storage::disk::Disk;

use super::{
    BackupReader, FilledGroups, Found, Progress, Request, RestoreError, Target, bootstrap_settings, open_directory,
    rehearsal::rehearse,
};

/// Files that are copied concurrently. Each is in memory meanwhile.
const CONCURRENCY: Quantum = Quantum::new(1..=4);

/// Passes over a changing source. Each copies only what is new.
const ATTEMPTS: u32 = 5;

/// Bytes that are read at once.
const READ_BYTES: Quantum = Quantum::new(4096..=16 << 20);

/// The prefix of a file by which a retried upload recognises it.
const HEAD_BYTES: usize = 64;

/// Copies a backup from `source` to `destination`, which may be the same store, and prepares an empty data directory
/// to restore it as a new cluster. A repetition with the same directory skips what is copied.
///
/// # Errors
/// See [`RestoreError`].
pub async fn prepare_clone(
    config: &Config,
    disk: Arc<dyn Disk>,
    source: Arc<dyn ColdStore>,
    destination: Arc<dyn ColdStore>,
    request: Request,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    let (settings, target, now_ms) = (bootstrap_settings(config)?, request.target, request.now_ms);
    let (mut found, mut backup) = request.open(config, source.clone(), target, progress).await?;
    let groups = found.groups.len() as u32;
    let membership = open_directory(disk, settings, found.cluster, groups).await?;
    membership.may_restore()?;
    membership.persist().await?;
    let status = membership.status();
    let cluster = UniqueId(status.data.0 ^ found.cluster.0);
    let store = Store::new(destination, Options::of(&config.cold));
    let target = Target {
        cluster: Some(found.cluster),
        ..target
    };
    for attempt in 1.. {
        let copying = async {
            let carried = rehearse(config, &backup, &request, None, &mut found, progress).await?;
            if found.is_protected {
                membership.inherit_protection().await?;
                // Before the data, which another restore could take from the copy.
                store.protect(cluster.0).await?;
            }
            // The clone gets keys of its own.
            membership
                .set_carried(Carried {
                    webhook_keys: None,
                    ..carried
                })
                .await
                .map_err(RestoreError::Carry)?;
            copy_backup(&backup, groups, &store, cluster, progress).await
        };
        match copying.await {
            // A running original has deleted a file meanwhile. Its newer backup does not need that.
            Err(error) if is_missing(&error) && attempt < ATTEMPTS => {}
            Err(error) => return Err(error),
            Ok(()) => break,
        }
        (found, backup) = request.open(config, source.clone(), target, progress).await?;
    }

    let claimed = store.owner(cluster.0).await?.map_or(0, |(generation, _)| generation);
    let generation = found.generation.max(claimed) + 1;
    let owner = Owner {
        data: status.data.0,
        cluster_name: status.cluster_name,
        groups,
        at_ms: now_ms,
    };
    if !store.claim_generation(cluster.0, generation, &owner).await? {
        return Err(RestoreError::Contended { cluster });
    }
    let plan = RestorePlan {
        ends: found.ends.clone(),
        is_clone: true,
    };
    membership
        .restore(RestoredCluster { cluster, generation }, plan)
        .await?;
    Ok(Found {
        cluster,
        cluster_name: owner.cluster_name,
        generation,
        ..found
    })
}

fn is_missing(error: &RestoreError) -> bool {
    match error {
        RestoreError::Unusable { cause, .. } => is_missing(cause),
        error => matches!(error, RestoreError::Read(ColdReadError::Missing { .. })),
    }
}

/// Copies the chains, and all objects. The clone's garbage collection deletes those that it does not reference.
async fn copy_backup(
    backup: &BackupReader,
    groups: u32,
    destination: &Store,
    clone: UniqueId,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let (mut files, mut objects) = (BTreeSet::new(), Vec::new());
    for group in GroupId::all(groups) {
        let chain = backup.chain(group);
        files.extend(chain.state.into_iter().chain(chain.log).map(|piece| piece.key));
        let stored = backup.store.objects_of(group).await?;
        objects.extend(stored.into_iter().map(|object| key_of(backup.cluster, group, object)));
    }
    let prefix = format!("{clone}/");
    let copied = BTreeSet::from_iter(destination.names(&prefix, None).await?);
    let mut pending = Vec::new();
    for from in files.into_iter().chain(objects) {
        let to = format!("{prefix}{}", &from[prefix.len()..]);
        if !copied.contains(&to) {
            pending.push((from, to));
        }
    }
    let (mut outcome, mut done, count) = (Ok(()), 0, pending.len() as u64);
    let copies = stream::iter(pending).map(|(from, to)| copy_file(&backup.store, from.into(), destination, to));
    let mut copies = copies.buffered(CONCURRENCY.get()).boxed();
    while let Some(result) = copies.next().await {
        match result {
            Err(error @ RestoreError::Read(ColdReadError::Missing { .. })) => outcome = Err(error),
            result => result?,
        }
        done += 1;
        progress.step("objects copied", done, count);
    }
    outcome
}

async fn copy_file(source: &Store, from: Arc<str>, destination: &Store, to: String) -> Result<(), RestoreError> {
    let (mut data, mut len) = (Vec::new(), 0);
    loop {
        let end = len + READ_BYTES.get_u64();
        let piece = source.get(&from, len..end).await?;
        len += piece.len() as u64;
        data.push(piece);
        if len < end {
            break;
        }
    }
    let first = &mut data[0];
    let head = first.split_to(first.len().min(HEAD_BYTES));
    destination
        .put(&to, &Packed { head, data }, Instant::now() + upload_timeout(len))
        .await?;
    Ok(())
}

/// Pauses all subscriptions, and deletes the webhook signing keys. New keys are generated on first use.
pub(super) async fn detach(groups: &Groups, filled: &mut FilledGroups) -> Result<(), RestoreError> {
    let keys = StreamName::webhook_keys();
    for (group, restoration) in filled {
        let subscriptions = groups
            .view(*group)
            .subscriptions(|rows, _| rows.subscriptions(None, usize::MAX));
        for subscription in subscriptions.map_err(RestoreError::Index)? {
            let pause = Action::Control(ControlAction::Pause {
                incarnation: subscription.incarnation,
                is_paused: true,
            });
            restoration.add_command(&SubscriptionOp::Act(subscription.id, Box::new(pause)).into_command());
        }
        if *group == group_of(&keys, groups.count()) {
            restoration.add_command(&Command::new(
                keys.clone(),
                Op::Delete(Delete { if_match: None }),
                Bytes::new(),
            ));
        }
        restoration.wait_applied_all().await?;
    }
    Ok(())
}
