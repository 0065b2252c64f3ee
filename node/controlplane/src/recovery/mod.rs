//! Recovery of a stopped node: after damage to its data directory, or after the permanent loss of a quorum.
//!
//! [`prepare`] runs offline, and takes the least destructive [`Action`]. If repairing the small files is not enough,
//! the directory becomes a cluster of one node by a *forced recovery*, with a new journal and index if its own are
//! damaged.
//!
//! A forced recovery makes sure that no other member runs, takes over the S3 bucket, and rewrites the identity: a new
//! member id, no other members, and a higher restore counter. That fences the former members. It then copies the groups
//! of which another directory has a better copy, and repairs corrupt records from any directory that has them intact.
//! The next start rewrites the groups (`bootstrap`).
//!
//! | file | holds |
//! |---|---|
//! | `diagnosis` | what is damaged in the node's directory, and what is left |
//! | `survivors`, `bucket` | where copies are found: other data directories; the S3 bucket |
//! | `running` | the search for members that still run |
//! | `report` | which copy of each group is kept, and what may be lost |
//! | `import` | copies groups into the survivor's directory |
//! | `bootstrap` | commits what the survivor or the backup has, and makes the survivor the only member |
//! | `error` | why a cluster is not recovered |

mod bootstrap;
mod bucket;
mod diagnosis;
mod error;
mod import;
mod report;
mod running;
mod survivors;

use std::{collections::BTreeSet, io, sync::Arc};

use bytes::Bytes;
use net::{clock::Clock, encryption::Encryption, rng::RngSource, rt};
use node_coldstorage::backup::restore::{
    BackupReader, GroupFound, Progress, RestoreError, Silence, offline, retention_warning,
};
use node_membership::cluster::{Carried, FormerMember, IdentityError, SmallFiles, quarantine, revocations_in};
use node_membership::identity::{Restore, UniqueId};
use node_model::ids::{GroupId, NodeId};
use node_policy::config::{ColdBackend, Config, NodeRole};
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::{Options, Owner, Store};
use node_raftstore::replication::{Copies, Replacement, StartError, StoppedNode, discard_replicas};
use storage::{cold::ColdStore, disk::Disk, index::Index};

pub use bootstrap::RecoveringBootstrap;
use bucket::{Bucket, own_generation};
use diagnosis::{Diagnosis, ReplayedBackup, identity_in};
pub use diagnosis::{Examined, OtherFiles};
pub use error::{DirectoryError, RecoveryError};
use import::Import;
use report::Replica;
pub use report::{Action, GroupReport, Report, Source};
use running::running_members;
pub use survivors::Directory;
use survivors::Survivor;

/// Opens an index for writing.
pub type OpenIndex = Box<dyn Fn() -> io::Result<Arc<dyn Index>> + Send + Sync>;

/// The resources of the surviving node.
pub struct Site {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read. If that cannot be opened, all reads fail.
    pub index: Arc<dyn Index>,
    /// Opens that index for writing, even if it is corrupt. Called only if groups are rebuilt, copied or discarded.
    pub open_index: OpenIndex,
    /// Its other files.
    pub other_files: Box<dyn OtherFiles>,
    /// Its object store, local or not.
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
    /// Whether a rebuild may lose data.
    pub accepts_damage: bool,
}

/// The file that keeps the report beside what a recovery has replaced.
const REPORT: &str = "report.txt";

/// Reports what a recovery keeps, and unless it is a dry run prepares it. The node is then started like any other.
///
/// # Errors
/// See [`RecoveryError`]. A rejected recovery changes no directory. One that fails later can be repeated, and the node does not start
/// before.
pub async fn prepare(
    config: &Config,
    mut site: Site,
    request: Request,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    // They hold the scratch directory of the backup, so they must outlive its groups.
    let other_files = std::mem::replace(&mut site.other_files, Box::new(()));
    let (clock, groups) = (site.clock.clone(), None);
    let mut backup = ReplayedBackup { clock, groups };
    let report = Box::pin(recover(config, (site, &*other_files), request, &mut backup, progress)).await;
    if let Some(groups) = backup.groups {
        groups.shutdown().await;
    }
    report
}

