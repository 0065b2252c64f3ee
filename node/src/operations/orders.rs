//! What an operator may order, and how far it is.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use net::rt::Instant;

use super::{
    Operations,
    error::{Infeasible, OrderRefused, RosterError},
    feasibility::{Conditions, assess},
    wanted_members,
};
use crate::ids::{MemberId, NodeId};
use crate::{
    admin_api::{Accepted, Operation, OperationList},
    cluster::roster::{Applicant, OperationState, Order, OrderError, Role, Roster},
};

/// How long an order waits for this node to learn the current voters. After that it is judged by the last known ones.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Operations {
    /// Takes an order. It is carried out whatever becomes of the caller.
    ///
    /// # Errors
    /// When it is refused; nothing has changed then.
    pub(crate) async fn order(&self, order: Order) -> Result<Accepted, OrderRefused> {
        let (applicant, warnings) = self.prepare(&order).await?;
        let now_ms = self.clock.now_ms();
        let number = self
            .update(|roster| roster.order(order.clone(), applicant.clone(), now_ms))
            .await?;
        tracing::info!(event = "operation_ordered", number, %order, "operation started");
        for warning in &warnings {
            tracing::warn!(event = "fault_tolerance_reduced", number, "{warning}");
        }
        Ok(Accepted {
            operation: number,
            warnings,
        })
    }

    /// Returns the warnings about an order, and changes nothing.
    ///
    /// # Errors
    /// When it would be refused.
    pub(crate) async fn preview(&self, order: &Order) -> Result<Vec<String>, OrderRefused> {
        self.prepare(order).await.map(|(_, warnings)| warnings)
    }

    /// All operations that this node knows of, by number.
    ///
    /// # Errors
    /// When the roster cannot be read on this node.
    pub(crate) async fn list(&self) -> Result<OperationList, OrderRefused> {
        let roster = self.store.read(true, self.deadline()).await?;
        Ok(Operation::list(roster.operations))
    }

    /// Checks an order. Returns the new data directory that it needs, if any, and the warnings.
    async fn prepare(&self, order: &Order) -> Result<(Option<Applicant>, Vec<String>), OrderRefused> {
        let mut roster = self.store.read(false, self.deadline()).await?;
        self.check(&roster, order)?;
        let applicant = match *order {
            Order::Replace { node } => self.new_directory(&roster, node).await,
            _ => None,
        };
        roster.order(order.clone(), applicant.clone(), self.clock.now_ms())?;
        let conditions = self.conditions().await;
        let wanted = wanted_members(&roster, false, &conditions.reachable);
        let warnings = assess(order, &roster, &wanted, &conditions)?;
        Ok((applicant, warnings))
    }

    async fn conditions(&self) -> Conditions {
        let service = &self.service;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let voters = service.groups.ids().map(async |group| {
            let _caught_up = service.leaders.barrier(group, deadline).await;
            service.groups.voter_sets(group).pop().unwrap_or_default()
        });
        Conditions {
            voters: join_all(voters).await,
            reachable: self.reachable(),
            full: service.leaders.full_members(),
        }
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
            None => Err(OrderError::NoOpenOperation),
        };
        self.update(cancel).await
    }

    /// Whether a majority confirms that a member is active, and that no operation is open that could take that back.
    ///
    /// # Errors
    /// When the roster cannot be read.
    pub(crate) async fn is_settled(&self, member: MemberId) -> Result<bool, RosterError> {
        let roster = self.store.read(false, self.deadline()).await?;
        let is_active = roster
            .nodes
            .values()
            .any(|node| node.member == member && node.role == Role::Active);
        Ok(is_active && roster.open().is_none())
    }

    /// Refuses what would cost the groups their majority, or take a living node for a lost one.
    fn check(&self, roster: &Roster, order: &Order) -> Result<(), Infeasible> {
        let node = order.node().unwrap_or_default();
        let reachable = self.reachable();
        let is_reachable = roster
            .nodes
            .get(&node)
            .is_some_and(|node| reachable.contains(&node.member));
        match order {
            Order::Replace { .. } if is_reachable => return Err(Infeasible::ReplaceRunning(node)),
            Order::Remove { lost: true, .. } if is_reachable => return Err(Infeasible::LostButRunning(node)),
            Order::Remove { lost: false, .. } if !is_reachable && roster.nodes.contains_key(&node) => {
                return Err(Infeasible::RemoveUnreachable(node));
            }
            Order::Add { .. } => return Err(Infeasible::ManualAdd),
            Order::Transfer { group, .. } if group.0 >= self.service.groups.count() => {
                return Err(Infeasible::NoSuchGroup {
                    group: *group,
                    groups: self.service.groups.count(),
                });
            }
            Order::Transfer { .. } if roster.nodes.get(&node).is_some_and(|node| node.role != Role::Active) => {
                return Err(Infeasible::Inactive(node));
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
        let stays: Vec<MemberId> = stays.map(|(_, other)| other.member).collect();
        let up = stays.iter().filter(|member| reachable.contains(member)).count();
        if !stays.is_empty() && up <= stays.len() / 2 {
            return Err(Infeasible::NoQuorumOfNodes {
                reachable: up,
                remaining: stays.len(),
            });
        }
        Ok(())
    }

    /// Refuses an order while a node may run a version that can't change members.
    fn check_versions(&self, roster: &Roster, order: &Order, reachable: &BTreeSet<MemberId>) -> Result<(), Infeasible> {
        let membership = &self.service.membership;
        if membership.supports_membership_changes() {
            return Ok(());
        }
        let mut unknown = membership.nodes_without_membership_changes();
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
            Some(node) => Err(Infeasible::Unsupported(*node)),
        }
    }

    /// The directory that a node has now, if it is not the one on the roster.
    async fn new_directory(&self, roster: &Roster, node: NodeId) -> Option<Applicant> {
        if let Some(applicant) = self.service.membership.applicants().remove(&node) {
            return Some(applicant);
        }
        // It may have asked other nodes only.
        let known = roster.nodes.get(&node)?;
        let hello = self.service.peers.fetch_hello(&known.address).await.ok()?;
        let is_new = hello.bootstrap.is_none() && hello.data != known.data && hello.member_id.node() == node;
        is_new.then_some(Applicant {
            data: hello.data,
            address: hello.advertise,
            replaces: None,
        })
    }
}
