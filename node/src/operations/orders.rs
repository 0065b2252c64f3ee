//! What an operator may order, and how far it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use serde::Serialize;

use super::{Operations, Unavailable};
use crate::{
    cluster::roster::{Applicant, Operation, OperationState, Order, OrderError, Role, Roster},
    identity::node_number,
    stream::LOG_FORMAT_SEQUENCED,
};

/// Why an order is refused. The texts say what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OrderRefused {
    /// It makes no sense, or not now.
    #[error(transparent)]
    Order(#[from] OrderError),
    /// It would do harm.
    #[error("{0}")]
    Harmful(String),
    /// No majority has the roster now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The cluster as one node sees it.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterReport {
    /// What is wrong; empty if nothing is.
    pub(crate) problems: Vec<String>,
    nodes: Vec<NodeReport>,
    groups: Vec<GroupReport>,
    pub(crate) operations: BTreeMap<u64, Operation>,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    node: u64,
    address: String,
    role: Role,
    /// Whether this node reaches it.
    reachable: bool,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    group: u32,
    leader: Option<u64>,
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
    /// Whether these are the members that it is to have.
    as_wanted: bool,
    /// What it waits for, if this node leads it and its members change.
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<String>,
}

impl Operations {
    /// Takes an order, and returns the number of its operation. It is carried out whatever becomes of the caller.
    ///
    /// # Errors
    /// When it is refused; nothing has changed then.
    pub(crate) async fn order(&self, order: Order) -> Result<u64, OrderRefused> {
        let roster = self.store.read(false, self.deadline()).await?;
        self.check(&roster, &order)?;
        let applicant = match order {
            Order::Replace { node } => self.new_directory(&roster, node).await,
            _ => None,
        };
        let now_ms = self.clock.now_ms();
        let number = self
            .update(|roster| roster.order(order.clone(), applicant.clone(), now_ms))
            .await?;
        tracing::info!(event = "operation_ordered", number, %order, "an operation was ordered");
        Ok(number)
    }

    /// Pauses, resumes or cancels an operation.
    ///
    /// # Errors
    /// When there is none of that number, or it has ended.
    pub(crate) async fn set_state(&self, number: u64, state: OperationState) -> Result<(), OrderRefused> {
        let now_ms = self.clock.now_ms();
        self.update(|roster| roster.set_state(number, state, now_ms)).await
    }

    /// Cancels the open operation.
    ///
    /// # Errors
    /// When there is none, or the roster cannot be read or written.
    pub(crate) async fn cancel_open(&self) -> Result<(), OrderRefused> {
        let now_ms = self.clock.now_ms();
        let cancel = |roster: &mut Roster| match roster.open() {
            Some((number, _)) => roster.set_state(number, OperationState::Cancelled, now_ms),
            None => Err(OrderError::Nothing("no operation is under way".into())),
        };
        self.update(cancel).await
    }

    /// Whether a majority confirms that a member is active, and that no operation is open that could take that back.
    ///
    /// # Errors
    /// When the roster cannot be read.
    pub(crate) async fn is_settled(&self, member: u64) -> Result<bool, Unavailable> {
        let roster = self.store.read(false, self.deadline()).await?;
        let is_active = roster
            .nodes
            .values()
            .any(|node| node.member == member && node.role == Role::Active);
        Ok(is_active && roster.open().is_none())
    }

    /// Refuses what would cost the groups their majority, or take a living node for a lost one.
    fn check(&self, roster: &Roster, order: &Order) -> Result<(), OrderRefused> {
        let node = order.node().unwrap_or_default();
        let reachable = self.reachable();
        let harmful = |text: String| Err(OrderRefused::Harmful(text));
        let answers = roster
            .nodes
            .get(&node)
            .is_some_and(|node| reachable.contains(&node.member));
        match order {
            Order::Replace { .. } if answers => {
                return harmful(format!(
                    "node {node} runs with the directory that it has: stop it, and start it with an empty one, if that one is lost"
                ));
            }
            Order::Remove { lost: true, .. } if answers => {
                return harmful(format!(
                    "node {node} runs: remove it without --lost, so that it hands over first"
                ));
            }
            Order::Remove { lost: false, .. } if !answers && roster.nodes.contains_key(&node) => {
                return harmful(format!(
                    "node {node} does not answer: start it, or remove it with --lost if it will never come back"
                ));
            }
            Order::Add { .. } => {
                return harmful("a node is added when it is started with a route to the cluster".into());
            }
            Order::Transfer { group, .. } if *group >= self.service.groups.count() => {
                let last = self.service.groups.count() - 1;
                return harmful(format!("there is no group {group}: they have the numbers 0 to {last}"));
            }
            Order::Transfer { .. } if roster.nodes.get(&node).is_some_and(|node| node.role != Role::Active) => {
                return harmful(format!("node {node} neither votes nor leads: activate it first"));
            }
            Order::Remove { lost: true, .. } => {}
            _ => self.check_versions(roster, order, &reachable)?,
        }
        let stays = roster.nodes.iter().filter(|(number, other)| {
            let leaves = matches!(
                order,
                Order::Remove { .. } | Order::Drain { .. } | Order::Replace { .. }
            );
            other.role == Role::Active && !(leaves && **number == node)
        });
        let stays: Vec<u64> = stays.map(|(_, other)| other.member).collect();
        let up = stays.iter().filter(|member| reachable.contains(member)).count();
        if !stays.is_empty() && up <= stays.len() / 2 {
            let stay = stays.len();
            return harmful(format!(
                "only {up} of the {stay} other nodes answer: without a majority nothing could be written. Start the others first"
            ));
        }
        Ok(())
    }

