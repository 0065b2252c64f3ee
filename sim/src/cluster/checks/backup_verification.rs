//! Verifications, dry runs and clones of a damaged copy of the backup must report what a restore cannot read.

use node::backup::BackupFiles;
use node::backup::restore::{Found, Request, Target, dry_run, prepare_clone, verify};
use node::ids::GroupId;
use node::objects::named;
use storage::cold::ColdStore;

use super::backup_history::{Checked, has_intact_store, read_all, replay, state_of};
use crate::cluster::Cluster;
use crate::cluster::operator::restore::{restore_arguments, restore_request};
use crate::cold::SimulatedColdStore;

/// The property.
pub const NAME: &str = "verification-accuracy";

/// Damages a copy of the store, if there is a backup, and compares the verdicts with a restore. Returns whether
/// the restore failed, which the verdicts had to predict.
///
/// # Errors
/// The verdict that is wrong.
pub async fn check_verification(cluster: &Cluster) -> Checked<bool> {
    let (config, target) = restore_arguments(cluster, None);
    let Some(id) = target.cluster.filter(|_| has_intact_store(cluster)) else {
        return Ok(false);
    };
    let store = cluster.copy_of_store().await;
    let damage = damage(cluster, &store, id.0).await?;
    let restored = restore_and_read(cluster, &store, target).await;
    let verified = Box::pin(verify(
        &config,
        cluster.scratch(),
        store.mount(),
        target,
        false,
        &mut (),
    ))
    .await;
    let is_verified = verified.is_ok_and(|it| it.problems.is_empty() && !it.found.is_incomplete);
    let request = || restore_request(cluster, target, cluster.true_time_ms());
    let before = store.objects().keys();
    let mut rehearsed = if cluster.chance(0.7) {
        Box::pin(dry_run(&config, store.mount(), request(), false, &mut ())).await
    } else {
        let (disk, clone) = (cluster.scratch().disk, cluster.empty_store().mount());
        Box::pin(prepare_clone(&config, disk, store.mount(), clone, request(), &mut ())).await
    };
    // `restored` has all entries, and only those after the common time may refer to the damaged object.
    let is_shorter = |found: &Found| !found.is_incomplete && found.discarded_entries > 0;
    if restored.is_err() && rehearsed.as_ref().is_ok_and(is_shorter) {
        let whole = Request {
            keeps_all: true,
            ..request()
        };
        rehearsed = Box::pin(dry_run(&config, store.mount(), whole, false, &mut ())).await;
    }
    let is_rehearsed = rehearsed.as_ref().is_ok_and(|found| !found.is_incomplete);
    let wrong = match restored {
        Err(error) if is_verified => format!("the verification finds nothing, but a restore fails: {error}"),
        Err(error) if is_rehearsed => format!("the rehearsal finds nothing, but a restore fails: {error}"),
        _ if is_verified && !is_rehearsed => format!("the backup is verified, but the rehearsal yields {rehearsed:?}"),
        _ if store.objects().keys() != before => "the rehearsal has changed the store".into(),
        restored => return Ok(restored.is_err()),
    };
    Err(format!("with damage to {damage:?}, {wrong}").into())
}

/// Deletes or corrupts cold data or a backup file of a group, or deletes the end of its log. Returns the names.
async fn damage(cluster: &Cluster, store: &SimulatedColdStore, id: u128) -> Checked<Vec<String>> {
    let (objects, group) = (store.objects(), GroupId(cluster.draw(0..cluster.shape().groups)));
    let chain = BackupFiles::among(id, objects.keys()).chain(group);
    let [state, log] = [chain.state, chain.log].map(|pieces| Vec::from_iter(pieces.into_iter().map(|piece| piece.key)));
    let kind = cluster.draw(0..5);
    let mut keys = match kind {
        0 | 1 => log,
        2 => state,
        _ => Vec::from_iter(objects.keys().into_iter().filter(|key| named(key).is_some())),
    };
    keys.drain(..cluster.draw(0..keys.len().max(1)));
    // Without the end of its log, the group is restored as of an earlier time than the forks of its streams.
    keys.truncate(if kind == 0 { usize::MAX } else { 1 });
    keys.dedup();
    for key in &keys {
        let mut bytes = objects.get_range(key, 0..u64::MAX).await?.to_vec();
        objects.delete(key).await?;
        if kind > 0 && !bytes.is_empty() && cluster.chance(0.5) {
            let at = cluster.draw(0..bytes.len());
            bytes[at] ^= 1;
            objects.put_if_absent(key, vec![bytes.into()]).await?;
        }
    }
    Ok(keys)
}

async fn restore_and_read(cluster: &Cluster, store: &SimulatedColdStore, target: Target) -> Checked {
    let restored = replay(cluster, store, target).await?;
    let reading = async {
        for view in restored.groups.ids().map(|group| restored.groups.view(group)) {
            for name in state_of(&view, 0)?.streams.keys() {
                read_all(&restored, name, &*view.row(name)?.ok_or("a listed stream has no row")?).await?;
            }
        }
        Ok(())
    };
    let read = reading.await;
    restored.groups.shutdown().await;
    read
}
