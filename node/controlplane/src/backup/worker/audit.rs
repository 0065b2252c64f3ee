//! Audit of the backup: a leader finds the owner and the chains as a restore does, and continues each backup from
//! where its chain ends. That rewrites whatever was lost. The garbage collector audits the referenced objects.

use std::collections::BTreeMap;

use net::rt::Instant;

use super::{BackupError, BackupWorker, GroupProgress};
use crate::backup::{BackupFiles, Chain};
use crate::ids::GroupId;
use crate::objects::{Owner, StoreError, is_taken_over};

impl BackupWorker {
    /// Audits the groups that this node leads: after an election or a failure, and every `cold.sweep_every`. Returns
    /// whether a round must follow at once.
    pub(super) async fn audit(&mut self, cluster: u128) -> Result<bool, BackupError> {
        let groups = &self.service.groups;
        let terms: BTreeMap<GroupId, u64> = groups
            .ids()
            .filter_map(|group| Some((group, groups.leading_term(group)?)))
            .collect();
        self.groups
            .retain(|group, progress| terms.get(group) == Some(&progress.term));
        let cold = &self.service.config.cold;
        let is_blocked = !terms.is_empty() && !self.store.is_verified();
        self.unverified_since = is_blocked.then(|| self.unverified_since.unwrap_or_else(Instant::now));
        if let Some(since) = self.unverified_since {
            self.groups.clear();
            // A store without an owner is still being added to the cluster.
            return match since.elapsed() >= cold.patience && self.store.owner(cluster).await?.is_some() {
                true => Err(StoreError::Unverified.into()),
                false => Ok(false),
            };
        }
        let mut is_behind =
            terms.len() > self.groups.len() || self.audited_at.is_none() || self.store.active_purge().is_some();
        let is_due = is_behind || self.audited_at.is_some_and(|at| at.elapsed() >= cold.sweep_every);
        if terms.is_empty() || !is_due {
            return Ok(false);
        }
        let backup = self.list_files(cluster).await?;
        let files = &backup.backup_files;
        let generation = self.audit_owner(cluster, files).await?;
        self.generation = Some(generation);
        for (group, term) in terms {
            // A backup from before a restore is not continued.
            let is_ours = files.generation(group) == Some(generation);
            let chain = if is_ours { files.chain(group) } else { Chain::default() };
            is_behind |= self.audit_chain(group, term, &chain);
            // A new leader cannot tell what was lost, but only a new group may have no backup at all.
            if files.generation(group).is_none()
                && !self.service.groups.log_contains(group, 0)
                && let Some(progress) = self.groups.get_mut(&group)
            {
                progress.next_before_loss.get_or_insert(0);
                self.publish_audit(group, None);
            }
        }
        // A member may have begun a period that needs these files, and have dropped its setting since.
        self.stored_retention
            .take_if(|stored| stored.is_zero() && !self.obsolete.is_empty());
        self.review(&backup).await?;
        self.audited_at = Some(Instant::now());
        Ok(is_behind)
    }

    /// Returns whether a part of the chain was lost since the last audit.
    fn audit_chain(&mut self, group: GroupId, term: u64, chain: &Chain) -> bool {
        let next = chain.end().map(|end| end + 1);
        let progress = self.groups.entry(group).or_insert_with(|| GroupProgress {
            term,
            next,
            // Their length is unknown, their number is known.
            log_rounds: chain.log.len().try_into().unwrap_or(u32::MAX),
            ..GroupProgress::default()
        });
        if next >= progress.next {
            return false;
        }
        tracing::error!(
            event = "backup_lost",
            group = group.0,
            "backup files are missing from the object store; rewriting them"
        );
        progress.next_before_loss = progress.next_before_loss.max(progress.next);
        progress.next = next;
        self.store.update_report(group, |report| {
            report.recorded_entries = next.unwrap_or(0);
            report.backed_up_until = None;
        });
        self.publish_audit(group, None);
        true
    }

    /// Returns the generation of this cluster, and rewrites its ownership record if that is missing.
    async fn audit_owner(&self, cluster: u128, files: &BackupFiles) -> Result<u64, StoreError> {
        let membership = &self.service.membership;
        let own = membership.restore_count().max(self.generation.unwrap_or(0));
        match self.store.owner(cluster).await? {
            Some((generation, owner)) if generation >= own => {
                return match is_taken_over(generation, &owner, |data| membership.is_member_directory(data)) {
                    true => Err(StoreError::TakenOver { generation }),
                    false => Ok(generation),
                };
            }
            // Nothing shows that this store was ever ours, and a claim would stop its owner.
            Some((generation, _)) if self.generation.is_none() && !files.has_generation(own) => {
                return Err(StoreError::EarlierOwner { generation });
            }
            _ => {}
        }
        tracing::error!(
            event = "backup_lost",
            "the ownership record is missing from the object store; rewriting it"
        );
        let status = membership.status();
        let owner = Owner {
            data: membership
                .last_restore()
                .map_or(status.data, |restore| restore.origin)
                .0,
            cluster_name: status.cluster_name,
            groups: membership.groups(),
            at_ms: self.service.groups.now_ms(GroupId(0)),
        };
        // If the name is taken, another leader has rewritten it.
        self.store.claim_generation(cluster, own, &owner).await?;
        Ok(own)
    }

    /// Publishes what is wrong with the backup of a group.
    pub(super) fn publish_audit(&self, group: GroupId, failure: Option<&BackupError>) {
        let is_incomplete = self.groups.get(&group).is_some_and(|progress| {
            let lacks_state = progress.rest.0 > 0 && self.unwritten(group).is_none();
            lacks_state || progress.next < progress.next_before_loss
        });
        let finding = match failure {
            Some(error) => Some(format!("is failing: {error}")),
            None => is_incomplete.then(|| "is incomplete, and has not been rewritten yet".to_owned()),
        };
        self.store.update_audit(group, |audit| audit.backup = finding);
    }
}
