//! Recovery of a stopped node: after damage to its data directory, or after the permanent loss of a quorum.
//!
//! [`prepare`] runs offline, and takes the least destructive [`Action`]. If the node cannot continue as it is,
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
//! | `site` | the node that is recovered, and what the operator asks for |
//! | `diagnosis` | what is damaged in the node's directory, and what is left |
//! | `second_try` | repeats the reads that have failed in a diagnosis |
//! | `survivors`, `bucket` | where copies are found: other data directories; the S3 bucket |
//! | `running` | the search for members that still run |
//! | `report` | which copy of each group is kept, and what may be lost |
//! | `plan` | compares the copies, and decides whether the recovery may proceed; changes nothing |
//! | `execution` | takes over the S3 bucket, and changes the directories |
//! | `import` | copies groups into the survivor's directory |
//! | `bootstrap` | commits what the survivor or the backup has, and makes the survivor the only member |
//! | `error` | why a cluster is not recovered |

mod bootstrap;
mod bucket;
mod diagnosis;
mod error;
mod execution;
mod import;
mod plan;
mod report;
mod running;
mod second_try;
mod site;
mod survivors;

use std::io;

use net::rt;
use node_coldstorage::backup::restore::Progress;
use node_membership::cluster::{ClusterMembership, IdentityError, SmallFiles, quarantine};
use node_membership::identity::UniqueId;
use node_policy::config::Config;

pub use bootstrap::RecoveringBootstrap;
use diagnosis::{Diagnosis, ReplayedBackup, WatchedFiles, has_peers};
pub use diagnosis::{Examined, OtherFiles};
pub use error::{DirectoryError, RecoveryError};
use execution::{execute, resume_rebuild};
use plan::Plan;
pub use report::{Action, GroupReport, Report, Source};
use second_try::FailedReads;
use site::{LocalNode, folder_of};
pub use site::{OpenIndex, Request, Site};
pub use survivors::Directory;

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
    backup.shut_down().await;
    report
}

async fn recover(
    config: &Config,
    (mut site, other_files): (Site, &dyn OtherFiles),
    mut request: Request,
    replayed: &mut ReplayedBackup,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    let (reads, mut diagnoses) = (FailedReads::default(), 0);
    let files = loop {
        let files = SmallFiles::read(reads.of_disk(site.disk.clone())).await;
        if let Some(files) = reads.settle(&mut diagnoses, files).await? {
            break files?;
        }
    };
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
    let watched_files = WatchedFiles(other_files, reads.clone());
    let (files, membership, diagnosis) = loop {
        let watched = examined.watched(&watched_files);
        let found = Box::pin(examine(&watched, files.clone(), &request, replayed, progress)).await;
        if let Some(found) = reads.settle(&mut diagnoses, found).await? {
            break found?;
        }
        replayed.shut_down().await;
    };
    drop(examined);
    let status = membership.status();
    let cluster = status.cluster.ok_or(RecoveryError::NoData)?;
    let origin = UniqueId::generate();
    let keep_in = folder_of(origin);
    let mut report = Report {
        dry_run: request.dry_run,
        action: Action::RepairFiles,
        damage: files.damage(),
        losses: Vec::new(),
        kept_in: Some(keep_in.clone()),
        cluster,
        cluster_name: status.cluster_name,
        node: status.node_id,
        fenced: Vec::new(),
        running: Vec::new(),
        restores: membership.restore_count(),
        corrupt_records: 0,
        groups: Vec::new(),
        warnings: Vec::from_iter(resumed),
    };
    let may_stay_member = may_stay_member(&files, &membership, &request);
    let may_suffice = may_stay_member && !report.damage.is_empty();
    let Some(diagnosis) = diagnosis else {
        return repair_files(&files, report, &keep_in).await;
    };
    if may_suffice && diagnosis.is_intact() && replayed.groups.is_none() {
        return repair_files(&files, report, &keep_in).await;
    }
    if may_stay_member && diagnosis.start_loses_less {
        report.action = Action::RebuildIndex;
        report.kept_in.take_if(|_| report.damage.is_empty());
        report.damage.extend(diagnosis.damage);
        if !request.dry_run {
            let marked = rt::offload(quarantine::mark_index(site.disk, true)).await;
            marked.map_err(io::Error::other).flatten().map_err(IdentityError::Io)?;
        }
        return repair_files(&files, report, &keep_in).await;
    }
    let node = LocalNode {
        config,
        disk: site.disk,
        open_index: site.open_index,
        other_files,
        cold: site.cold,
        encryption: site.encryption,
        rng: site.rng,
        clock: site.clock,
        files,
        membership,
        origin,
    };
    let plan = Box::pin(Plan::new(&node, (diagnosis, report), &mut request, progress)).await?;
    if request.dry_run {
        return Ok(plan.report);
    }
    plan.check(config, &request)?;
    Box::pin(execute(&node, plan, replayed, progress)).await
}

/// Reads the directory. The diagnosis is left out if only small files need a repair here.
async fn examine(
    examined: &Examined<'_>,
    mut files: SmallFiles,
    request: &Request,
    replayed: &mut ReplayedBackup,
    progress: &mut dyn Progress,
) -> Result<(SmallFiles, ClusterMembership, Option<Diagnosis>), RecoveryError> {
    let membership = examined.membership(&mut files, progress).await?;
    membership.bootstrap_record().ok_or(RecoveryError::NoData)?;
    let groups = membership.groups();
    if let Some(&group) = request.accepted_losses.iter().find(|group| group.0 >= groups) {
        return Err(RecoveryError::NoSuchGroup { group, groups });
    }
    // A node that starts gets anything else from its peers.
    if may_stay_member(&files, &membership, request) && !files.damage().is_empty() && has_peers(&membership) {
        return Ok((files, membership, None));
    }
    let diagnosis = examined.diagnose(&membership, !request.others.is_empty(), replayed, progress);
    let diagnosis = Box::pin(diagnosis).await?;
    Ok((files, membership, Some(diagnosis)))
}

fn may_stay_member(files: &SmallFiles, membership: &ClusterMembership, request: &Request) -> bool {
    !files.needs_new_member() && !request.is_forced(membership)
}

async fn repair_files(files: &SmallFiles, report: Report, keep_in: &str) -> Result<Report, RecoveryError> {
    if !report.dry_run {
        files.repair(keep_in).await.map_err(RecoveryError::Keep)?;
    }
    Ok(report)
}
