//! Compares `cluster.routes` with the members.
//!
//! A route may be an alias or an old address of a member, or belong to a removed node. So a route without a member is a
//! problem only if the configuration names more nodes than have joined.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use net::rt;
use node_dataplane::service::Service;
use node_membership::cluster::roster::Roster;
use node_model::ids::NodeId;
use serde::{Deserialize, Serialize};

/// Where the routes of one member lead.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Routes {
    /// To how many different members, including itself.
    pub(super) members: usize,
    /// The routes at which no member responds.
    pub(super) vacant: BTreeSet<String>,
}

impl Routes {
    /// Identifies the nodes at this node's routes, if there are more routes than members.
    pub(super) async fn probe(service: &Service, timeout: Duration) -> Self {
        let (own, peers) = (service.config.advertised(), service.peers.known());
        let routes = service.config.cluster.iter().flat_map(|cluster| &cluster.routes);
        let routes: BTreeSet<&String> = routes.filter(|route| **route != own).collect();
        if routes.len() <= peers.len() {
            return Self::default();
        }
        let cluster = service.membership.status().cluster;
        let identify = async |route: String| {
            if let Some((member, _)) = peers.iter().find(|(_, address)| **address == route) {
                return Ok(*member);
            }
            match rt::timeout(timeout, service.peers.fetch_hello(&route)).await {
                Ok(Ok(hello)) if hello.bootstrap.as_ref().map(|record| record.cluster) == cluster => {
                    Ok(hello.member_id)
                }
                _ => Err(route),
            }
        };
        let found = join_all(routes.into_iter().cloned().map(identify)).await;
        let mut members: BTreeSet<_> = found.iter().flatten().copied().collect();
        members.insert(service.membership.member_id());
        Self {
            members: members.len(),
            vacant: found.into_iter().filter_map(Result::err).collect(),
        }
    }

    /// The problem, if the routes of `node` name nodes that have not joined.
    pub(super) fn problem(&self, node: NodeId, roster: &Roster) -> Option<String> {
        let (configured, members) = (self.members + self.vacant.len(), roster.nodes.len());
        (!self.vacant.is_empty() && configured > members + removed_nodes(roster)).then(|| {
            let vacant = Vec::from_iter(self.vacant.iter().map(String::as_str)).join(", ");
            format!(
                "the cluster has {members} of the {configured} nodes that node {node} is configured for; \
                 start the nodes at {vacant}, or remove them from `cluster.routes`"
            )
        })
    }
}

/// How many nodes an operator has removed. A restore or a forced recovery leaves former members without an operation.
fn removed_nodes(roster: &Roster) -> usize {
    let is_history_truncated = roster.operations.keys().next() > Some(&1);
    let has_operation = |node: NodeId| roster.operations.values().any(|it| it.order.node() == Some(node));
    let gone = roster.former.values().filter(|node| !roster.nodes.contains_key(node));
    let removed = gone.filter(|node| is_history_truncated || has_operation(**node));
    removed.collect::<BTreeSet<_>>().len()
}
