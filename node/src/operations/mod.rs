//! Operations on a cluster: nodes are added, replaced, drained and removed while it serves.
//!
//! | file | what it does |
//! |---|---|
//! | `store` | the roster, as every node has it |
//! | `orders` | what an operator may order, and how far it is |
//! | `error` | why an operation is rejected |
//! | `feasibility` | whether an operation can finish, and what it does to fault tolerance |
//! | `health/` | the state of all nodes and groups, and the verdict on it |
//! | `restarts` | nodes that restart one after the other |
//!
//! Every node runs [`Operations::run`]. It follows the roster, and gives the groups that it leads the members that the roster names.
//! The node that leads the roster's group also notes when operation completed. So an operation goes on whichever node ends: the next leader
//! finds in the logs how far each group has come.

mod error;
mod feasibility;
mod health;
mod orders;
mod restarts;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use net::clock::Clock;
use net::rt::{self, Instant, Mutex};
use net::serve::Shutdown;

pub use crate::cluster::roster::{OperationState, Order, OrderError};
pub use error::{Duty, Infeasible, OrderRefused, RosterError};
pub use health::ClusterHealth;
pub(crate) use health::answer_health;
pub use restarts::{RestartCheck, RestartCheckError};
use store::RosterStore;
pub(crate) use store::replacement_of;

use crate::ids::{GroupId, MemberId, NodeId};
use crate::{
    cluster::roster::{Applicant, Roster},
    replication::{Leader, MembersStatus, WantedMembers},
    service::Service,
};

/// How long a step of the background task may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Operations on the cluster, as one node sees them.
pub(crate) struct Operations {
    service: Arc<Service>,
    clock: Arc<dyn Clock>,
    store: RosterStore,
    /// What the groups wait for that this node leads.
    waiting: Mutex<BTreeMap<GroupId, String>>,
    /// The operation that is not finished, as far as this node knows.
    open: Mutex<Option<OpenOperation>>,
    /// Tells this process from those before and after it.
    process: u32,
    /// Begun when this node is to restart.
    restarts: Shutdown,
    restart_check: Mutex<Option<Arc<dyn RestartCheck>>>,
}

/// The operation that is running or paused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOperation {
    /// Its number.
    pub number: u64,
    /// What it does.
    pub order: Order,
}

impl fmt::Display for OpenOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operation {} ({})", self.number, self.order)
    }
}

/// The position of the roster's stream as of the version that this node follows.
type Seen = Option<(u64, u64)>;

