//! Witnesses: nodes that show that the cluster exists.
//!
//! A bootstrap and a forced recovery each create a history, so neither may rely on the addresses that its node happens to know: the
//! cluster may have other members by now. Those keep dialling every node of their roster. So the node listens for them, and asks the nodes
//! that it knows which ones they have met.

use std::collections::BTreeMap;

use node_model::ids::NodeId;

use crate::identity::{Hello, UniqueId};

/// Most witnesses to remember. A peer may claim any number, and one witness suffices.
const WITNESSES_MAX: usize = 32;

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

    /// The addresses of the members of `cluster`, except for the one with the data directory `own`.
    pub(super) fn members_of(&self, cluster: UniqueId, own: UniqueId) -> BTreeMap<NodeId, String> {
        let members = self.0.iter();
        let members = members.filter(|(_, it)| it.cluster == Some(cluster) && it.data != own);
        members.map(|(node, it)| (*node, it.address.clone())).collect()
    }
}
