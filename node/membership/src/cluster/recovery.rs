//! The identities of data directories in a forced recovery: that of the survivor, and those of the others that it copies from.

use std::{collections::BTreeSet, io, sync::Arc};

use net::rt;
use node_model::ids::{GroupId, MemberId};
use storage::disk::Disk;

use super::{
    ClusterMembership,
    identity_file::{Identity, IdentityError, PendingRecovery},
};
use crate::identity::{Member, Restore, UniqueId};

/// Why a directory must not be started after a recovery from it. Another recovery may still read it.
const FENCED: &str =
    "its cluster was recovered on another node with `holdfast recover`. Start this node with an empty data directory";

/// The identity of another member's data directory.
#[derive(Debug, Clone)]
pub struct FormerMember {
    pub id: MemberId,
    pub data: UniqueId,
    pub cluster: UniqueId,
    /// The addresses of the members that it knew.
    pub addresses: Vec<String>,
    restore: Option<Restore>,
    /// It is the survivor of another recovery.
    is_recovering: bool,
}

impl FormerMember {
    /// Reads the identity of a directory; `None` if it belongs to no cluster.
    ///
    /// # Errors
    /// If the identity is corrupt, or the directory was stopped for another reason than [`FormerMember::fence`].
    pub async fn read(disk: Arc<dyn Disk>) -> Result<Option<Self>, IdentityError> {
        let reading = rt::offload(async move {
            match Identity::read(&*disk).await {
                Err(IdentityError::Stopped(why)) if why == FENCED => Identity::read_stopped(&*disk).await,
                read => read,
            }
        });
        let identity = reading.await.map_err(io::Error::other)??;
        Ok(identity.and_then(|identity| {
            let record = identity.bootstrap?;
            Some(Self {
                id: identity.member_id,
                data: identity.data,
                cluster: record.cluster,
                addresses: record.addresses().into_values().collect(),
                restore: identity.restore,
                is_recovering: identity.recovery.is_some(),
            })
        }))
    }

    /// Marks a directory as one that must not be started again, unless it is marked.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn fence(disk: Arc<dyn Disk>) -> io::Result<()> {
        let fencing = rt::offload(async move {
            match Identity::read(&*disk).await {
                Err(IdentityError::Stopped(_)) => disk.sync_dir("").await,
                _ => ClusterMembership::stop_for_good(disk, FENCED.into()).await,
            }
        });
        fencing.await.map_err(io::Error::other)?
    }
}

impl ClusterMembership {
    /// Whether no restore or recovery separates another directory of this cluster from this one, so that their logs can be compared.
    pub fn has_history_of(&self, other: &FormerMember) -> bool {
        let identity = self.identity();
        if let Some(pending) = &identity.recovery {
            let count = other.restore.map_or(0, |restore| restore.count);
            let is_known = pending.former.contains_key(&other.data) && count <= pending.backup_generation;
            return !other.is_recovering && (is_known || (count == 0 && pending.backup_generation == 0));
        }
        // A member that joined under an earlier version may lack the counter.
        let listed = identity
            .bootstrap
            .as_ref()
            .and_then(|record| record.member_with(other.data));
        !other.is_recovering && (identity.restore == other.restore || listed == Some(other.id))
    }

    /// Makes this member the only one of its cluster, and returns its new member id. The next start completes the forced recovery.
    /// `others` may include members that this one has never heard of. For `importing` see [`PendingRecovery`].
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn recover(
        &self,
        restore: Restore,
        backup_generation: u64,
        others: &[FormerMember],
        importing: Option<BTreeSet<GroupId>>,
    ) -> io::Result<MemberId> {
        let address = self.0.settings.advertise.clone();
        self.replace(|mut identity| {
            let Some(record) = &mut identity.bootstrap else {
                return identity;
            };
            let mut members = std::mem::take(&mut record.members);
            let known = members.keys().copied().chain(others.iter().map(|other| other.id));
            let last_epoch = known.map(MemberId::epoch).max().unwrap_or(0);
            members.remove(&identity.member_id);
            let mut former = identity
                .recovery
                .take()
                .map(|pending| pending.former)
                .unwrap_or_default();
            former.extend(members.iter().map(|(id, member)| (member.data, id.node())));
            former.extend(others.iter().map(|other| (other.data, other.id.node())));
            let node_id = MemberId::new(identity.member_id.node(), last_epoch + 1);
            let data = identity.data;
            record.members.insert(node_id, Member { address, data });
            Identity {
                member_id: node_id,
                bootstrapped: false,
                restored: None,
                restore_plan: None,
                refill: None,
                restore: Some(restore),
                recovery: Some(PendingRecovery {
                    former,
                    backup_generation,
                    importing,
                }),
                ..identity
            }
        })
        .await?;
        Ok(self.identity().member_id)
    }

    /// Records that the directory has all groups that its recovery keeps.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn finish_import(&self) -> io::Result<()> {
        self.replace(|mut identity| {
            if let Some(pending) = &mut identity.recovery {
                pending.importing = None;
            }
            identity
        })
        .await
    }

    /// The forced recovery that this node has yet to complete.
    pub fn pending_recovery(&self) -> Option<PendingRecovery> {
        self.identity().recovery.clone()
    }
}
