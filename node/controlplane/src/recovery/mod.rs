//! Forced recovery after the permanent loss of a quorum: one surviving data directory becomes a cluster of one node.
//!
//! [`prepare`] runs offline. It makes sure that no other member runs, takes over the S3 bucket, and rewrites the identity: a new member id,
//! no other members, and a higher restore counter. That fences the former members. It then copies the groups of which another directory
//! has a better copy, and repairs corrupt records from any directory that has them intact. The next start rewrites the groups (`bootstrap`).
//!
//! | file | holds |
//! |---|---|
//! | `survivors`, `bucket` | where copies are found: other data directories; the S3 bucket |
//! | `running` | the search for members that still run |
//! | `report` | which copy of each group is kept, and what may be lost |
//! | `import` | copies groups into the survivor's directory |
//! | `bootstrap` | commits what the survivor or the backup has, and makes the survivor the only member |
//! | `error` | why a cluster is not recovered |

mod bootstrap;
mod bucket;
mod error;
mod import;
mod report;
mod running;
mod survivors;

use std::{collections::BTreeSet, io, sync::Arc};

use net::{clock::Clock, encryption::Encryption, rng::RngSource, rt};
use node_coldstorage::backup::restore::{
    BackupReader, GroupFound, Progress, RestoreError, Silence, offline, retention_warning,
};
use node_membership::cluster::{
    Carried, ClusterMembership, FormerMember, IdentityError, MembershipSettings, revocations_in,
};
use node_membership::identity::{Restore, UniqueId};
use node_model::ids::{GroupId, NodeId};
use node_policy::config::{Config, NodeRole};
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::{Options, Owner, Store};
use node_raftstore::replication::{Copies, StartError, StoppedNode, discard_replicas};
use storage::{cold::ColdStore, disk::Disk, index::Index};

pub use bootstrap::RecoveringBootstrap;
use bucket::{Bucket, own_generation};
pub use error::{DirectoryError, RecoveryError};
use import::Import;
use report::Replica;
pub use report::{GroupReport, Report, Source};
use running::running_members;
pub use survivors::Directory;
use survivors::Survivor;

/// Opens an index for writing.
pub type OpenIndex = Box<dyn FnOnce() -> io::Result<Arc<dyn Index>> + Send>;

