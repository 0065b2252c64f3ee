//! Witnesses: nodes that show that the cluster exists.
//!
//! A bootstrap and a forced recovery each create a history, so neither may rely on the addresses that its node happens to know: the
//! cluster may have other members by now. Those keep dialling every node of their roster. So the node listens for them, and asks the nodes
//! that it knows which ones they have met.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rt;
use node_model::ids::NodeId;

use super::ClusterMembership;
use crate::identity::{Hello, UniqueId};

/// Most witnesses to remember. A peer may claim any number, and one witness suffices.
const WITNESSES_MAX: usize = 32;

/// For how many of the longest pauses between two connection attempts a node listens.
const ATTEMPTS: u32 = 3;

struct Witness {
    address: String,
    data: UniqueId,
    /// `None`: it has quarantined the data of the cluster.
    cluster: Option<UniqueId>,
}

/// The witnesses that this process has met, by node number.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<NodeId, Witness>);

impl Witnesses {
    pub(super) fn record(&mut self, theirs: &Hello) {
        let node = theirs.member_id.node();
        if self.0.len() < WITNESSES_MAX || self.0.contains_key(&node) {
            let witness = Witness {
                address: theirs.advertise.clone(),
                data: theirs.data,
                cluster: theirs.bootstrap.as_ref().map(|record| record.cluster),
            };
            self.0.insert(node, witness);
        }
    }

    pub(super) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let witnesses = self.0.iter();
        witnesses.map(|(node, it)| (*node, it.address.clone())).collect()
    }
}

impl ClusterMembership {
    /// How long a node must listen for every running member to connect.
    pub(super) fn listen_for(&self) -> Duration {
        self.options().backoff_max * ATTEMPTS
    }

    /// The addresses of running members of this cluster, by node number. `addresses` are asked besides those that this directory and its
    /// configuration name. The caller must accept peer connections meanwhile.
    pub async fn running_members(&self, mut addresses: BTreeSet<String>) -> BTreeMap<NodeId, String> {
        let Some(record) = self.bootstrap_record() else {
            return BTreeMap::new();
        };
        addresses.extend(self.0.settings.other_routes());
        addresses.extend(record.addresses().into_values());
        let own = self.identity().data;
        let running = || {
            let observed = self.observed();
            let members = observed.witnesses.0.iter();
            let members = members.filter(|(_, it)| it.cluster == Some(record.cluster) && it.data != own);
            BTreeMap::from_iter(members.map(|(node, it)| (*node, it.address.clone())))
        };
        // Every response is recorded as a witness if it is one.
        let responses = self.ask(addresses.clone()).await;
        if !running().is_empty() || self.0.settings.cluster_name.is_empty() {
            return running();
        }
        let reported = responses.into_values().flatten();
        let reported = reported.flat_map(|peer| peer.extension.witnesses.into_values());
        addresses.extend(reported);
        rt::sleep(self.listen_for()).await;
        self.ask(addresses).await;
        running()
    }
}
