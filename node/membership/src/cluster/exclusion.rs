//! Exclusion: a node learns that its data directory can never be a member again, and exits.

use std::{io, sync::Arc};

use net::rt;
use node_policy::config::NodeRole;
use storage::disk::Disk;

use super::{
    ClusterMembership, DeclaredStore,
    identity_file::{NAME, STOP_REASON, STOPPED},
    object_stores::StoreName,
    rejection::Excluded,
    startup::Peer,
    text_file::write_new,
};
use crate::identity::{Exclusion, UniqueId};
use crate::peer::HandshakePolicy;

impl ClusterMembership {
    /// Stops this node if a member of its cluster, or of the one that it asks to join, shows that it is excluded.
    pub(super) fn stop_if_excluded_by(&self, peer: &Peer) {
        let exclusion = match self.has_other_history(peer) {
            true => self.is_superseded_by(peer).then_some(Exclusion::IsSuperseded),
            false => peer.extension.exclusion,
        };
        let Some(exclusion) = exclusion else {
            return;
        };
        let (mine, theirs) = (self.hello(), &peer.hello);
        let is_ours = match (&mine.bootstrap, &theirs.bootstrap) {
            (Some(ours), Some(theirs)) => ours.cluster == theirs.cluster,
            (None, Some(_)) => mine.cluster_name == theirs.cluster_name,
            (_, None) => false,
        };
        if is_ours {
            self.exclude(exclusion);
        }
    }

    /// Whether a restore or a forced recovery separates this node from a peer with the same cluster id.
    fn has_other_history(&self, peer: &Peer) -> bool {
        let identity = self.identity();
        let (Some(ours), Some(theirs)) = (&identity.bootstrap, &peer.hello.bootstrap) else {
            return false;
        };
        // A member that joined under an earlier version may lack the counter; if the peer does not list it yet, it still lists the peer.
        let is_apart = theirs.member_with(identity.data) != Some(identity.member_id)
            && ours.member_with(peer.hello.data) != Some(peer.hello.member_id);
        ours.cluster == theirs.cluster && identity.restore != peer.extension.restore && is_apart
    }

    /// Whether the other history of a peer began with a forced recovery of one of this node's fellow members. A restore
    /// proves nothing, because its source may have been a copy of the S3 bucket.
    fn is_superseded_by(&self, peer: &Peer) -> bool {
        let (mine, theirs) = (self.hello(), &peer.hello);
        let Some(restore) = peer
            .extension
            .restore
            .filter(|restore| restore.count > self.restore_count())
        else {
            return false;
        };
        let mut observed = self.observed();
        // A directory that had left the cluster cannot supersede it.
        if observed.admission.has_left(theirs.data) {
            return false;
        }
        observed.reported_restore = Some(restore.origin);
        let own_store = observed.store.as_ref().unwrap_or(&StoreName::Private);
        let their_store = own_store.compare(peer.extension.store.as_ref());
        let is_copy = mine.cluster_name != theirs.cluster_name || their_store == DeclaredStore::OtherName;
        // A recovery keeps the directory of its survivor. A restore uses only new directories, and needs a backup.
        let mut members = theirs.bootstrap.iter().flat_map(|record| record.members.values());
        let has_survivor = mine
            .bootstrap
            .is_some_and(|ours| members.any(|it| ours.member_with(it.data).is_some()));
        let has_no_backup = observed.profile.role != NodeRole::Edge && !self.0.settings.has_bucket;
        !is_copy && (has_survivor || has_no_backup)
    }

    /// Whether the owner of the S3 bucket with this id may be this node's cluster.
    pub fn may_be_owner(&self, owner: UniqueId) -> bool {
        let is_reported = self.observed().reported_restore == Some(owner);
        self.awaits_roster() && !is_reported || self.is_member_directory(owner)
    }

    /// Stops this node.
    pub(super) fn exclude(&self, exclusion: Exclusion) {
        self.observed().exclusion = Some(exclusion);
        self.0.changed.notify_one();
    }

    /// The error for a directory that has left this cluster.
    pub(super) fn former_directory(&self, data: UniqueId) -> Excluded {
        let identity = self.identity();
        let record = identity.bootstrap.as_ref();
        let cluster = record.map_or_else(|| identity.cluster_name.clone(), |record| record.cluster.to_string());
        Excluded::Removed { data, cluster }
    }

    /// Why this node can no longer be a member, if so.
    pub(super) fn excluded(&self) -> Option<Excluded> {
        let exclusion = self.observed().exclusion?;
        let node = self.identity().member_id.node();
        let data = self.identity().data;
        Some(match exclusion {
            Exclusion::HasLeft => self.former_directory(data),
            Exclusion::IsOlderCopy => Excluded::OlderCopy { node },
            Exclusion::IsSuperseded => Excluded::Superseded { data, node },
        })
    }

    /// Marks the data directory as one that must not be started again, if the reason requires that.
    pub(super) async fn disable_directory(&self, excluded: &Excluded) {
        if matches!(excluded, Excluded::Removed { .. }) {
            return;
        }
        let marking = rt::offload(Self::stop_for_good(self.0.disk.clone(), excluded.to_string())).await;
        if let Err(error) = marking.map_err(io::Error::other).flatten() {
            // The other nodes reject it again.
            tracing::warn!(%error, "failed to mark the data directory as disabled");
        }
    }

    /// Waits until this node can no longer be a member, and returns the reason.
    pub async fn wait_for_exclusion(&self) -> Excluded {
        loop {
            if let Some(excluded) = self.excluded() {
                self.disable_directory(&excluded).await;
                return excluded;
            }
            self.0.changed.notified().await;
        }
    }

    /// Marks a data directory, durably, as one that must not be started again, with the reason. Its data stays.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn stop_for_good(disk: Arc<dyn Disk>, why: String) -> io::Result<()> {
        // The reason first: the new name of the identity is what marks the directory.
        write_new(&*disk, STOP_REASON, why + "\n").await?;
        disk.rename(NAME, STOPPED).await?;
        disk.sync_dir("").await
    }
}
