//! Completion of a forced recovery, at the first start after it was prepared.
//!
//! The survivor's new member id is in no group's membership, so it cannot campaign. As in a restore, a leader that is no node continues
//! each log in a new term, which commits all of it. Then the groups are reconciled and the roster is replaced, and only then does any
//! group get the survivor as its member. After a crash, the groups that have not got it repeat this in a higher term.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use net::entropy::Entropy;
use node_coldstorage::backup::restore::{
    BackupReader, FilledGroups, add_members, last_object_term, make_ready, replay_as_leader,
};
use node_membership::cluster::{ClusterMembership, GroupBootstrap, GroupError, PendingRecovery, roster::Roster};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{StreamName, group_of};
use node_raftstore::objects::{Store, is_taken_over};
use node_raftstore::replication::{Groups, Restoration};
use tokio::sync::Mutex;

use super::{bucket::backup_of, error::RecoveryError, report::is_ahead};

use crate::operations::replacement_of;

/// Makes the survivor the only member of its groups.
pub struct RecoveringBootstrap {
    pub groups: Groups,
    pub membership: ClusterMembership,
    pub pending: PendingRecovery,
    /// The S3 bucket.
    pub store: Option<Arc<Store>>,
    pub entropy: Arc<dyn Entropy>,
    /// The groups that wait for their member, once all are committed.
    pub filled: Mutex<Option<FilledGroups>>,
}

impl GroupBootstrap for RecoveringBootstrap {
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, GroupError>> {
        Box::pin(std::future::ready(Ok(self.groups.is_only_member(group))))
    }

    fn initialise(&self, group: GroupId, members: BTreeMap<MemberId, String>) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(async move {
            let mut filled = self.filled.lock().await;
            if filled.is_none() {
                *filled = Some(self.commit_all().await?);
            }
            add_members(&self.membership, &mut filled, group, members).await
        })
    }
}

impl RecoveringBootstrap {
    async fn commit_all(&self) -> Result<FilledGroups, GroupError> {
        assert!(
            self.pending.importing.is_none(),
            "a node with an unfinished import does not start"
        );
        let (groups, backup) = (&self.groups, self.backup().await?);
        let mut filled = FilledGroups::new();
        for group in groups.ids().filter(|group| !groups.is_only_member(*group)) {
            let restoration = self.commit(group, backup.as_ref()).await?;
            tracing::info!(group = group.0, of = groups.count(), last = ?restoration.restored(), "group recovered");
            filled.insert(group, restoration);
        }
        // If a group has its member, this was done before.
        if filled.len() == groups.count() as usize {
            make_ready(groups, &mut filled, &self.membership, &self.entropy, Duration::ZERO).await?;
            self.replace_roster(&mut filled).await?;
        }
        Ok(filled)
    }

    /// The backup, if there is an S3 bucket. The recovery must have taken that over.
    async fn backup(&self) -> Result<Option<Arc<BackupReader>>, GroupError> {
        let Some((store, cluster)) = self.store.as_ref().and_then(|store| Some((store, store.cluster()?))) else {
            return Ok(None);
        };
        let is_ours = |data| self.membership.is_member_directory(data);
        if let Some((generation, owner)) = store.owner(cluster).await?
            && (generation == 0 || is_taken_over(generation, &owner, is_ours))
        {
            return Err(RecoveryError::BucketNotClaimed.into());
        }
        Ok(Some(BackupReader::open(store, cluster).await?))
    }

    /// Commits the log of a group, or its backup if that is more recent.
    async fn commit(&self, group: GroupId, backup: Option<&Arc<BackupReader>>) -> Result<Restoration, GroupError> {
        let groups = &self.groups;
        let mut term = groups.highest_term(group) + 1;
        if let Some((store, backup)) = self.store.as_ref().zip(backup) {
            term = term.max(last_object_term(store, group).await? + 1);
            let end = backup_of(backup, group, self.pending.backup_generation).await?;
            if let Some(end) = end.filter(|end| is_ahead(end, groups.last_entry(group))) {
                return Ok(replay_as_leader(groups, backup, group, term.max(end.term + 1)).await?);
            }
        }
        let mut restoration = groups.restoration_after_log(group, term);
        restoration.finish_log().await?;
        Ok(restoration)
    }

    /// Replaces the roster by one with only the survivor. A cluster without a stored roster derives that from the identity.
    async fn replace_roster(&self, filled: &mut FilledGroups) -> Result<(), GroupError> {
        let stream = StreamName::roster();
        let group = group_of(&stream, self.groups.count());
        let row = self.groups.view(group).row(&stream)?;
        let (Some(row), Some(first), Some(restoration)) = (row, self.membership.first_roster(), filled.get_mut(&group))
        else {
            return Ok(());
        };
        let roster = Roster {
            former: self.pending.former.clone(),
            ..first
        };
        for command in replacement_of(&row, roster)? {
            restoration.add_command(&command);
        }
        Ok(restoration.wait_applied_all().await?)
    }
}
