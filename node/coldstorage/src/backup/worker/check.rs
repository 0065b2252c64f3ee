//! The check of the latest chains: a leader finds the owner and the chains as a restore does, and continues each backup
//! from where its chain ends. That rewrites whatever was lost. It lists only the newest files.

use std::collections::BTreeMap;
use std::sync::Arc;

use net::rt::Instant;
use node_model::ids::GroupId;
use node_raftstore::objects::StoreError;

use super::progress::GroupProgress;
use super::{BackupError, BackupWorker};
use crate::backup::BackupFiles;
use crate::backup::exchange::Finding;
use crate::backup::listing::{ChainSummary, Listing, SEARCHED_MAX};
use crate::backup::ownership::check_owner;

impl BackupWorker {
    /// The groups that this node leads, with their terms. Forgets all others.
    pub(super) fn update_led(&mut self) -> BTreeMap<GroupId, u64> {
        let groups = &self.service.groups;
        let terms: BTreeMap<GroupId, u64> = groups
            .ids()
            .filter_map(|group| Some((group, groups.leading_term(group)?)))
            .collect();
        let is_verified = self.store.is_verified();
        self.groups
            .retain(|group, progress| is_verified && terms.get(group) == Some(&progress.term));
        self.exchange
            .shared()
            .led
            .retain(|group, _| self.groups.contains_key(group));
        terms
    }

    /// Checks the chains of these groups: after an election or a failure, and on request. Returns whether it did.
    pub(super) async fn check_if_due(
        &mut self,
        cluster: u128,
        terms: BTreeMap<GroupId, u64>,
    ) -> Result<bool, BackupError> {
        let is_blocked = !terms.is_empty() && !self.store.is_verified();
        self.unverified_since = is_blocked.then(|| self.unverified_since.unwrap_or_else(Instant::now));
        if let Some(since) = self.unverified_since {
            // A store without an owner is still being added to the cluster.
            return match since.elapsed() >= self.service.config.cold.patience
                && self.store.owner(cluster).await?.is_some()
            {
                true => Err(StoreError::Unverified.into()),
                false => Ok(false),
            };
        }
        let is_new = terms.len() > self.groups.len();
        let is_wanted = |group: &GroupId| self.store.with_backup_state(*group, |state| state.wants_chain_check);
        // The audit may have failed because another cluster owns the objects.
        let has_failed = self.has_failed || self.exchange.shared().audit_failure.is_some();
        if terms.is_empty() || !(is_new || has_failed || terms.keys().any(is_wanted)) {
            return Ok(false);
        }
        self.check(cluster, terms).await?;
        self.wants_audit |= is_new;
        Ok(true)
    }

    /// Finds the chains of these groups, and continues from them.
    pub(super) async fn check(&mut self, cluster: u128, terms: BTreeMap<GroupId, u64>) -> Result<(), BackupError> {
        let (service, store) = (self.service.clone(), self.store.clone());
        let known = self.exchange.shared().generation;
        let own = service.membership.restore_count().max(known.unwrap_or(0));
        // Without a known position, any chain will do that the log continues.
        let wanted = |group: GroupId| {
            let position = store.with_backup_state(group, |state| state.position);
            (group, position.unwrap_or_else(|| service.groups.log_start(group)))
        };
        let wanted: BTreeMap<GroupId, u64> = terms.keys().copied().map(wanted).collect();
        let targets = wanted.clone();
        let suffice = move |files: &BackupFiles| {
            targets.iter().all(|(&group, &next)| {
                files.generation(group) >= Some(own) && ChainSummary::of(files, group, &BTreeMap::new()).reaches(next)
            })
        };
        let listing = Arc::new(Listing::search(&store, cluster, SEARCHED_MAX, suffice).await?);
        let generation = check_owner(&service, &store, cluster, known, &listing.files).await?;
        self.exchange.shared().generation = Some(generation);
        for (group, chain) in listing.chains(generation, terms.keys().copied().collect()).await? {
            let progress = self.groups.entry(group);
            let progress = progress.or_insert_with(|| GroupProgress::continuing(terms[&group], &chain));
            let stored = listing.files.generation(group);
            if !listing.is_complete && !chain.reaches(wanted[&group]) && stored.is_none_or(|it| it == generation) {
                // The chain is likely among the files that were not listed, as those of an earlier version are. Its log
                // is continued, which avoids a gap, and a new state makes it irrelevant.
                progress.next = progress.next.max(Some(wanted[&group]));
                progress.distrust(chain.state);
            } else {
                // A new leader cannot tell what was lost, but only a new group may have no backup at all.
                if stored.is_none() && !service.groups.log_contains(group, 0) {
                    progress.next_before_loss.get_or_insert(0);
                }
                self.compare(group, &chain);
            }
            self.publish_position(group);
            self.publish_finding(group, None);
        }
        Ok(())
    }

    /// Takes over the findings of the auditor. Returns whether a round must follow at once.
    pub(super) fn take_findings(&mut self) -> bool {
        let findings = std::mem::take(&mut self.exchange.shared().findings);
        let mut is_behind = false;
        for (group, revision, finding) in findings {
            let Some(progress) = self.groups.get_mut(&group).filter(|it| it.revision() == revision) else {
                continue;
            };
            match finding {
                Finding::Broken(chain) => {
                    self.compare(group, &chain);
                    self.publish_position(group);
                    self.publish_finding(group, None);
                    is_behind = true;
                }
                Finding::Renew(state) => {
                    progress.renews = progress.renews.max(Some(state));
                    is_behind |= self.store.active_purge().is_some();
                }
                Finding::NoPeriod => progress.has_period = false,
            }
        }
        is_behind
    }

    /// Arranges to rewrite what a chain lacks.
    fn compare(&mut self, group: GroupId, chain: &ChainSummary) {
        let Some(progress) = self.groups.get_mut(&group) else {
            return;
        };
        if let Some((key, defect)) = &chain.defect {
            if progress.defect.is_none() {
                tracing::error!(
                    event = "backup_lost",
                    group = group.0,
                    key,
                    ?defect,
                    "a backup file cannot be read; writing a new state"
                );
            }
            // A restore may choose the damaged file even beside an intact copy of its entries.
            progress.distrust(chain.state);
            progress.defect = Some(format!("backup file {key} {defect}"));
        } else if chain.next < progress.next && !progress.is_distrusted {
            tracing::error!(
                event = "backup_lost",
                group = group.0,
                "backup files are missing from the object store; rewriting them"
            );
            progress.rewind(chain.next);
        } else {
            return;
        }
        self.store.update_report(group, |report| report.backed_up_until = None);
    }
}
