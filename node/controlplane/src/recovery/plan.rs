//! The plan of a forced recovery: which copy of each group is kept, and whether it may proceed. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_coldstorage::backup::restore::{BackupReader, GroupFound, Progress, RestoreError, retention_warning};
use node_dataplane::service::store_check::Custody;
use node_membership::cluster::{IdentityError, MembershipSettings};
use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::{Config, NodeRole};
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::{Options, Store};
use node_raftstore::replication::{Loss, Repaired, StoppedNode};

use super::bucket::{Bucket, own_generation};
use super::diagnosis::{Diagnosis, has_peers};
use super::error::RecoveryError;
use super::report::{Action, GroupReport, Replica, Report, Source};
use super::running::running_members;
use super::site::{LocalNode, Request};
use super::survivors::{self, Survivor};

const OLDER_COPY: &str = "this directory is an older copy: a later state of it has used the S3 bucket. The recovery fences that one, \
                          and loses what only it has. If it still exists, start the node with it instead";

/// The copies that a recovery has found, and its choice among them.
pub(super) struct Plan {
    pub(super) report: Report,
    /// The node's own replicas, without those that must not be used.
    pub(super) own: StoppedNode,
    /// Present if the journal and the index are rebuilt from it.
    pub(super) repaired: Option<Repaired>,
    pub(super) others: Vec<Survivor>,
    /// The S3 bucket.
    pub(super) store: Option<Arc<Store>>,
    /// The generation of the backup that continues the node's own history.
    pub(super) own_generation: u64,
    /// The members that still run, with their addresses.
    running: BTreeMap<NodeId, String>,
    /// The nodes that would be fenced without their data, and have not been by an earlier attempt.
    abandoned: BTreeSet<NodeId>,
    /// Whether a later state of a single node's directory has used the S3 bucket.
    is_older_copy: bool,
}

impl Plan {
    /// Reads the other directories, which it takes from the request, and the backup. Completes the report.
    pub(super) async fn new(
        node: &LocalNode<'_>,
        (diagnosis, mut report): (Diagnosis, Report),
        request: &mut Request,
        progress: &mut dyn Progress,
    ) -> Result<Self, RecoveryError> {
        let (config, membership, cluster) = (node.config, &node.membership, report.cluster);
        let (groups, is_forced) = (membership.groups(), request.is_forced(membership));
        let (mut own, repaired) = (diagnosis.own, diagnosis.repaired);
        report.damage.extend(diagnosis.damage);
        // An interrupted import has left an arbitrary part of these groups.
        let importing = membership.pending_recovery().and_then(|pending| pending.importing);
        for group in importing.iter().flatten() {
            own.ends.remove(group);
        }
        let others = survivors::read_all(membership, std::mem::take(&mut request.others)).await?;
        if own.ends.is_empty() && others.is_empty() && node.s3().is_none() && repaired.is_none() && !own.lacks_rows {
            return Err(RecoveryError::NoData);
        }
        let addresses = others.iter().flat_map(|other| other.member.addresses.clone()).collect();
        let network = (node.encryption.clone(), &node.rng);
        let running = running_members(config, membership, addresses, network, request.dry_run).await?;

        let bucket = match node.s3() {
            Some(cold) => Some(Bucket::open(Store::new(cold, Options::of(&config.cold)), cluster).await?),
            None => None,
        };
        let own_generation = own_generation(membership, bucket.as_ref());
        let backups = match &bucket {
            Some(bucket) => bucket.backups(cluster, groups, own_generation).await?,
            None => Vec::new(),
        };
        let restores = membership.last_restore().map(|restore| restore.count);
        let last_generation = bucket.as_ref().map(|bucket| bucket.last_generation);
        report.restores = restores.max(last_generation).unwrap_or(0) + 1;
        report.running = running.keys().copied().collect();
        let mut plan = Self {
            report,
            own,
            repaired,
            others,
            store: bucket.map(|bucket| bucket.store),
            own_generation,
            running,
            abandoned: BTreeSet::new(),
            is_older_copy: false,
        };
        plan.name_fenced_members(node);
        plan.choose_copies(&backups, groups);
        plan.name_losses(diagnosis.losses).await;
        if plan.report.damage.is_empty() && !node.has_lost_objects(&plan.report) {
            plan.report.kept_in = None;
        }
        plan.spare_healthy_peers(node, request, is_forced)?;
        if let Some(store) = &plan.store {
            let backup = BackupReader::open(store, cluster.0).await?;
            verify_backups(&backup, &plan.report, progress).await?;
            // The survivor becomes the only member, so a setting that the others have overruled now applies.
            let warning = retention_warning(config, &backup, groups).await?;
            plan.report.warnings.extend(warning);
            plan.is_older_copy = membership.is_alone() && is_older_copy(node, store).await?;
            plan.report
                .warnings
                .extend(plan.is_older_copy.then(|| OLDER_COPY.to_owned()));
        }
        Ok(plan)
    }

