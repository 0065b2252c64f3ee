//! Rehearsal: a restore runs in a scratch directory first. Taking the objects over fences the old cluster for good, so
//! every reason to fail, and every surprise, must be known before. The object store is only read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{future, io};

use futures_util::stream::{self, StreamExt};
use net::rt::{self, Either};
use node_membership::cluster::{Carried, protection::ProtectionError};
use node_model::ids::GroupId;
use node_model::stream::StreamName;
use node_policy::config::{AccessMode, Config};
use node_raftstore::objects::{ColdReadError, Silence, StoredRun, key_of};
use node_raftstore::replication::Groups;

use super::lifetimes::{Lifetimes, sample};
use super::replay::{FilledGroups, reconcile_groups, replay};
use super::request::Request;
use super::{BackupReader, Found, Progress, RestoreError, later, registers, timestamp};

/// Cold data that is read and verified, the newest first. Of the rest, a listing shows only that it exists: a restore
/// does not copy it, and must not take as long as reading terabytes.
const COLD_BYTES_MAX: u64 = 256 << 20;

/// Adds the effects of a restore to `found`, and returns what it carries forward. With a `silence`, a heartbeat ends
/// the rehearsal: the restore would be rejected after it anyway.
pub(super) async fn rehearse(
    config: &Config,
    backup: &Arc<BackupReader>,
    request: &Request,
    silence: Option<&Silence<'_>>,
    found: &mut Found,
    progress: &mut dyn Progress,
) -> Result<Carried, RestoreError> {
    let groups = request.start_groups(config, found, backup).await?;
    let checking = Box::pin(check(backup, &groups, request.now_ms, found, progress));
    let checked = match rt::race(checking, Box::pin(until_heartbeat(silence))).await {
        Either::Left(checked) => checked,
        Either::Right(still_running) => Err(still_running),
    };
    groups.shutdown().await;
    drop(groups);
    let mut carried = checked?;
    Box::pin(later::search(config, backup, request, found, &mut carried, progress)).await?;
    found.revocations = Some(carried.revoked.len());
    if found.is_protected && config.access.mode() == AccessMode::Local {
        return Err(ProtectionError::RulesMissing.into());
    }
    // A lost cluster has nothing better than its latest backup. One that is rolled back may be intact.
    if found.is_incomplete && found.at_ms.is_some() && !request.accepts_loss {
        return Err(RestoreError::LossNotAccepted {
            findings: found.warnings.clone(),
        });
    }
    Ok(carried)
}

/// Ends only if the cluster turns out to run. Any other result is left to the wait that follows the rehearsal.
async fn until_heartbeat(silence: Option<&Silence<'_>>) -> RestoreError {
    if let Some(silence) = silence
        && let Ok(Some(heartbeat)) = silence.next_heartbeat(|_, _| {}).await
    {
        let cluster = silence.cluster;
        return RestoreError::StillRunning { cluster, heartbeat };
    }
    future::pending().await
}

async fn check(
    backup: &Arc<BackupReader>,
    groups: &Groups,
    now_ms: u64,
    found: &mut Found,
    progress: &mut dyn Progress,
) -> Result<Carried, RestoreError> {
    let (mut filled, count) = (FilledGroups::new(), u64::from(groups.count()));
    for group in groups.ids() {
        progress.step("groups verified", group.0.into(), count);
        let replayed = replay(groups, &backup.store, backup, group).await;
        filled.insert(group, replayed.map_err(|error| error.before_takeover(group))?);
        check_objects(backup, groups, group, found).await?;
    }
    progress.step("groups verified", count, count);
    let lost = reconcile_groups(groups, &mut filled).await?;
    let forks: Vec<StreamName> = lost.into_iter().map(|lost| lost.fork).collect();
    if !forks.is_empty() {
        found
            .warnings
            .push(format!("forks that lose inherited data: {}", sample(&forks)));
    }
    found.warnings.extend(Lifetimes::of(groups, now_ms).await?.warnings());
    found
        .warnings
        .extend(jobs_warning(groups, found).map_err(RestoreError::Index)?);
    found.is_protected |= registers::was_protected(groups)?;
    let mut carried = Carried::default();
    match registers::revoked(groups).await {
        Err(error) if error.is_damage() => found.add_loss(format!("the revocations cannot be read: {error}")),
        revoked => carried.revoked = revoked?,
    }
    Ok(carried)
}

/// Reports the streams of a group whose cold data is missing or corrupt.
async fn check_objects(
    backup: &BackupReader,
    groups: &Groups,
    group: GroupId,
    found: &mut Found,
) -> Result<(), RestoreError> {
    if groups.view(group).objects().is_empty() {
        return Ok(());
    }
    let inventory = groups.inventory(group).await.map_err(RestoreError::Index)?;
    let listed = BTreeSet::from_iter(backup.store.objects_of(group).await?);
    let (mut damaged, mut cause) = (BTreeSet::new(), None);
    let (mut owners, mut runs, mut budget) = (Vec::new(), Vec::new(), COLD_BYTES_MAX / u64::from(groups.count()));
    for run in inventory.runs.iter().rev() {
        if !listed.contains(&run.location.object) {
            damaged.insert(run.incarnation);
            cause.get_or_insert_with(|| ColdReadError::Missing {
                key: key_of(backup.cluster, group, run.location.object).into(),
            });
        } else if budget > 0 {
            budget = budget.saturating_sub(run.len.into());
            owners.push(run.incarnation);
            runs.push(StoredRun {
                group,
                location: run.location,
                len: run.len,
                crc32c: run.crc32c,
            });
        }
    }
    // Adjacent runs share a request only in ascending order.
    runs.reverse();
    let mut reads = stream::iter(owners.into_iter().rev()).zip(backup.store.scan(&runs));
    while let Some((owner, read)) = reads.next().await {
        match read {
            Ok(_) => {}
            Err(error) if error.is_for_good() => {
                damaged.insert(owner);
                cause.get_or_insert(error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    let affected = inventory.streams.into_iter().filter(|(_, row)| {
        damaged.contains(&row.incarnation) || row.snapshot.as_ref().is_some_and(|it| damaged.contains(&it.blob))
    });
    let names: Vec<StreamName> = affected.map(|(name, _)| name).collect();
    if let Some(cause) = cause.filter(|_| !names.is_empty()) {
        found.add_loss(format!("cannot restore all data of {}: {cause}", sample(&names)));
    }
    Ok(())
}

/// A job is acknowledged in the group of its subscription, and has its result in any other, which may end earlier.
fn jobs_warning(groups: &Groups, found: &Found) -> io::Result<Option<String>> {
    let oldest_ms = found.groups.iter().map(|end| end.at_ms).min().unwrap_or_default();
    for view in groups.ids().map(|group| groups.view(group)) {
        if view.now_ms() > oldest_ms && !view.subscriptions(|rows, _| rows.subscriptions(None, 1))?.is_empty() {
            return Ok(Some(format!(
                "the groups are restored to different times, so jobs that were acknowledged after {} may lack their results; \
                 see docs/operations/backup.md#jobs-without-results",
                timestamp(oldest_ms)
            )));
        }
    }
    Ok(None)
}
