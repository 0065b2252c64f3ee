//! What an operator may order, and how far it is.

use std::time::Duration;

use crate::admin_api::{Accepted, Operation, OperationList};
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_dataplane::service::store_check::Unfit;
use node_membership::cluster::{
    JoinRequest, not_admitted,
    roster::{AdminRequest, AdminRequestError, JoiningNode, OperationState, Role, Roster},
};
use node_model::ids::{MemberId, NodeId};

use super::{
    Operations,
    error::{AdminRequestRefused, Infeasible, RosterError},
    feasibility::{Conditions, assess},
    planner,
    wanted::wanted_members,
};

/// How long an order waits for this node to learn the current voters. After that it is judged by the last known ones.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two attempts to verify the object store of a replacement.
const SCREEN_PAUSE: Duration = Duration::from_millis(200);

impl Operations {
    /// Takes an order. It is carried out whatever becomes of the caller.
    ///
    /// # Errors
    /// When it is refused; nothing has changed then.
    pub fn order(&self, order: AdminRequest) -> BoxFuture<'_, Result<Accepted, AdminRequestRefused>> {
        Box::pin(self.accept(order))
    }

    async fn accept(&self, order: AdminRequest) -> Result<Accepted, AdminRequestRefused> {
        let (joining_node, warnings) = self.prepare(&order).await?;
        let number = self
            .update(|roster| self.take_order(roster, &order, joining_node.clone()))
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
    pub fn preview<'a>(&'a self, order: &'a AdminRequest) -> BoxFuture<'a, Result<Vec<String>, AdminRequestRefused>> {
        Box::pin(async { self.prepare(order).await.map(|(_, warnings)| warnings) })
    }

    /// All operations that this node knows of, by number.
    ///
    /// # Errors
    /// When the roster cannot be read on this node.
    pub async fn list(&self) -> Result<OperationList, AdminRequestRefused> {
        Ok(Operation::list(self.known_roster().await?.operations))
    }

    /// Adds an order to a roster, which gets a placement if it needs one for that. Returns the number of the operation.
    pub(super) fn take_order(
        &self,
        roster: &mut Roster,
        order: &AdminRequest,
        joining_node: Option<JoiningNode>,
    ) -> Result<u64, AdminRequestRefused> {
        let is_special = joining_node.as_ref().is_some_and(|it| !it.profile.role.is_storage());
        if matches!(order, AdminRequest::Move { .. }) {
            self.place(roster)?;
        }
        let number = roster.order(order.clone(), joining_node, self.clock.now_ms())?;
        // An upgraded cluster moves nothing until an operator changes its size.
        let changes_size = matches!(
            order,
            AdminRequest::Add { .. } | AdminRequest::Remove { .. } | AdminRequest::Set { .. }
        );
        if (changes_size || is_special) && roster.needs_placement() {
            self.place(roster)?;
        }
        Ok(number)
    }

    /// Gives a roster a placement, unless it has one.
    pub(super) fn place(&self, roster: &mut Roster) -> Result<(), RosterError> {
        if roster.placement.is_none() {
            roster.place(&self.present_voters().ok_or(RosterError::MembersUnknown)?);
        }
        Ok(())
    }

    /// Checks an order. Returns the new data directory that it needs, if any, and the warnings.
    async fn prepare(&self, order: &AdminRequest) -> Result<(Option<JoiningNode>, Vec<String>), AdminRequestRefused> {
        let mut roster = self.store.read(false, self.deadline()).await?;
        self.check(&roster, order)?;
        let request = match *order {
            AdminRequest::Replace { node } => self.new_directory(&roster, node).await,
            _ => None,
        };
        let joining_node = request.as_ref().map(|request| request.joining_node.clone());
        self.take_order(&mut roster, order, joining_node.clone())?;
        if let Some((node, request)) = order.node().zip(request) {
            self.screen(node, &request).await?;
        }
        let conditions = self.conditions().await;
        let mut facts = self.facts(&roster);
        if roster.placement.is_some() && order.changes_members() {
            self.measure(&roster, &mut facts).await;
            return Ok((joining_node, planner::assess(order, &roster, &facts)?));
        }
        let wanted = wanted_members(&roster, false, &conditions.reachable);
        let mut warnings = assess(order, &roster, &wanted, &conditions)?;
        if matches!(order, AdminRequest::Set { .. }) {
            warnings.extend(planner::shortfalls(&roster, &facts));
        }
        Ok((joining_node, warnings))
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
    pub fn set_state(&self, number: u64, state: OperationState) -> BoxFuture<'_, Result<(), AdminRequestRefused>> {
        let now_ms = self.clock.now_ms();
        Box::pin(self.update(move |roster| roster.set_state(number, state, now_ms)))
    }

    /// Cancels the open operation.
    ///
    /// # Errors
    /// When there is none, or the roster cannot be read or written.
    pub async fn cancel_open(&self) -> Result<(), AdminRequestRefused> {
        let now_ms = self.clock.now_ms();
        let cancel = |roster: &mut Roster| match roster.open() {
            Some((number, _)) => roster.set_state(number, OperationState::Cancelled, now_ms),
            None => Err(AdminRequestError::NoOpenOperation),
        };
        self.update(cancel).await
    }

    /// Whether a majority confirms that a member is active, and that no operation is open that could take that back.
    ///
    /// # Errors
    /// When the roster cannot be read.
    pub async fn is_settled(&self, member: MemberId) -> Result<bool, RosterError> {
        let roster = self.store.read(false, self.deadline()).await?;
        let is_active = roster
            .nodes
            .values()
            .any(|node| node.member == member && node.role == Role::Active);
        Ok(is_active && roster.open().is_none())
    }

    /// Refuses what would cost the groups their majority, or take a living node for a lost one.
    fn check(&self, roster: &Roster, order: &AdminRequest) -> Result<(), Infeasible> {
        let node = order.node().unwrap_or_default();
        let reachable = self.reachable();
        let is_reachable = roster
            .nodes
            .get(&node)
            .is_some_and(|node| reachable.contains(&node.member));
        match order {
            AdminRequest::Replace { .. } if is_reachable => return Err(Infeasible::ReplaceRunning(node)),
            AdminRequest::Remove { lost: true, .. } if is_reachable => return Err(Infeasible::LostButRunning(node)),
            AdminRequest::Remove { lost: false, .. } if !is_reachable && roster.nodes.contains_key(&node) => {
                return Err(Infeasible::RemoveUnreachable(node));
            }
            AdminRequest::Add { .. } => return Err(Infeasible::ManualAdd),
            AdminRequest::Transfer { group, .. } | AdminRequest::Move { group, .. }
                if group.0 >= self.service.groups.count() =>
            {
                return Err(Infeasible::NoSuchGroup {
                    group: *group,
                    groups: self.service.groups.count(),
                });
            }
            AdminRequest::Transfer { .. } if roster.nodes.get(&node).is_some_and(|node| node.role != Role::Active) => {
                return Err(Infeasible::Inactive(node));
            }
            _ => {}
        }
        // Each group is checked by itself then.
        if roster.placement.is_some() {
            return Ok(());
        }
        let stays = roster.nodes.iter().filter(|(number, other)| {
            let leaves = matches!(
                order,
                AdminRequest::Remove { .. } | AdminRequest::Drain { .. } | AdminRequest::Replace { .. }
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

    /// The directory that a node has now, if it is not the one on the roster.
    async fn new_directory(&self, roster: &Roster, node: NodeId) -> Option<JoinRequest> {
        let membership = &self.service.membership;
        if let Some((request, _)) = membership.join_requests().remove(&node) {
            return Some(request);
        }
        // It may have asked other nodes only.
        let known = roster.nodes.get(&node)?;
        let request = membership.join_request_at(node, &known.address).await;
        request.filter(|request| request.joining_node.data != known.data)
    }

    /// Rejects a new directory whose node lacks the settings or the object store of the cluster. One that has just started gets time to
    /// show them.
    async fn screen(&self, node: NodeId, request: &JoinRequest) -> Result<(), AdminRequestRefused> {
        let (service, deadline) = (&self.service, self.deadline());
        let mut request = request.clone();
        loop {
            let screened = rt::timeout_at(deadline, service.store_check.screen(&request)).await;
            match screened.unwrap_or(Err(Unfit::Undecided("the object store is unreachable"))) {
                Ok(()) => return Ok(()),
                Err(Unfit::Rejected(reason)) => return Err(Infeasible::NotAdmitted(not_admitted(node, &reason)).into()),
                Err(Unfit::Undecided(reason)) if Instant::now() >= deadline => {
                    return Err(RosterError::Unverified { node, reason }.into());
                }
                Err(Unfit::Undecided(_)) => rt::sleep(SCREEN_PAUSE).await,
            }
            let newer = service
                .membership
                .join_request_at(node, &request.joining_node.address)
                .await;
            request = newer
                .filter(|it| it.joining_node == request.joining_node)
                .unwrap_or(request);
        }
    }
}
