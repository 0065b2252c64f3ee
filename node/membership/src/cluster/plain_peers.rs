//! Peers that do not authenticate, while a running cluster adds its secret one node at a time.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use net::encryption::Encryption;
use node_policy::config::AUTHENTICATES_PEERS;

use super::ClusterMembership;
use crate::peer::PeerOptions;

/// Why no node joins meanwhile.
pub(super) const NOT_AUTHENTICATED: &str = "the cluster cannot authenticate it until every member has `cluster.secret` or \
    `cluster.ca`, or `cluster.plain` is removed from the members";

impl ClusterMembership {
    /// Whether this node has access control, and still depends on `cluster.plain = "accept"`.
    #[must_use]
    pub fn awaits_peer_authentication(&self) -> bool {
        self.0.settings.is_adding_secret && !self.do_all_members_authenticate()
    }

    /// Whether this node has access control, and no longer needs its `cluster.plain = "accept"`. It then ignores the
    /// setting, so that one which is forgotten leaves the cluster closed.
    pub(super) fn has_outlived_plain_peers(&self) -> bool {
        self.0.settings.is_adding_secret && self.do_all_members_authenticate()
    }

    fn do_all_members_authenticate(&self) -> bool {
        let Some(record) = self.bootstrap_record() else {
            return false;
        };
        let observed = self.observed();
        let mut others = record.members.keys().filter(|member| **member != self.member_id());
        others.all(|member| (observed.settings.get(member)).is_some_and(|it| it.0.contains_key(AUTHENTICATES_PEERS)))
    }

    /// For the directory of a running node: the addresses of the members that it would lose by a restart with this
    /// encryption, because neither it nor they authenticate so far.
    pub async fn members_lost_by(&self, encryption: Arc<dyn Encryption>) -> BTreeSet<String> {
        let mut addresses = BTreeSet::from_iter(
            self.bootstrap_record()
                .into_iter()
                .flat_map(|it| it.addresses().into_values()),
        );
        addresses.remove(&self.0.settings.advertise);
        // Nodes that are stopped together need no plain connections.
        if encryption.allows_plain_nodes()
            || addresses.is_empty()
            || !self.is_plain(&self.0.settings.advertise, &encryption).await
        {
            return BTreeSet::new();
        }
        let are_plain = join_all(addresses.iter().map(|address| self.is_plain(address, &encryption))).await;
        let plain = addresses.into_iter().zip(are_plain).filter(|(_, is_plain)| *is_plain);
        plain.map(|(address, _)| address).collect()
    }

    /// Whether a member responds at an address, but only without encryption.
    async fn is_plain(&self, address: &str, encryption: &Arc<dyn Encryption>) -> bool {
        let responds = async |encryption| {
            let options = PeerOptions {
                encryption,
                ..PeerOptions::default()
            };
            let peer = self.probe_with(address, options).await;
            peer.is_ok_and(|peer| {
                self.bootstrap_record()
                    .is_some_and(|it| it.member_with(peer.hello.data).is_some())
            })
        };
        // In this order, because a node that authenticates logs a plain connection as a rejection.
        !responds(Some(encryption.clone())).await && responds(None).await
    }
}
