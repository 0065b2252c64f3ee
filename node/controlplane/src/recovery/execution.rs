//! Execution of a forced recovery: takes over the S3 bucket, and changes the directories.

use std::{collections::BTreeSet, io, sync::Arc};

use bytes::Bytes;
use net::rt;
use node_coldstorage::backup::restore::{Progress, RestoreError, await_silence, offline};
use node_membership::cluster::{Carried, FormerMember, IdentityError, protection, revocations_in};
use node_membership::identity::{Restore, UniqueId};
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::{Options, Owner, Silence, Store};
use node_raftstore::replication::{Copies, Replacement, Settings, StartError, discard_replicas};
use storage::disk::Disk;

use super::diagnosis::{ReplayedBackup, identity_in};
use super::error::{DirectoryError, RecoveryError};
use super::import::Import;
use super::plan::Plan;
use super::report::Report;
use super::site::{LocalNode, OpenIndex, Site, folder_of};
use super::survivors::Survivor;

/// The file that keeps the report beside what a recovery has replaced.
const REPORT: &str = "report.txt";

/// Carries out a plan that has passed its check.
pub(super) async fn execute(
    node: &LocalNode<'_>,
    plan: Plan,
    replayed: &ReplayedBackup,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    let (mut report, own, repaired, others, store) = (plan.report, plan.own, plan.repaired, plan.others, plan.store);
    let (membership, origin) = (&node.membership, node.origin);
    report.groups.iter().for_each(|group| group.row().record());
    // An earlier attempt may have committed entries that a better copy replaces.
    let is_first_attempt = membership.pending_recovery().is_none();
    let can_continue = |group| own.ends.contains_key(&group) && is_first_attempt && repaired.is_none();
    let import = Import::plan(&report.groups, &others, store.clone(), can_continue)?;
    let must_repair = own.corrupt_records > 0 && (!others.is_empty() || replayed.groups.is_some());
    let rewrites = must_repair || !import.is_empty();
    let sources = others.iter().map(|other| &other.data).chain([&own]);
    let mut copies = Copies::of(sources.filter(|_| report.corrupt_records > 0), store.as_ref());
    import.rescue(&copies).await?;
    copies.truncate(others.len());
    drop(own);
    let copies = replayed.after(copies);
    let own_groups = BTreeSet::from_iter(report.own_groups());
    let rebuilt_bytes = repaired.as_ref().map_or(0, |repaired| repaired.bytes(&own_groups));
    check_space(node.disk.clone(), import.bytes() + rebuilt_bytes).await?;
    let carried = carried_by(node, &others).await?;
    let is_protected = takes_protected_data(node, &others, store.as_deref(), report.cluster).await?;

    if !progress.confirm(&report) {
        return Err(RestoreError::Cancelled.into());
    }
    if is_protected {
        protection::protect(node.disk.clone())
            .await
            .map_err(IdentityError::Io)?;
    }
    if let Some(store) = &store {
        take_over(store, node, &report, progress).await?;
    }
    keep_replaced(node, &report, repaired.is_some()).await?;
    membership.set_carried(carried).await.map_err(IdentityError::Io)?;
    let importing = (rewrites || repaired.is_some()).then(|| import.discarded.clone());
    let former: Vec<FormerMember> = others.iter().map(|other| other.member.clone()).collect();
    let count = report.restores;
    let recovered = membership.recover(Restore { count, origin }, plan.own_generation, &former, importing);
    let member_id = recovered.await.map_err(IdentityError::Io)?;
    let settings = offline::settings(node.config, member_id, membership.groups(), identity_in(membership));
    if let Some(repaired) = repaired {
        let replacement = replacement(&node.disk, &node.open_index, origin).map_err(StartError::from)?;
        let steps = &mut |what: &str, done, of| progress.step(what, done, of);
        Box::pin(replacement.run(&settings, &repaired, &own_groups, steps)).await?;
    }
    if rewrites {
        rewrite_groups((node, settings, store), (&import, copies), &mut report, progress).await?;
    }
    for Survivor { directory, .. } in &others {
        let fenced = FormerMember::fence(directory.disk.clone()).await;
        fenced.map_err(|error| directory.error(DirectoryError::Fence(error)))?;
    }
    membership.finish_import().await.map_err(IdentityError::Io)?;
    Ok(report)
}

/// Each node has a copy of the revocations, also if it has no replica of their group, or an outdated one.
async fn carried_by(node: &LocalNode<'_>, others: &[Survivor]) -> Result<Carried, RestoreError> {
    let mut carried = Carried::default();
    let disks: Vec<_> = others.iter().map(|other| other.directory.disk.clone()).collect();
    for disk in disks.into_iter().chain([node.disk.clone()]) {
        let revoked = revocations_in(disk).await.map_err(RestoreError::Carry)?;
        carried.revoked.extend(revoked);
    }
    Ok(carried)
}

/// Whether any source of the recovery is protected. The survivor may have been down since before the cluster had rules.
async fn takes_protected_data(
    node: &LocalNode<'_>,
    others: &[Survivor],
    store: Option<&Store>,
    cluster: UniqueId,
) -> Result<bool, RestoreError> {
    for disk in others.iter().map(|other| &other.directory.disk).chain([&node.disk]) {
        if protection::is_protected(disk.clone())
            .await
            .map_err(IdentityError::Io)?
        {
            return Ok(true);
        }
    }
    match store {
        Some(store) => Ok(store.is_protected(cluster.0).await?),
        None => Ok(false),
    }
}

