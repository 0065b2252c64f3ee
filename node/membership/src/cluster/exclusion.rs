//! Exclusion: a node learns that its data directory can never be a member again, and exits.

use std::io;

use net::rt;

use super::{ClusterMembership, rejection::Excluded, startup::Peer};
use crate::identity::{Exclusion, UniqueId};
use crate::peer::HandshakePolicy;

impl ClusterMembership {
    /// Stops this node if a member of its cluster, or of the one that it asks to join, shows that it is excluded.
    pub(super) fn stop_if_excluded_by(&self, peer: &Peer) {
        let superseded = self.is_superseded_by(peer).then_some(Exclusion::IsSuperseded);
        let Some(exclusion) = superseded.or(peer.extension.exclusion) else {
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

    /// Whether a peer belongs to this node's cluster as it was restored or recovered without this node.
    fn is_superseded_by(&self, peer: &Peer) -> bool {
        // A directory that had left the cluster cannot supersede it.
        if self.observed().admission.has_left(peer.hello.data) {
            return false;
        }
        let identity = self.identity();
        let (Some(ours), Some(theirs), Some(restore)) =
            (&identity.bootstrap, &peer.hello.bootstrap, peer.extension.restore)
        else {
            return false;
        };
        let is_later = identity.restore.is_none_or(|own| own.count < restore.count);
        // A member that joined under an earlier version may lack the counter; if the peer does not list it yet, it still lists the peer.
        let is_apart = theirs.member_with(identity.data) != Some(identity.member_id)
            && ours.member_with(peer.hello.data) != Some(peer.hello.member_id);
        ours.cluster == theirs.cluster && is_later && is_apart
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
}
