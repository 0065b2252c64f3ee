//! Operations on a cluster: nodes are added, replaced, drained and removed while it serves.
//!
//! | file | what it does |
//! |---|---|
//! | `store` | the roster, as every node has it |
//! | `following` | takes over each new version of the roster |
//! | `wanted` | the members that the roster wants a group to have |
//! | `planner/`, `planning` | which replicas move: the decisions, and their I/O |
//! | `orders` | what an operator may order, and how far it is |
//! | `joining` | nodes that ask to join |
//! | `error` | why an operation is rejected |
//! | `feasibility` | whether an operation can finish, and what it does to fault tolerance |
//! | `health/` | the state of all nodes and groups, and the verdict on it |
//! | `erasure/` | removal of deleted data from all disks and objects |
//! | `scrub` | verification of everything that the cluster stores, on request |
//! | `restarts` | nodes that restart one after the other |
//! | `unreachable` | why a member does not respond |
//!
//! Every node runs [`Operations::run`]. It follows the roster, and gives the groups that it leads the members that the roster names.
//! The node that leads the roster's group also runs the planner, and notes when an operation has completed. So an operation goes on
//! whichever node ends: the next leader finds in the logs how far each group has come.

mod erasure;
mod error;
mod feasibility;
mod following;
mod health;
mod joining;
mod orders;
mod planner;
mod planning;
mod restarts;
mod scrub;
mod store;
mod unreachable;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::clock::Clock;
use net::rt::{self, Instant, Mutex};
use net::serve::Shutdown;
use node_dataplane::service::Service;
use node_membership::cluster::roster::Roster;
use node_model::ids::{GroupId, MemberId, NodeId};
use node_raftstore::replication::{Leader, MembersStatus, WantedMembers};

pub use erasure::{ErasureError, Erasures};
pub use error::{AdminRequestRefused, Duty, Infeasible, RosterError};
pub use health::{ClusterHealth, answer_health};
pub use node_membership::cluster::roster::{AdminRequest, AdminRequestError, MoveReason, OperationState};
pub use restarts::{RestartCheck, RestartCheckError};
pub use scrub::{ScrubScope, Scrubs};

use store::RosterStore;
pub(crate) use store::replacement_of;
use wanted::{placed_members, wanted_members};

/// How long a step of the background task may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Operations on the cluster, as one node sees them.
pub struct Operations {
    pub erasures: Erasures,
    pub scrubs: Arc<Scrubs>,
    service: Arc<Service>,
    clock: Arc<dyn Clock>,
    store: RosterStore,
    /// What the groups wait for that this node leads.
    waiting: Mutex<BTreeMap<GroupId, String>>,
    /// The roster that this node follows.
    followed: Mutex<Option<Arc<Roster>>>,
    /// Since when each member has been unreachable.
    unreachable_since: Mutex<BTreeMap<MemberId, Instant>>,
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
    pub order: AdminRequest,
}

impl fmt::Display for OpenOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operation {} ({})", self.number, self.order)
    }
}

/// How far a node has followed the roster.
#[derive(Default)]
struct Progress {
    /// The incarnation and the tail of the roster's stream as of the version that is followed.
    seen: Option<(u64, u64)>,
    /// When it last looked for a new version.
    polled: Option<Instant>,
}

impl Operations {
    pub fn new(service: Arc<Service>, clock: Arc<dyn Clock>) -> Self {
        Self {
            erasures: Erasures::new(service.clone()),
            scrubs: Arc::new(Scrubs::new(service.clone())),
            store: RosterStore::new(service.clone()),
            service,
            clock,
            waiting: Mutex::default(),
            followed: Mutex::default(),
            unreachable_since: Mutex::default(),
            process: rt::random_u64() as u32,
            restarts: Shutdown::new(),
            restart_check: Mutex::default(),
        }
    }