    fn name_fenced_members(&mut self, LocalNode { membership, .. }: &LocalNode<'_>) {
        let bootstrapped = membership.bootstrap_record().into_iter();
        let members = bootstrapped.flat_map(|record| record.members.into_keys());
        let members = members.chain(self.others.iter().map(|other| other.member.id));
        let members = members.filter(|member| *member != membership.member_id());
        let mut fenced: BTreeSet<NodeId> = members.map(MemberId::node).collect();
        let mut kept = BTreeSet::from_iter(self.others.iter().map(|other| other.member.id.node()));
        kept.insert(self.report.node);
        self.abandoned = &fenced - &kept;
        let pending = membership.pending_recovery();
        fenced.extend(pending.iter().flat_map(|pending| pending.former.values()));
        self.report.fenced = fenced.into_iter().collect();
    }

    fn choose_copies(&mut self, backups: &[GroupFound], groups: u32) {
        // A copy with every stream is better than a later one with gaps.
        if let Some(repaired) = &self.repaired {
            self.own.ends.retain(|group, _| {
                let has_other = self.others.iter().any(|other| other.data.ends.contains_key(group));
                // The repaired group already has whatever stream data the backup can add.
                let needs_backup = repaired.lacking_rows.contains(group) && backups.iter().any(|it| it.group == *group);
                !(needs_backup || has_other && repaired.incomplete.contains(group))
            });
        }
        let reports = group_reports(self.report.node, &self.own, &self.others, backups, groups);
        let others = self.others.iter().enumerate();
        let used = others.filter(|(position, _)| reports.iter().any(|group| group.directory == Some(*position)));
        let corrupt_in_others: u64 = used.map(|(_, other)| other.data.corrupt_records).sum();
        self.report.corrupt_records = self.own.corrupt_records + corrupt_in_others;
        self.report.action = self.repaired.as_ref().map_or(Action::Force, |_| Action::Rebuild);
        self.report.groups = reports;
    }

    /// Of the losses in the node's own replicas, only those in the chosen ones count.
    async fn name_losses(&mut self, mut losses: Vec<Loss>) {
        let own_groups = self.report.own_groups();
        losses.retain(|loss| loss.group.is_none_or(|group| own_groups.contains(&group)));
        for group in self.report.groups.iter().filter(|group| group.source == Source::Backup) {
            if let Some((repaired, last)) = self.repaired.as_ref().zip(group.last) {
                losses.extend(repaired.written_after(group.group, last.index).await);
            }
        }
        self.report.losses = losses;
    }

    /// The operator of a node that does not start is told to run this command, and must not fence a healthy cluster by
    /// it.
    fn spare_healthy_peers(
        &self,
        node: &LocalNode<'_>,
        request: &Request,
        is_forced: bool,
    ) -> Result<(), RecoveryError> {
        let is_damaged = self.repaired.is_some() || node.files.needs_new_member();
        let own_groups = self.report.own_groups();
        let is_accepted = !self.others.is_empty() || own_groups.iter().all(|it| request.accepted_losses.contains(it));
        if has_peers(&node.membership) && is_damaged && !(is_accepted && is_forced) {
            return Err(RecoveryError::DamagedMember {
                damage: self.report.damage.join("; "),
                node: self.report.node,
                groups: GroupId::all(node.membership.groups()).collect(),
            });
        }
        Ok(())
    }

    /// Fails if a member runs, or the operator has not accepted a loss. A dry run reports these instead.
    pub(super) fn check(&self, config: &Config, request: &Request) -> Result<(), RecoveryError> {
        if let Some((node, address)) = self.running.clone().pop_first() {
            DecisionRow::RecoveryMemberRunning.record();
            return Err(RecoveryError::MemberRunning { node, address });
        }
        if config.server.role == NodeRole::Edge {
            DecisionRow::RecoveryOnEdge.record();
            return Err(RecoveryError::Edge);
        }
        // Before the groups without a copy, which these nodes may have.
        if !self.abandoned.is_subset(&request.lost_nodes) {
            return Err(RecoveryError::NodesNotNamed(self.abandoned.iter().copied().collect()));
        }
        let lost = self.report.lost_groups();
        if !lost.iter().all(|group| request.accepted_losses.contains(group)) {
            DecisionRow::RecoveryLossNotAccepted.record();
            return Err(RecoveryError::NoCopy(lost));
        }
        if (self.report.is_lossy_rebuild() || self.is_older_copy) && !request.accepts_damage {
            let mut report = Box::new(self.report.clone());
            report.dry_run = true;
            return Err(RecoveryError::Unconfirmed(report));
        }
        Ok(())
    }
}

/// Whether the S3 bucket has a claim that the directory has not made.
async fn is_older_copy(node: &LocalNode<'_>, store: &Arc<Store>) -> Result<bool, RecoveryError> {
    let membership = node.files.membership(MembershipSettings::of(node.config))?;
    membership.read_location().await.map_err(IdentityError::Io)?;
    let is_older = Custody::new(membership, store.clone()).is_older_copy().await;
    Ok(is_older.map_err(RestoreError::from)?)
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
