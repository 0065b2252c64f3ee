//! Import: copies groups into the survivor's data directory, from other directories and from the backup.
//!
//! The groups run without a node, and receive each copy as in a restore. A replica that is a copy itself is only brought up to date, so a
//! failed import does not lose it. Any other is discarded first: a released one may be at a later entry than the best copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use node_coldstorage::backup::restore::{BackupReader, Progress, RestoreError, replay_backup};
use node_membership::identity::UniqueId;
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::Store;
use node_raftstore::replication::{Copies, CopyError, EntryId, Groups, StoppedReplica};

use super::{
    error::{DirectoryError, RecoveryError},
    report::{GroupReport, Source},
    survivors::Survivor,
};

/// What must happen to the survivor's replicas before its node starts.
pub(super) struct Import<'a> {
    /// The replicas to discard.
    pub(super) discarded: BTreeSet<GroupId>,
    copies: Vec<GroupCopy<'a>>,
    store: Option<Arc<Store>>,
}

/// A group to copy.
struct GroupCopy<'a> {
    group: GroupId,
    last: EntryId,
    /// `None`: from the backup.
    from: Option<(&'a Survivor, StoppedReplica)>,
}

impl<'a> Import<'a> {
    /// The import for a report. `can_continue`: whether the survivor's replica of a group can receive the entries of a better copy.
    pub(super) fn plan(
        reports: &[GroupReport],
        others: &'a [Survivor],
        store: Option<Arc<Store>>,
        can_continue: impl Fn(GroupId) -> bool,
    ) -> Result<Self, RecoveryError> {
        let mut discarded = BTreeSet::new();
        let mut copies = Vec::new();
        for report in reports {
            let group = report.group;
            let survivor = report.directory.map(|position| &others[position]);
            let can_continue = can_continue(group) && !report.replaces_corrupt_copy;
            match report.source {
                Source::Directory if survivor.is_none() => continue,
                // The next start replays it, because the backup may grow until the S3 bucket is taken over.
                Source::Backup if can_continue => continue,
                Source::Directory | Source::Backup | Source::Nothing => {}
            }
            if !can_continue {
                DecisionRow::RecoveryDiscard.record();
                discarded.insert(group);
            }
            let Some(last) = report.last else { continue };
            let open = |survivor: &'a Survivor| match survivor.data.replica(group, store.clone()) {
                Ok(replica) => Ok((survivor, replica)),
                Err(error) => Err(failed(survivor, group, CopyError::Read(error.into()))),
            };
            let from = survivor.map(open).transpose()?;
            copies.push(GroupCopy { group, last, from });
        }
        Ok(Self {
            discarded,
            copies,
            store,
        })
    }

    /// Whether the survivor's replicas stay as they are.
    pub(super) fn is_empty(&self) -> bool {
        self.discarded.is_empty() && self.copies.is_empty()
    }

    /// About how many bytes are copied from other directories.
    pub(super) fn bytes(&self) -> u64 {
        let replicas = self.copies.iter().filter_map(|copy| copy.from.as_ref());
        replicas.map(|(_, replica)| replica.bytes()).sum()
    }

    /// Collects in `copies` the intact data for what is corrupt in the chosen directories. The survivor may have the only intact copy,
    /// and the import overwrites or discards its replica.
    ///
    /// # Errors
    /// If a group cannot be copied, and the survivor's replica would be discarded in vain.
    pub(super) async fn rescue(&self, copies: &Copies) -> Result<(), RecoveryError> {
        for GroupCopy { group, from, .. } in &self.copies {
            if let Some((survivor, replica)) = from
                && survivor.data.corrupt_records > 0
                && let Err(reason) = replica.rehearse(copies).await
                && self.discarded.contains(group)
            {
                return Err(failed(survivor, *group, reason));
            }
        }
        Ok(())
    }

    /// Copies the groups. Each is durable when this returns.
    pub(super) async fn copy(
        &self,
        groups: &Groups,
        copies: &Copies,
        cluster: UniqueId,
        progress: &mut dyn Progress,
    ) -> Result<(), RecoveryError> {
        const STEP: &str = "groups copied";
        let count = self.copies.len() as u64;
        let mut backup = None;
        for (done, copy) in (0..).zip(&self.copies) {
            progress.step(STEP, done, count);
            let group = copy.group;
            let term = groups.highest_term(group).max(copy.last.term) + 1;
            let mut restoration = groups.restoration(group, term);
            if let Some((survivor, replica)) = &copy.from {
                let copied = replica.replay_into(&mut restoration, copies).await;
                copied.map_err(|reason| failed(survivor, group, reason))?;
                continue;
            }
            let reader = match &backup {
                Some(reader) => reader,
                None => {
                    let store = self.store.as_ref().ok_or(RestoreError::NoObjectStore)?;
                    &*backup.insert(BackupReader::open(store, cluster.0).await?)
                }
            };
            replay_backup(reader, group, &mut restoration).await?;
            restoration.wait_applied_all().await.map_err(RestoreError::from)?;
        }
        progress.step(STEP, count, count);
        Ok(())
    }
}

fn failed(survivor: &Survivor, group: GroupId, reason: CopyError) -> RecoveryError {
    survivor.directory.error(DirectoryError::Copy { group, reason })
}