    /// Follows the roster, until the node ends.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut progress = Progress::default();
        loop {
            let interval = self.service.config.raft.heartbeat;
            self.service.groups.ticks().wait(interval).await;
            let is_confirmed = self.refresh(&mut progress).await;
            let roster = self.followed();
            if let Some(roster) = &roster {
                self.note_absences(roster);
                self.change_groups(roster, is_confirmed).await;
                let is_at_rest = self.plan(roster).await;
                self.finish(roster, is_at_rest).await;
                self.restart(roster).await;
                self.recall_roster(roster).await;
            }
            self.announce(roster.as_deref()).await;
            let joining_nodes = self.service.membership.joining_nodes();
            if !joining_nodes.is_empty() {
                self.refill_damaged(roster.as_deref(), &joining_nodes).await;
                self.add_joining_node(roster.as_deref()).await;
            }
        }
    }

    /// The operation that is not finished, as far as this node knows.
    pub fn open_operation(&self) -> Option<OpenOperation> {
        let roster = self.followed()?;
        let (number, operation) = roster.open()?;
        let order = operation.order.clone();
        Some(OpenOperation { number, order })
    }

    /// Brings the groups that this node leads a step closer to the members that are wanted. Unless `may_begin`, they only finish the
    /// changes that are under way.
    async fn change_groups(&self, roster: &Roster, may_begin: bool) {
        let (groups, reachable) = (&self.service.groups, self.reachable());
        let step = async |group| {
            let mut wanted = self.wanted(roster, group, &reachable);
            wanted.may_begin &= may_begin;
            let voters = groups.voter_sets(group);
            let status = groups.change_members(group, &wanted).await;
            if matches!(status, Some(MembersStatus::Changing(_))) {
                self.back_up_for_new_voters(group, &voters);
            }
            (group, status)
        };
        let steps = join_all(groups.ids().map(step)).await.into_iter();
        let waiting = steps.filter_map(|(group, status)| match status {
            Some(MembersStatus::Changing(why)) => Some((group, why)),
            _ => None,
        });
        *self.waiting.acquire() = waiting.collect();
    }

    /// Starts a round of the backup if a group has voters that were not among these.
    ///
    /// A new voter may lead soon, and lacks the log before its Raft snapshot. Unless that log is backed up by then, the
    /// restorable period gets a gap.
    fn back_up_for_new_voters(&self, group: GroupId, before: &[BTreeSet<MemberId>]) {
        let service = &self.service;
        let is_new = |voter: &MemberId| !before.iter().any(|set| set.contains(voter));
        if let Some(store) = &service.cold
            && service.groups.voter_sets(group).iter().flatten().any(is_new)
            && !node_coldstorage::backup::retention_of(service, group).is_zero()
        {
            store.request_backup();
        }
    }

    /// Notes that the open operation is done, if this node leads the roster's group, and its groups have the members that are wanted.
    /// `is_at_rest`: the planner has nothing to do.
    async fn finish(&self, roster: &Roster, is_at_rest: bool) {
        let groups = &self.service.groups;
        let Some((number, operation)) = roster.open() else {
            return;
        };
        if operation.state != OperationState::Running || !self.is_in_charge() {
            return;
        }
        match operation.order {
            AdminRequest::Restart { .. } => return,
            AdminRequest::Transfer { group, node } if self.leader_of(group) != Some(node) => return,
            AdminRequest::Transfer { .. } => {}
            _ if roster.placement.is_none() => {}
            AdminRequest::Move { .. } if roster.moves().any(|(_, moving)| moving.reason == MoveReason::Ordered) => {
                return;
            }
            AdminRequest::Move { .. } => {}
            AdminRequest::Add { node } | AdminRequest::Replace { node } if !self.reaches(roster, node) => return,
            AdminRequest::Drain { node } | AdminRequest::Remove { node, .. } if roster.is_named_by_placement(node) => {
                return;
            }
            _ if !is_at_rest => return,
            _ => {}
        }
        let (deadline, reachable) = (self.deadline(), self.reachable());
        let is_concerned = |group: &GroupId| match operation.order {
            AdminRequest::Move { group: own, .. } | AdminRequest::Transfer { group: own, .. }
                if roster.placement.is_some() =>
            {
                *group == own
            }
            _ => true,
        };
        for group in groups.ids().filter(is_concerned) {
            let wanted = self.wanted(roster, group, &reachable);
            // This node may be behind in a group that another one leads.
            if !groups.are_members_as_wanted(group, &wanted)
                || self.service.leaders.barrier(group, deadline).await.is_err()
            {
                return;
            }
            let members = self.service.views.of(group).until(deadline).members().await;
            let Some((voters, _)) = members.ok().filter(|(voters, all)| wanted.are_met_by(voters, all)) else {
                return;
            };
            debug_assert_eq!(voters.len(), 1, "an operation ends during a change of voters");
            if let AdminRequest::Drain { node } | AdminRequest::Remove { node, .. } = operation.order {
                debug_assert!(
                    voters.iter().flatten().all(|voter| voter.node() != node),
                    "node {node} counts as drained, but votes in group {group}"
                );
            }
        }
        let order = &operation.order;
        let done = self.update(|newest| match newest.open() {
            // The checks above take time. A pause that was acknowledged meanwhile must hold.
            Some((number, open)) if open.state == OperationState::Paused => Err(AdminRequestError::Busy {
                number,
                order: open.order.clone(),
            }),
            _ => newest.set_state(number, OperationState::Done, self.clock.now_ms()),
        });
        match done.await {
            Ok(()) => tracing::info!(event = "operation_done", number, %order, "operation completed"),
            Err(error) => tracing::debug!(number, %error, "failed to record the completion of an operation; retrying"),
        }
    }

    /// Notes the address, the zone and the role of this node, if they have changed: other nodes learn them from the roster.
    async fn announce(&self, roster: Option<&Roster>) {
        let (config, membership) = (&self.service.config, &self.service.membership);
        let (number, address) = (config.server.node_id, config.advertised());
        let profile = membership.profile();
        let is_special = !profile.role.is_storage();
        let has_changed = match roster {
            Some(roster) => roster
                .nodes
                .get(&number)
                .is_some_and(|node| node.address != address || node.profile != profile),
            // The first roster of a cluster without a layout has storage nodes only.
            None => is_special && membership.member_id().epoch() == 0 && !membership.has_layout(),
        };
        if !has_changed {
            return;
        }
        let announced = self.update(|roster| {
            let Some(node) = roster.nodes.get_mut(&number) else {
                return Ok(());
            };
            address.clone_into(&mut node.address);
            if node.profile != profile {
                node.profile.clone_from(&profile);
                roster.set_balancing(true);
            }
            if is_special { self.place(roster) } else { Ok(()) }
        });
        if let Err(error) = announced.await {
            tracing::debug!(%error, "failed to record this node's new address, zone or role; retrying");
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

    /// Changes the newest roster.
    async fn update<T, E>(&self, change: impl Fn(&mut Roster) -> Result<T, E>) -> Result<T, AdminRequestRefused>
    where
        AdminRequestRefused: From<E>,
    {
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

    /// Whether this node reaches the data directory that a node has in the roster.
    fn reaches(&self, roster: &Roster, node: NodeId) -> bool {
        let node = roster.nodes.get(&node);
        node.is_some_and(|node| self.reachable().contains(&node.member))
    }

    /// The members that a group is to have.
    fn wanted(&self, roster: &Roster, group: GroupId, reachable: &BTreeSet<MemberId>) -> WantedMembers {
        match roster.placement_of(group) {
            Some(placed) => placed_members(roster, placed),
            None => wanted_members(roster, group == self.store.group(), reachable),
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + STEP_TIMEOUT.min(self.service.config.http.request_deadline)
    }
}
