//! Nodes that ask to join: whether they may, and the operations that add them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::rt;
use node_dataplane::service::store_check::Unfit;
use node_membership::cluster::{
    not_admitted,
    roster::{JoiningNode, Roster},
};
use node_model::ids::NodeId;

use super::{AdminRequest, OperationState, Operations};

/// The pause before a rejected request is checked again. Each check calls the object store.
const RECHECK_AFTER: Duration = Duration::from_secs(2);

/// How long a node that is being added may be unreachable before the next one is added. It restarts once when it joins.
const ABSENCE_MAX: Duration = Duration::from_secs(5);

impl Operations {
    /// Decides on the requests to join, until the node ends. Apart from [`Operations::run`], which must not wait for the object store.
    pub(crate) async fn screen_join_requests(self: Arc<Self>) {
        let service = &self.service;
        loop {
            service.groups.ticks().wait(service.config.raft.heartbeat).await;
            let mut requests = service.membership.join_requests();
            requests.retain(|_, (_, is_fit)| !*is_fit);
            let screenings = requests
                .values()
                .map(|(request, _)| service.store_check.screen(request));
            let results = join_all(screenings).await;
            let mut is_any_rejected = false;
            for ((node, (request, _)), result) in requests.iter().zip(results) {
                let result = match result {
                    Ok(()) => Ok(()),
                    Err(Unfit::Rejected(reason)) => Err(reason),
                    Err(Unfit::Undecided(_)) => continue,
                };
                let is_new = service.membership.decide_join_request(*node, request, result.clone());
                is_any_rejected |= result.is_err();
                if is_new && let Err(reason) = result {
                    tracing::warn!(
                        event = "node_not_admitted",
                        node = node.0,
                        "{}",
                        not_admitted(*node, &reason)
                    );
                }
            }
            if is_any_rejected {
                rt::sleep(RECHECK_AFTER).await;
            }
        }
    }

    /// The first node that has asked to join, and can be added.
    pub(super) fn next_joining_node(&self, roster: Option<&Roster>) -> Option<(NodeId, JoiningNode)> {
        let membership = &self.service.membership;
        let requests = membership.join_requests().into_iter();
        let mut fit =
            requests.filter_map(|(number, (request, is_fit))| is_fit.then_some((number, request.joining_node)));
        fit.find(|(number, joining_node)| match roster {
            Some(roster) => {
                !roster.nodes.contains_key(number) && roster.nodes.values().all(|node| node.data != joining_node.data)
            }
            None => !membership.status().members.contains(number),
        })
    }

    /// The open addition, if the next one may take its place: it continues the rebalance, so that several new nodes cost one, or the node
    /// has failed while it joined. That node stays a member, like one that fails later.
    fn superseded_addition(&self, roster: &Roster) -> Option<u64> {
        let (number, operation) = roster.open()?;
        let AdminRequest::Add { node } = operation.order else {
            return None;
        };
        let may_end = match self.facts(roster).away.get(&node) {
            Some(away) => *away >= ABSENCE_MAX,
            None => roster.placement.is_some(),
        };
        (operation.state == OperationState::Running && may_end).then_some(number)
    }

    /// Adds a node that has asked to join, if no other operation is open.
    pub(super) async fn add_joining_node(&self, roster: Option<&Roster>) {
        let is_busy =
            roster.is_some_and(|roster| roster.open().is_some() && self.superseded_addition(roster).is_none());
        if is_busy {
            return;
        }
        let Some((node, joining_node)) = self.next_joining_node(roster) else {
            return;
        };
        let added = self
            .update(|roster| {
                if let Some(number) = self.superseded_addition(roster) {
                    roster.set_state(number, OperationState::Done, self.clock.now_ms())?;
                }
                self.take_order(roster, &AdminRequest::Add { node }, Some(joining_node.clone()))
            })
            .await;
        match added {
            Ok(number) => tracing::info!(
                event = "node_added",
                number,
                node = node.0,
                "join request accepted; adding the node"
            ),
            Err(error) => {
                tracing::debug!(node = node.0, %error, "failed to add a node that requested to join; retrying")
            }
        }
    }

    /// Lets a node that has set damaged data aside take its old place.
    pub(super) async fn refill_damaged(&self, roster: Option<&Roster>, joining_nodes: &BTreeMap<NodeId, JoiningNode>) {
        let Some(record) = self.service.membership.bootstrap_record() else {
            return;
        };
        let asks = |(number, joining_node): &(&NodeId, &JoiningNode)| {
            let place = record.member_of(**number).map(|member| member.data);
            place.is_some() && joining_node.replaces == place
        };
        let Some((&node, _)) = joining_nodes.iter().find(asks) else {
            return;
        };
        if let Some((number, _)) = roster.and_then(Roster::restart) {
            // It waits for the damaged node.
            // Another node may have done that.
            if self.set_state(number, OperationState::Cancelled).await.is_ok() {
                tracing::warn!(
                    event = "restart_cancelled",
                    number,
                    node = node.0,
                    "rolling restart cancelled: a node restarted with corrupt data and must be rebuilt"
                );
            }
            return;
        }
        if self.open_operation().is_some() {
            return;
        }
        if let Err(error) = self.order(AdminRequest::Replace { node }).await {
            tracing::debug!(node = node.0, %error, "failed to start rebuilding a node with corrupt data; retrying");
        }
    }
}