/// The resources of the surviving node.
pub struct Site {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read.
    pub index: Arc<dyn Index>,
    /// Opens that index for writing, which changes its files. Called only if groups are copied or discarded.
    pub open_index: OpenIndex,
    /// Its S3 bucket, if it has one.
    pub cold: Option<Arc<dyn ColdStore>>,
    /// Encryption of its connections to other nodes.
    pub encryption: Option<Arc<dyn Encryption>>,
    /// Random numbers.
    pub rng: RngSource,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

/// What the operator asks for.
#[derive(Default)]
pub struct Request {
    /// Only report.
    pub dry_run: bool,
    /// The other surviving directories.
    pub others: Vec<Directory>,
    /// Groups that start empty if there is no copy of them.
    pub accepted_losses: BTreeSet<GroupId>,
}

/// Reports what a forced recovery keeps, and unless it is a dry run prepares it. The node is then started like any other.
///
/// # Errors
/// See [`RecoveryError`]. A rejected recovery changes no directory. One that fails later can be repeated, and the node does not start
/// before.
pub async fn prepare(
    config: &Config,
    site: Site,
    request: Request,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    let membership = ClusterMembership::open(site.disk.clone(), MembershipSettings::of(config)).await?;
    let record = membership.bootstrap_record().ok_or(RecoveryError::NoData)?;
    let (status, cluster, groups) = (membership.status(), record.cluster, membership.groups());
    if let Some(&group) = request.accepted_losses.iter().find(|group| group.0 >= groups) {
        return Err(RecoveryError::NoSuchGroup { group, groups });
    }
    let identity = status.data.0.to_be_bytes();
    verify_index(site.index.clone())
        .await
        .map_err(RecoveryError::CorruptIndex)?;
    let mut own = StoppedNode::open(site.disk.clone(), site.index, identity, groups).await?;
    let pending = membership.pending_recovery();
    // An interrupted import has left an arbitrary part of these groups.
    for group in pending.iter().flat_map(|pending| pending.importing.iter().flatten()) {
        own.ends.remove(group);
    }
    let others = survivors::read_all(&membership, request.others).await?;
    if own.ends.is_empty() && others.is_empty() && site.cold.is_none() {
        return Err(RecoveryError::NoData);
    }
    let addresses = others.iter().flat_map(|other| other.member.addresses.clone()).collect();
    let network = (site.encryption, &site.rng);
    let running = running_members(config, &membership, addresses, network, request.dry_run).await?;

    let bucket = match site.cold {
        Some(cold) => Some(Bucket::open(Store::new(cold, Options::of(&config.cold)), cluster).await?),
        None => None,
    };
    let own_generation = own_generation(&membership, bucket.as_ref());
    let backups = match &bucket {
        Some(bucket) => bucket.backups(cluster, groups, own_generation).await?,
        None => Vec::new(),
    };
    let restores = membership.last_restore().map(|restore| restore.count);
    let last_generation = bucket.as_ref().map(|bucket| bucket.last_generation);
    let count = restores.max(last_generation).unwrap_or(0) + 1;
    let former: Vec<FormerMember> = others.iter().map(|other| other.member.clone()).collect();
    let members = record.members.keys().chain(former.iter().map(|member| &member.id));
    let members = members.filter(|member| **member != membership.member_id());
    let mut fenced: BTreeSet<NodeId> = members.map(|member| member.node()).collect();
    fenced.extend(pending.iter().flat_map(|pending| pending.former.values()));
    let group_reports = group_reports(status.node_id, &own, &others, &backups, groups);
    let used = others.iter().enumerate();
    let used = used.filter(|(position, _)| group_reports.iter().any(|group| group.directory == Some(*position)));
    let mut report = Report {
        dry_run: request.dry_run,
        cluster,
        cluster_name: status.cluster_name.clone(),
        node: status.node_id,
        fenced: fenced.into_iter().collect(),
        running: running.keys().copied().collect(),
        restores: count,
        corrupt_records: own.corrupt_records + used.map(|(_, other)| other.data.corrupt_records).sum::<u64>(),
        groups: group_reports,
        warnings: Vec::new(),
    };
    if let Some(bucket) = &bucket {
        let backup = BackupReader::open(&bucket.store, cluster.0).await?;
        verify_backups(&backup, &report, progress).await?;
        // The survivor becomes the only member, so a setting that the others have overruled now applies.
        report
            .warnings
            .extend(retention_warning(config, &backup, groups).await?);
    }
    if request.dry_run {
        return Ok(report);
    }

    if let Some((node, address)) = running.into_iter().next() {
        DecisionRow::RecoveryMemberRunning.record();
        return Err(RecoveryError::MemberRunning { node, address });
    }
    if config.server.role == NodeRole::Edge {
        DecisionRow::RecoveryOnEdge.record();
        return Err(RecoveryError::Edge);
    }
    let lost = report.lost_groups();
    if !lost.iter().all(|group| request.accepted_losses.contains(group)) {
        DecisionRow::RecoveryLossNotAccepted.record();
        return Err(RecoveryError::NoCopy(lost));
    }
    report.groups.iter().for_each(|group| group.row().record());
    let store = bucket.map(|bucket| bucket.store);
    // An earlier attempt may have committed entries that a better copy replaces.
    let can_continue = |group| own.ends.contains_key(&group) && pending.is_none();
    let import = Import::plan(&report.groups, &others, store.clone(), can_continue)?;
    let must_repair = own.corrupt_records > 0 && !others.is_empty();
    let rewrites = must_repair || !import.is_empty();
    let sources = others.iter().map(|other| &other.data).chain([&own]);
    let mut copies = Copies::of(sources.filter(|_| report.corrupt_records > 0), store.as_ref());
    import.rescue(&copies).await?;
    copies.truncate(others.len());
    drop(own);
    check_space(site.disk.clone(), import.bytes()).await?;

    // Each node has a copy of the revocations, also if it has no replica of their group, or an outdated one.
    let mut carried = Carried::default();
    let disks: Vec<_> = others.iter().map(|other| other.directory.disk.clone()).collect();
    for disk in disks.into_iter().chain([site.disk.clone()]) {
        carried
            .revoked
            .extend(revocations_in(disk).await.map_err(RestoreError::Carry)?);
    }
    if !progress.confirm(&report) {
        return Err(RestoreError::Cancelled.into());
    }
    let origin = UniqueId::generate();
    if let Some(store) = &store {
        let silence = Silence::begin(store, cluster).await.map_err(RestoreError::from)?;
        silence.wait(progress).await?;
        let owner = Owner {
            data: origin.0,
            cluster_name: status.cluster_name,
            groups,
            at_ms: site.clock.now_ms(),
        };
        let claimed = store.claim_generation(cluster.0, count, &owner).await;
        if !claimed.map_err(RestoreError::from)? {
            return Err(RestoreError::Contended { cluster }.into());
        }
    }
    membership.set_carried(carried).await.map_err(IdentityError::Io)?;
    let importing = rewrites.then(|| import.discarded.clone());
    let recovered = membership.recover(Restore { count, origin }, own_generation, &former, importing);
    let member_id = recovered.await.map_err(IdentityError::Io)?;
    if rewrites {
        let settings = offline::settings(config, member_id, groups, identity);
        let index = (site.open_index)().map_err(StartError::from)?;
        discard_replicas(&settings, site.disk.clone(), index.clone(), &import.discarded).await?;
        let transport = Arc::new(copies.clone());
        let groups = offline::start(settings, site.disk, index, store, site.clock, transport).await?;
        let copied = import.copy(&groups, &copies.with(&groups), cluster, progress).await;
        if copied.is_ok() && report.corrupt_records > 0 {
            // If a segment cannot be read, the count stays.
            let scrubbed = groups.scrub().await;
            report.corrupt_records = scrubbed.map_or(report.corrupt_records, |scrubbed| scrubbed.corrupt);
        }
        groups.shutdown().await;
        copied?;
    }
    for Survivor { directory, .. } in &others {
        let fenced = FormerMember::fence(directory.disk.clone()).await;
        fenced.map_err(|error| directory.error(DirectoryError::Fence(error)))?;
    }
    membership.finish_import().await.map_err(IdentityError::Io)?;
    Ok(report)
}

/// Reads all rows. A corrupt one would otherwise stop the node after the members are fenced.
async fn verify_index(index: Arc<dyn Index>) -> io::Result<()> {
    // Twice, because the error may be transient.
    let verifying = rt::blocking(move || index.verify_files().or_else(|_| index.verify_files()));
    verifying.await.map_err(io::Error::other)?
}

/// Reads the backups that groups are recovered from. A corrupt one would otherwise fail after the members are fenced.
async fn verify_backups(
    backup: &Arc<BackupReader>,
    report: &Report,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let needed: Vec<_> = report
        .groups
        .iter()
        .filter(|group| group.source == Source::Backup)
        .collect();
    for (done, group) in (1..).zip(&needed) {
        backup.check_files(group.group).await?;
        progress.step("backups verified", done, needed.len() as u64);
    }
    Ok(())
}

/// Chooses the copy of each group.
fn group_reports(
    node: NodeId,
    own: &StoppedNode,
    others: &[Survivor],
    backups: &[GroupFound],
    groups: u32,
) -> Vec<GroupReport> {
    let report = |group| {
        let replica = |directory, node, data: &StoppedNode| Replica {
            directory,
            node,
            end: data.ends.get(&group).copied(),
            committed: data.committed.get(&group).copied().unwrap_or(0),
            corrupt_records: data.corrupt_records,
        };
        let mut replicas = vec![replica(None, node, own)];
        for (position, other) in others.iter().enumerate() {
            replicas.push(replica(Some(position), other.member.id.node(), &other.data));
        }
        GroupReport::new(group, &replicas, backups.iter().find(|backup| backup.group == group))
    };
    GroupId::all(groups).map(report).collect()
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