/// Claims the next generation of the S3 bucket, once no node writes heartbeats to it.
async fn take_over(
    store: &Arc<Store>,
    node: &LocalNode<'_>,
    report: &Report,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let cluster = report.cluster;
    await_silence(&Silence::begin(store, cluster).await?, progress).await?;
    let owner = Owner {
        data: node.origin.0,
        cluster_name: report.cluster_name.clone(),
        groups: node.membership.groups(),
        at_ms: node.clock.now_ms(),
    };
    match store.claim_generation(cluster.0, report.restores, &owner).await? {
        true => Ok(()),
        false => Err(RestoreError::Contended { cluster }),
    }
}

/// Keeps the report, the objects that the node would delete, and the small files that are repaired.
async fn keep_replaced(node: &LocalNode<'_>, report: &Report, is_rebuild: bool) -> Result<(), RecoveryError> {
    let folder = folder_of(node.origin);
    if report.kept_in.is_some() {
        // First, so that an interruption does not lose the list of losses.
        keep_report(node.disk.clone(), &folder, report).await?;
    }
    if is_rebuild || node.has_lost_objects(report) {
        node.other_files.keep_objects(&folder).map_err(RecoveryError::Keep)?;
    }
    node.files.repair(&folder).await.map_err(RecoveryError::Keep)
}

async fn keep_report(disk: Arc<dyn Disk>, folder: &str, report: &Report) -> Result<(), RecoveryError> {
    let (folder, text) = (folder.to_owned(), Bytes::from(format!("{report}\n")));
    let writing = rt::offload(async move {
        let file = disk.create(&format!("{folder}/{REPORT}")).await?;
        file.write_at(0, vec![text]).await?;
        file.sync().await?;
        disk.sync_dir(&folder).await
    });
    let written = writing.await.map_err(io::Error::other).flatten();
    written.map_err(RecoveryError::Keep)
}

/// Copies groups from other directories and the backup, and repairs corrupt records from `copies`.
async fn rewrite_groups(
    (node, settings, store): (&LocalNode<'_>, Settings, Option<Arc<Store>>),
    (import, copies): (&Import<'_>, Copies),
    report: &mut Report,
    progress: &mut dyn Progress,
) -> Result<(), RecoveryError> {
    let (disk, cluster) = (node.disk.clone(), report.cluster);
    // Without their object store, the groups would try to take their cold data back.
    let local = node.local_objects();
    let local = local.map(|cold| Arc::new(Store::new(cold, Options::of(&node.config.cold))));
    let store = store.or(local.inspect(|local| local.set_cluster(cluster.0)));
    let index = (node.open_index)().map_err(StartError::from)?;
    discard_replicas(&settings, disk.clone(), index.clone(), &import.discarded).await?;
    let transport = Arc::new(copies.clone());
    let groups = offline::start(settings, disk, index, store, node.clock.clone(), transport).await?;
    let copied = import.copy(&groups, &copies.with(&groups), cluster, progress).await;
    if copied.is_ok() && report.corrupt_records > 0 {
        // If a segment cannot be read, the count stays.
        let scrubbed = groups.scrub().await;
        report.corrupt_records = scrubbed.map_or(report.corrupt_records, |scrubbed| scrubbed.corrupt);
    }
    groups.shutdown().await;
    copied
}

/// The replacement of the journal and the index by the recovery with this origin, which the identity records.
fn replacement(disk: &Arc<dyn Disk>, open_index: &OpenIndex, origin: UniqueId) -> io::Result<Replacement> {
    Ok(Replacement {
        disk: disk.clone(),
        index: open_index()?,
        keep_in: folder_of(origin),
        mark: origin.0 as u64,
    })
}

/// Completes or undoes an interrupted rebuild. After the former, returns where its losses are listed.
pub(super) async fn resume_rebuild(site: &mut Site, origin: UniqueId) -> Result<Option<String>, StartError> {
    let replacement = replacement(&site.disk, &site.open_index, origin)?;
    // Opening it may have completed its own replacement.
    site.index = replacement.index.clone();
    let is_completed = replacement.resume().await?;
    let folder = folder_of(origin);
    Ok(is_completed.then(|| format!("an interrupted rebuild was completed; `{folder}/{REPORT}` lists its losses")))
}

/// Fails unless the disk can take so many bytes of streams, and their rows.
async fn check_space(disk: Arc<dyn Disk>, bytes: u64) -> Result<(), RecoveryError> {
    if bytes == 0 {
        return Ok(());
    }
    let space = rt::offload(async move { disk.space().await }).await;
    let space = space.map_err(io::Error::other).flatten().map_err(IdentityError::Io)?;
    let needed = bytes + bytes / 4;
    match space {
        Some(space) if space.free < needed => {
            DecisionRow::RecoveryNoSpace.record();
            Err(RecoveryError::NoSpace {
                needed_mib: needed.div_ceil(1 << 20),
                free_mib: space.free >> 20,
            })
        }
        _ => Ok(()),
    }
}