    /// Refuses an order while a node may run a version that can't change members.
    fn check_versions(&self, roster: &Roster, order: &Order, reachable: &BTreeSet<u64>) -> Result<(), OrderRefused> {
        let membership = &self.service.membership;
        if membership.log_format() >= LOG_FORMAT_SEQUENCED {
            return Ok(());
        }
        let mut unknown = membership.nodes_below(LOG_FORMAT_SEQUENCED);
        if let Order::Replace { node } = order {
            // A lost directory never says what it reads. If several are lost, each replacement would wait for the others.
            let applicants = membership.applicants();
            let is_away = |number| {
                roster
                    .nodes
                    .get(&number)
                    .is_none_or(|it| !reachable.contains(&it.member))
            };
            unknown.retain(|number| number != node && !(applicants.contains_key(number) && is_away(*number)));
        }
        match unknown.first() {
            None => Ok(()),
            Some(node) => Err(OrderRefused::Harmful(format!(
                "not every node runs a version that can change members: upgrade all of them first. Node {node} has not said that it does; \
                 if its disk is lost, start it with an empty directory, or remove it with --lost"
            ))),
        }
    }

    /// The directory that a node has now, if it is not the one on the roster.
    async fn new_directory(&self, roster: &Roster, node: u64) -> Option<Applicant> {
        if let Some(applicant) = self.service.membership.applicants().remove(&node) {
            return Some(applicant);
        }
        // It may have asked other nodes only.
        let known = roster.nodes.get(&node)?;
        let hello = self.service.peers.fetch_hello(&known.address).await.ok()?;
        let is_new = hello.bootstrap.is_none() && hello.data != known.data && node_number(hello.node_id) == node;
        is_new.then_some(Applicant {
            data: hello.data,
            address: hello.advertise,
            replaces: None,
        })
    }

    /// Nodes, groups and operations, and what is wrong.
    ///
    /// # Errors
    /// When the roster cannot be read on this node.
    pub(crate) async fn report(&self) -> Result<ClusterReport, OrderRefused> {
        let roster = self.store.read(true, self.deadline()).await?;
        let (reachable, service) = (self.reachable(), &self.service);
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut problems = Vec::new();
        let nodes = roster.nodes.iter().map(|(number, node)| {
            let reachable = reachable.contains(&node.member);
            if !reachable {
                problems.push(format!("node {number} does not answer"));
            }
            NodeReport {
                node: *number,
                address: node.address.clone(),
                role: node.role,
                reachable,
            }
        });
        let nodes = nodes.collect();
        let groups = (0..service.groups.count()).map(|group| {
            let (voters, all) = service.groups.applied_members(group);
            let voters: BTreeSet<u64> = voters.into_iter().flatten().collect();
            let leader = self.leader_of(group);
            let as_wanted = service
                .groups
                .are_members_as_wanted(group, &self.wanted(&roster, group, &reachable));
            if leader.is_none() {
                problems.push(format!("group {group} has no leader"));
            }
            let numbers = |members: BTreeSet<u64>| members.into_iter().map(node_number).collect();
            GroupReport {
                group,
                leader,
                as_wanted,
                learners: numbers(&all - &voters),
                voters: numbers(voters),
                waits_for: waiting.get(&group).filter(|_| !as_wanted).cloned(),
            }
        });
        let groups = groups.collect();
        Ok(ClusterReport {
            problems,
            nodes,
            groups,
            operations: roster.operations,
        })
    }
}