impl Operations {
    pub(crate) fn new(service: Arc<Service>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store: RosterStore::new(service.clone()),
            service,
            clock,
            waiting: Mutex::default(),
            open: Mutex::default(),
            process: rt::random_u64() as u32,
            restarts: Shutdown::new(),
            restart_check: Mutex::default(),
        }
    }

    /// Follows the roster, until the node ends.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut roster, mut seen) = (None, None);
        loop {
            let interval = self.service.config.raft.heartbeat;
            self.service.groups.ticks().wait(interval).await;
            if let Err(error) = self.follow(&mut roster, &mut seen).await {
                tracing::debug!(%error, "failed to read the roster");
            }
            if let Some(roster) = &roster {
                self.change_groups(roster).await;
                self.finish(roster).await;
                self.restart(roster).await;
                self.announce_address(roster).await;
                self.recall_roster(roster).await;
            }
            let applicants = self.service.membership.applicants();
            if !applicants.is_empty() {
                self.refill_damaged(roster.as_ref(), &applicants).await;
                self.add_applicants(roster.as_ref(), applicants).await;
            }
        }
    }

    /// Takes over the roster if this node has a newer one than before.
    async fn follow(&self, roster: &mut Option<Roster>, seen: &mut Seen) -> Result<(), RosterError> {
        let row = self.store.local_row()?;
        let now = row.map(|row| (row.incarnation, row.tail.0));
        if now.is_none() || now == *seen {
            return Ok(());
        }
        let Some(newest) = self.store.stored(true, self.deadline()).await? else {
            return Ok(());
        };
        let followed = self
            .service
            .membership
            .follow_roster(&newest, &self.service.peers)
            .await;
        if let Err(error) = &followed
            && roster.as_ref() != Some(&newest)
        {
            tracing::warn!(%error, "failed to persist the cluster membership; retrying");
        }
        // Until they are stored, as after a full disk, this node checks handshakes against the former members.
        let now = now.filter(|_| followed.is_ok());
        for group in self.service.groups.ids() {
            let leader = newest.leaders.get(&group).and_then(|number| newest.nodes.get(number));
            self.service.groups.prefer_leader(group, leader.map(|node| node.member));
        }
        let open = newest.open();
        *self.open.lock().unwrap_or_else(PoisonError::into_inner) = open.map(|(number, operation)| OpenOperation {
            number,
            order: operation.order.clone(),
        });
        (*roster, *seen) = (Some(newest), now);
        Ok(())
    }

    /// The operation that is not finished, as far as this node knows.
    pub(crate) fn open_operation(&self) -> Option<OpenOperation> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Brings the groups that this node leads a step closer to the members that are wanted.
    async fn change_groups(&self, roster: &Roster) {
        let (groups, reachable) = (&self.service.groups, self.reachable());
        let step = async |group| {
            let wanted = self.wanted(roster, group, &reachable);
            (group, groups.change_members(group, &wanted).await)
        };
        let steps = join_all(groups.ids().map(step)).await.into_iter();
        let waiting = steps.filter_map(|(group, status)| match status {
            Some(MembersStatus::Changing(why)) => Some((group, why)),
            _ => None,
        });
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = waiting.collect();
    }

    /// Notes that the open operation is done, if this node leads the roster's group, and every group has the members that are wanted.
    async fn finish(&self, roster: &Roster) {
        let groups = &self.service.groups;
        let Some((number, operation)) = roster.open() else {
            return;
        };
        if operation.state != OperationState::Running || !self.is_in_charge() {
            return;
        }
        match operation.order {
            Order::Restart { .. } => return,
            Order::Transfer { group, node } if self.leader_of(group) != Some(node) => return,
            _ => {}
        }
        let (deadline, reachable) = (self.deadline(), self.reachable());
        for group in groups.ids() {
            let wanted = self.wanted(roster, group, &reachable);
            // This node may be behind in a group that another one leads.
            if !groups.are_members_as_wanted(group, &wanted)
                || self.service.leaders.barrier(group, deadline).await.is_err()
                || !groups.are_members_as_wanted(group, &wanted)
            {
                return;
            }
        }
        let order = &operation.order;
        let done = self.update(|roster| roster.set_state(number, OperationState::Done, self.clock.now_ms()));
        match done.await {
            Ok(()) => tracing::info!(event = "operation_done", number, %order, "operation completed"),
            Err(error) => tracing::debug!(number, %error, "failed to record the completion of an operation; retrying"),
        }
    }

    /// Notes where this node can be reached, if that has changed: nodes that join later learn it from the roster.
    async fn announce_address(&self, roster: &Roster) {
        let config = &self.service.config;
        let (number, address) = (config.server.node_id, config.advertised());
        if roster.nodes.get(&number).is_none_or(|node| node.address == address) {
            return;
        }
        let announced = self.update(|roster| {
            if let Some(node) = roster.nodes.get_mut(&number) {
                address.clone_into(&mut node.address);
            }
            Ok(())
        });
        if let Err(error) = announced.await {
            tracing::debug!(%error, "failed to record this node's new address; retrying");
        }
    }

    /// Stores the roster again if it is in the object store: the new version is never tiered.
    async fn recall_roster(&self, roster: &Roster) {
        if !self.is_in_charge() || self.store.is_tiered() != Ok(true) {
            return;
        }
        let next = Roster {
            version: roster.version + 1,
            ..roster.clone()
        };
        if let Err(error) = self.store.write(&next, self.deadline()).await {
            tracing::debug!(%error, "failed to recall the roster from the object store; retrying");
        }
    }

    /// Adds a node that has asked to join, if no operation is open.
    async fn add_applicants(&self, roster: Option<&Roster>, applicants: BTreeMap<NodeId, Applicant>) {
        let is_new = |number: &NodeId| match roster {
            Some(roster) => !roster.nodes.contains_key(number) && roster.open().is_none(),
            None => !self.service.membership.status().members.contains(number),
        };
        let Some((node, applicant)) = applicants.into_iter().find(|(number, _)| is_new(number)) else {
            return;
        };
        if !self.service.membership.supports_membership_changes() {
            return;
        }
        let now_ms = self.clock.now_ms();
        let order = || Order::Add { node };
        let added = self
            .update(|roster| roster.order(order(), Some(applicant.clone()), now_ms))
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
    async fn refill_damaged(&self, roster: Option<&Roster>, applicants: &BTreeMap<NodeId, Applicant>) {
        let Some(record) = self.service.membership.bootstrap_record() else {
            return;
        };
        let asks = |(number, applicant): &(&NodeId, &Applicant)| {
            let place = record.member_of(**number).map(|member| member.data);
            place.is_some() && applicant.replaces == place
        };
        let Some((&node, _)) = applicants.iter().find(asks) else {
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
        if let Err(error) = self.order(Order::Replace { node }).await {
            tracing::debug!(node = node.0, %error, "failed to start rebuilding a node with corrupt data; retrying");
        }
    }

    /// Changes the newest roster.
    async fn update<T>(&self, change: impl Fn(&mut Roster) -> Result<T, OrderError>) -> Result<T, OrderRefused> {
        let deadline = self.deadline();
        loop {
            let mut roster = self.store.read(false, deadline).await?;
            let result = change(&mut roster)?;
            roster.version += 1;
            if self.store.write(&roster, deadline).await? {
                return Ok(result);
            }
        }
    }

    /// Whether this node notes how far operations are: the leader of the roster's group does.
    fn is_in_charge(&self) -> bool {
        self.service.groups.leader(self.store.group()) == Leader::ThisNode
    }

    /// The number of the node that leads a group, as far as this one knows.
    fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let member = match self.service.groups.leader(group) {
            Leader::ThisNode => self.service.membership.member_id(),
            Leader::Other { node } => node,
            Leader::Unknown => return None,
        };
        Some(member.node())
    }

    /// The members that this node reaches, itself among them.
    fn reachable(&self) -> BTreeSet<MemberId> {
        self.service.leaders.reachable()
    }

    /// The members that a group is to have.
    fn wanted(&self, roster: &Roster, group: GroupId, reachable: &BTreeSet<MemberId>) -> WantedMembers {
        wanted_members(roster, group == self.store.group(), reachable)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + STEP_TIMEOUT.min(self.service.config.http.request_deadline)
    }
}

/// The members that a group is to have. `has_roster`: it is the group that stores the roster.
fn wanted_members(roster: &Roster, has_roster: bool, reachable: &BTreeSet<MemberId>) -> WantedMembers {
    let (may_vote, all) = roster.wanted(has_roster);
    let open = roster.open();
    let is_paused = open.is_some_and(|(_, operation)| operation.state == OperationState::Paused);
    // An operation waits for its own node.
    let joins = open.and_then(|(_, operation)| operation.order.node());
    let is_absent = |member: &&MemberId| !reachable.contains(member) && Some(member.node()) != joins;
    WantedMembers {
        absent: may_vote.iter().filter(is_absent).copied().collect(),
        all,
        may_vote,
        voters: roster.voters,
        may_begin: !is_paused,
    }
}