async fn recover(
    config: &Config,
    (mut site, other_files): (Site, &dyn OtherFiles),
    request: Request,
    replayed: &mut ReplayedBackup,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    let mut files = SmallFiles::read(site.disk.clone()).await?;
    let resumed = match files.interrupted_rebuild() {
        Some(_) if request.dry_run => return Err(RecoveryError::Interrupted),
        Some(interrupted) => resume_rebuild(&mut site, interrupted.origin).await?,
        None => None,
    };
    let examined = Examined {
        config,
        disk: site.disk.clone(),
        index: site.index,
        other_files,
        cold: site.cold.clone(),
    };
    let membership = examined.membership(&mut files, progress).await?;
    let record = membership.bootstrap_record().ok_or(RecoveryError::NoData)?;
    let (status, cluster, groups) = (membership.status(), record.cluster, membership.groups());
    if let Some(&group) = request.accepted_losses.iter().find(|group| group.0 >= groups) {
        return Err(RecoveryError::NoSuchGroup { group, groups });
    }
    let (identity, origin) = (identity_in(&membership), UniqueId::generate());
    let (keep_in, has_peers) = (folder_of(origin), record.members.len() > 1);
    let pending = membership.pending_recovery();
    let mut report = Report {
        dry_run: request.dry_run,
        action: Action::RepairFiles,
        damage: files.damage(),
        losses: Vec::new(),
        kept_in: Some(keep_in.clone()),
        cluster,
        cluster_name: status.cluster_name.clone(),
        node: status.node_id,
        fenced: Vec::new(),
        running: Vec::new(),
        restores: membership.restore_count(),
        corrupt_records: 0,
        groups: Vec::new(),
        warnings: Vec::from_iter(resumed),
    };
    // These arguments say that the quorum is lost.
    let is_forced = !request.others.is_empty() || !request.accepted_losses.is_empty() || pending.is_some();
    let may_suffice = !report.damage.is_empty() && !files.needs_new_member() && !is_forced;
    // A node that starts gets anything else from its peers.
    if may_suffice && has_peers {
        return repair_files(&files, report, &keep_in).await;
    }
    let diagnosis = examined.diagnose(&membership, !request.others.is_empty(), replayed, progress);
    let Diagnosis {
        mut own,
        mended,
        damage,
        losses,
    } = Box::pin(diagnosis).await?;
    drop(examined);
    if may_suffice && mended.is_none() && losses.is_empty() && !own.lacks_rows && replayed.groups.is_none() {
        return repair_files(&files, report, &keep_in).await;
    }
    report.damage.extend(damage);
    let (local, s3) = match config.cold.backend {
        ColdBackend::S3 => (None, site.cold),
        ColdBackend::None | ColdBackend::Local => (site.cold, None),
    };
    // An interrupted import has left an arbitrary part of these groups.
    for group in pending.iter().flat_map(|pending| pending.importing.iter().flatten()) {
        own.ends.remove(group);
    }
    let others = survivors::read_all(&membership, request.others).await?;
    if own.ends.is_empty() && others.is_empty() && s3.is_none() && mended.is_none() && !own.lacks_rows {
        return Err(RecoveryError::NoData);
    }
    let addresses = others.iter().flat_map(|other| other.member.addresses.clone()).collect();
    let network = (site.encryption, &site.rng);
    let running = running_members(config, &membership, addresses, network, request.dry_run).await?;

    let bucket = match s3 {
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
    // A copy with every stream is better than a later one with gaps.
    if let Some(mended) = &mended {
        own.ends.retain(|group, _| {
            let has_other = others.iter().any(|other| other.data.ends.contains_key(group));
            // The mended group already has whatever stream data the backup can add.
            let needs_backup = mended.lacking_rows.contains(group) && backups.iter().any(|it| it.group == *group);
            !(needs_backup || has_other && mended.incomplete.contains(group))
        });
    }
    let group_reports = group_reports(status.node_id, &own, &others, &backups, groups);
    let used = others.iter().enumerate();
    let used = used.filter(|(position, _)| group_reports.iter().any(|group| group.directory == Some(*position)));
    report = Report {
        action: mended.as_ref().map_or(Action::Force, |_| Action::Rebuild),
        fenced: fenced.into_iter().collect(),
        running: running.keys().copied().collect(),
        restores: count,
        corrupt_records: own.corrupt_records + used.map(|(_, other)| other.data.corrupt_records).sum::<u64>(),
        groups: group_reports,
        ..report
    };
    let own_groups = report.own_groups();
    report.losses = losses;
    report
        .losses
        .retain(|loss| loss.group.is_none_or(|group| own_groups.contains(&group)));
    for group in report.groups.iter().filter(|group| group.source == Source::Backup) {
        if let Some((mended, last)) = mended.as_ref().zip(group.last) {
            report
                .losses
                .extend(mended.written_after(group.group, last.index).await);
        }
    }
    let has_lost_objects = local.is_some() && !report.lost_groups().is_empty();
    report
        .kept_in
        .take_if(|_| report.damage.is_empty() && !has_lost_objects);
    // The operator of a node that does not start is told to run this command, and must not fence a healthy cluster by
    // it.
    let is_accepted = !others.is_empty() || own_groups.iter().all(|it| request.accepted_losses.contains(it));
    if has_peers && (mended.is_some() || files.needs_new_member()) && !(is_accepted && is_forced) {
        return Err(RecoveryError::DamagedMember {
            damage: report.damage.join("; "),
            node: status.node_id,
            groups: GroupId::all(groups).collect(),
        });
    }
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
    if report.is_lossy_rebuild() && !request.accepts_damage {
        report.dry_run = true;
        return Err(RecoveryError::Unconfirmed(Box::new(report)));
    }
    report.groups.iter().for_each(|group| group.row().record());
    let store = bucket.map(|bucket| bucket.store);
    // An earlier attempt may have committed entries that a better copy replaces.
    let can_continue = |group| own.ends.contains_key(&group) && pending.is_none() && mended.is_none();
    let import = Import::plan(&report.groups, &others, store.clone(), can_continue)?;
    let must_repair = own.corrupt_records > 0 && (!others.is_empty() || replayed.groups.is_some());
    let rewrites = must_repair || !import.is_empty();
    let sources = others.iter().map(|other| &other.data).chain([&own]);
    let mut copies = Copies::of(sources.filter(|_| report.corrupt_records > 0), store.as_ref());
    import.rescue(&copies).await?;
    copies.truncate(others.len());
    drop(own);
    let copies = replayed.after(copies);
    let own_groups = BTreeSet::from_iter(own_groups);
    let rebuilt_bytes = mended.as_ref().map_or(0, |mended| mended.bytes(&own_groups));
    check_space(site.disk.clone(), import.bytes() + rebuilt_bytes).await?;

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
    if report.kept_in.is_some() {
        // First, so that an interruption does not lose the list of losses.
        keep_report(site.disk.clone(), &keep_in, &report).await?;
    }
    if mended.is_some() || has_lost_objects {
        other_files.keep_objects(&keep_in).map_err(RecoveryError::Keep)?;
    }
    files.repair(&keep_in).await.map_err(RecoveryError::Keep)?;
    membership.set_carried(carried).await.map_err(IdentityError::Io)?;
    let importing = (rewrites || mended.is_some()).then(|| import.discarded.clone());
    let recovered = membership.recover(Restore { count, origin }, own_generation, &former, importing);
    let member_id = recovered.await.map_err(IdentityError::Io)?;
    let settings = offline::settings(config, member_id, groups, identity);
    if let Some(mended) = mended {
        let replacement = replacement(&site.disk, &site.open_index, origin).map_err(StartError::from)?;
        let steps = &mut |what: &str, done, of| progress.step(what, done, of);
        Box::pin(replacement.run(&settings, &mended, &own_groups, steps)).await?;
    }
    if rewrites {
        // Without their object store, the groups would try to take their cold data back.
        let local = local.map(|cold| Arc::new(Store::new(cold, Options::of(&config.cold))));
        let store = store.or(local.inspect(|local| local.set_cluster(cluster.0)));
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

/// The folder that keeps what the recovery with this origin replaces.
fn folder_of(origin: UniqueId) -> String {
    format!("{}/recovery-{:08x}", quarantine::FOLDER, origin.0 as u32)
}

async fn repair_files(files: &SmallFiles, report: Report, keep_in: &str) -> Result<Report, RecoveryError> {
    if !report.dry_run {
        files.repair(keep_in).await.map_err(RecoveryError::Keep)?;
    }
    Ok(report)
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
async fn resume_rebuild(site: &mut Site, origin: UniqueId) -> Result<Option<String>, StartError> {
    let replacement = replacement(&site.disk, &site.open_index, origin)?;
    // Opening it may have completed its own replacement.
    site.index = replacement.index.clone();
    let is_completed = replacement.resume().await?;
    let folder = folder_of(origin);
    Ok(is_completed.then(|| format!("an interrupted rebuild was completed; `{folder}/{REPORT}` lists its losses")))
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
