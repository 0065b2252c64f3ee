//! The operator of a cluster: orders changes of its members, again and again until a node takes the order, and waits for their end.
//!
//! | file | holds |
//! |---|---|
//! | `model.rs` | the rules by which a node accepts or rejects an operation |
//! | `submission.rs` | submission of operations, and the check of each response |
//! | `admin_http.rs` | the admin API over HTTP; pausing and resuming |
//! | `moves.rs` | new nodes, moves of replicas, and the number of voters |

pub(super) mod admin_http;
pub(super) mod model;
mod moves;
pub(super) mod submission;

use std::io;
use std::time::Duration;

use node::admin_api::{AdminRequest, OperationState};
use node::cluster::quarantine::{self, Denied, QuarantineError};
use node::config::NodeRole;
use node::ids::{GroupId, MemberId, NodeId};
use node::operations::OpenOperation;
use node::server::request_quarantine;
use node::{Ending, Node, RestartReason, StartError};
use rand::RngExt;

use super::Cluster;
use super::machine::Machine;
use super::replicas::known_voters;
use crate::engine::{Down, HostId};
use crate::invariant::Violation;

/// How long it may take until a cancelled operation is taken back.
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(2);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// How often an order is refused before the operator cancels an operation that is in its way.
const ATTEMPTS_BEFORE_CANCEL: u32 = 10;

/// How often the operator looks whether a restart of all nodes has ended before it is cancelled.
const LOOKS_AT_RESTART: u32 = 40;

/// The same for a leadership transfer, which waits for the next round of balancing.
const LOOKS_AT_TRANSFER: u32 = 12;

/// How often in a row the operator sees no such operation before it believes that there is none: nodes that have just started know of none yet.
const LOOKS_WITHOUT_OPERATION: u32 = 4;

/// The property that operations are paused, resumed, cancelled and completed as documented.
pub(super) const OPERATION_CONTROL: &str = "operation-control";

impl Cluster {
    /// Whether operations can end: nothing acknowledged is lost, and the log format has them, at the latest after an upgrade.
    pub(super) fn is_operable(&self) -> bool {
        let (shape, state) = (&self.0.shape, self.state());
        let has_operations =
            shape.begins_old || shape.config.raft.log_format_max() >= model::LOG_FORMAT_MEMBERSHIP_CHANGES;
        has_operations && !state.has_forgotten && !state.may_damage_all
    }

    /// A machine loses its disk, and no operator comes.
    pub(crate) fn lose_disk(&self, machine: &Machine) {
        // The operator of a node that is yet to become a member again does not expect a second loss.
        if !self.is_rejoining(machine.id) {
            self.kill(machine.id, Down::PowerLoss);
            machine.replace();
            self.state().lost_disks.insert(machine.id);
        }
    }

    /// A machine loses its disk, and becomes a new member with an empty one.
    pub(crate) fn replace_disk(&self, machine: &Machine) {
        let id = machine.id;
        if !self.state().rejoining.insert(id) {
            return;
        }
        self.kill(id, Down::PowerLoss);
        self.renew(machine);
        let cluster = self.clone();
        self.spawn_operator(async move { cluster.rejoin(id, true).await });
    }

    /// A machine loses power and its data is damaged. Its node finds that out when it starts, and the others fill it again.
    pub(crate) fn refill_after(&self, machine: &Machine, damage: impl FnOnce()) {
        let id = machine.id;
        let has_no_data = self.state().lost_disks.contains(&id);
        if has_no_data {
            return self.replace_disk(machine);
        }
        {
            let mut state = self.state();
            if !state.rejoining.insert(id) {
                return;
            }
            state.rebuilding.insert(id);
        }
        self.kill(id, Down::PowerLoss);
        damage();
        let cluster = self.clone();
        self.spawn_operator(async move {
            cluster.rejoin(id, false).await;
            // What was set aside is no longer needed.
            let removed = cluster.remove_set_aside(id).await;
            let line = format_args!("n{id}: quarantined data deleted: {}", removed.is_ok());
            cluster.0.control.tell(HostId::WORLD, 0x0be0, line);
        });
    }

    pub(super) async fn remove_set_aside(&self, id: u32) -> io::Result<()> {
        let disk = self.machine(id).disk.mount();
        for folder in [format!("{}/journal", quarantine::FOLDER), quarantine::FOLDER.into()] {
            for name in disk.list(&folder).await? {
                disk.remove(&format!("{folder}/{name}")).await?;
            }
            disk.sync_dir(&folder).await?;
        }
        Ok(())
    }

    /// What the program does with damaged data before a start.
    pub(super) async fn set_damage_aside(&self, id: u32) -> io::Result<()> {
        let machine = self.machine(id);
        let disk = machine.disk.mount();
        if quarantine::is_ordered(&*disk).await? {
            self.check_quarantine(id);
            machine.index.wipe();
            quarantine::set_aside(disk).await?;
            self.note_renewed(id);
        }
        Ok(())
    }

    /// A node has started that is to be filled again: it waits for that, or its damage was not found.
    pub(super) fn note_refill(&self, id: u32, node: &Node) {
        if self.machine(id).index.is_corrupt() {
            return;
        }
        let waits = node.status().membership.cluster.is_none();
        let mut state = self.state();
        if state.rebuilding.remove(&id) && !waits {
            state.rejoining.remove(&id);
        }
    }

    /// What the program does when the node refuses to start.
    pub(super) async fn refused(&self, id: u32, error: StartError) -> Ending {
        let is_damage = error.is_damage();
        let failed = Ending::from(error);
        // A single node must be denied.
        let asks = self.state().rebuilding.contains(&id) || self.deployed().len() == 1;
        if !is_damage || !asks {
            return failed;
        }
        let (config, disk) = (self.config(id), self.machine(id).disk.mount());
        match request_quarantine(&config, disk, None, &self.0.control.rng().fork("quarantine")).await {
            Ok(()) => Ending::StartAgain(RestartReason::Quarantine),
            // It is repeated.
            Err(QuarantineError::Identity(_) | QuarantineError::Denied(Denied::Unconfirmed(_))) => failed,
            Err(QuarantineError::Denied(Denied::NoPeers | Denied::Occupied)) => {
                let mut state = self.state();
                state.rebuilding.remove(&id);
                state.rejoining.remove(&id);
                failed
            }
        }
    }

    /// A node is removed. Then its machine gets an empty disk, and joins as a new member.
    pub(crate) fn leave_and_rejoin(&self, machine: &Machine) {
        let id = machine.id;
        if !self.may_leave(id) {
            return;
        }
        let cluster = self.clone();
        self.spawn_operator(async move {
            let leaves = AdminRequest::Remove {
                node: NodeId(id.into()),
                lost: false,
            };
            cluster.carry_out(id, leaves).await;
            cluster.kill(id, Down::Crash);
            cluster.renew(cluster.machine(id));
            // If its removal was cancelled at the end, its place is not free.
            cluster.rejoin(id, true).await;
        });
    }

    /// Whether this node may stop voting for a while. It must be intact, and a majority of the others. If so, it counts as rejoining.
    fn may_leave(&self, id: u32) -> bool {
        let is_damaged = self.state().damaged.contains(&id);
        !is_damaged && self.may_damage(id) && self.state().rejoining.insert(id)
    }

    /// A node is drained, and activated again.
    pub(crate) fn drain_and_activate(&self, machine: &Machine) {
        let id = machine.id;
        if self.role_of(id) != NodeRole::Storage || !self.may_leave(id) {
            return;
        }
        self.state().draining.insert(id);
        let cluster = self.clone();
        self.spawn_operator(async move {
            let node = NodeId(id.into());
            cluster.carry_out(id, AdminRequest::Drain { node }).await;
            cluster.carry_out(id, AdminRequest::Activate { node }).await;
            cluster.note_rejoined(id);
        });
    }

    /// All nodes or some restart, one after the other, unless another operation is in progress. If one does not return, that is cancelled.
    pub(crate) fn restart_in_turn(&self) {
        // An empty list stands for all.
        let count = [0, 0, 0, 1, 2][self.rng().random_range(0..5)];
        let named = self.shuffled(self.deployed()).into_iter().take(count);
        let nodes = named.map(|id| NodeId(id.into())).collect();
        self.supervise_operation(AdminRequest::Restart { nodes, version: None }, LOOKS_AT_RESTART);
    }

    /// A node becomes the leader of a random group, unless another operation is in progress. If it does not, that is cancelled.
    pub(crate) fn transfer_leadership(&self, machine: &Machine) {
        let group = GroupId(self.rng().random_range(0..self.0.shape.groups));
        let node = NodeId(machine.id.into());
        self.supervise_operation(AdminRequest::Transfer { group, node }, LOOKS_AT_TRANSFER);
    }

    /// Submits an operation once, and cancels it if it is still open after so many looks.
    fn supervise_operation(&self, order: AdminRequest, looks_max: u32) {
        let cluster = self.clone();
        self.state().restarts += 1;
        self.spawn_operator(async move {
            let members = cluster.deployed().into_iter().filter(|id| !cluster.is_rejoining(*id));
            let incarnations: Vec<(u32, u64)> = members.map(|id| (id, cluster.incarnation(id))).collect();
            let number = cluster.place_order(0, &order).await;
            let (mut looks, mut looks_without) = (0, 0);
            while looks_without < LOOKS_WITHOUT_OPERATION || !cluster.has_no_operation().await {
                cluster.0.control.sleep(PAUSE).await;
                looks += 1;
                let is_open = cluster.known_operation().is_some_and(|open| open.order == order);
                let is_unknown = cluster.most_others(0).is_none();
                looks_without = if is_open || is_unknown { 0 } else { looks_without + 1 };
                let waits_in_vain = cluster.0.machines.iter().any(|machine| machine.state().removed);
                if is_open && (looks >= looks_max || waits_in_vain) {
                    cluster.cancel_operation();
                }
            }
            if let (Some(number), AdminRequest::Restart { nodes, .. }) = (number, &order) {
                cluster.check_restart(number, nodes, &incarnations).await;
            }
            cluster.state().restarts -= 1;
        });
    }

    /// Checks that a rolling restart that is reported as done has left none of its nodes in the incarnation from before the order.
    async fn check_restart(&self, number: u64, named: &[NodeId], incarnations: &[(u32, u64)]) {
        let operation = self
            .roster()
            .await
            .and_then(|mut roster| roster.operations.remove(&number));
        let is_done = operation.is_some_and(|operation| operation.state == OperationState::Done);
        for &(id, incarnation) in incarnations {
            // Another operator may have removed it while the order was on its way.
            let is_due = (named.is_empty() || named.contains(&NodeId(id.into()))) && !self.is_rejoining(id);
            if is_done && is_due && self.incarnation(id) == incarnation {
                let because = format!("the rolling restart {number} is done, but n{id} has not restarted");
                self.record_violation(Violation::new(OPERATION_CONTROL, because));
            }
        }
    }

    pub(crate) fn cancel_operation(&self) {
        for (host, node) in self.others(0) {
            let cancelling = async move { drop(node.cancel_operation().await) };
            drop(self.0.control.spawn_on(host, "cancel", cancelling));
        }
    }

    /// A node restarts at another port. The others hear of it from the node itself.
    pub(crate) fn change_address(&self, machine: &Machine) {
        self.kill(machine.id, Down::Crash);
        machine.state().moves += 1;
        // It would not find the node.
        self.state().lifecycle.former_member = None;
        self.boot(machine.id);
    }

    /// Whether a node is yet to become a member again.
    pub(crate) fn is_rejoining(&self, id: u32) -> bool {
        self.state().rejoining.contains(&id)
    }

    pub(super) fn spawn_operator(&self, work: impl Future<Output = ()> + Send + 'static) {
        drop(self.0.control.spawn_on(HostId::WORLD, "operator", work));
    }

    /// The nodes that run, except this one.
    pub(super) fn others(&self, id: u32) -> Vec<(HostId, Node)> {
        let others = self.0.machines.iter().filter(|machine| machine.id != id);
        others
            .filter_map(|machine| Some((machine.host, machine.node()?)))
            .collect()
    }

    /// The same, if they are enough to know what the cluster has agreed on.
    fn most_others(&self, id: u32) -> Option<Vec<(HostId, Node)>> {
        let others = self.others(id);
        (others.len() * 2 >= self.deployed().len()).then_some(others)
    }

    /// Starts a node without data, and waits until it is a member with copies of everything. From then on it counts as intact. Unless it is
    /// added by itself, it is ordered to take the place of the lost one.
    async fn rejoin(&self, id: u32, mut is_ordered: bool) {
        let replace = AdminRequest::Replace {
            node: NodeId(id.into()),
        };
        self.boot(id);
        let mut cancel_at = ATTEMPTS_BEFORE_CANCEL;
        for attempt in 1_u32.. {
            if std::mem::take(&mut self.machine(id).state().is_rejected) {
                // Its operation was cancelled: the cluster never takes this disk again.
                self.kill(id, Down::Crash);
                self.renew(self.machine(id));
                self.boot(id);
                is_ordered = true;
            }
            if is_ordered && !self.has_joined(id) && self.place_order(id, &replace).await.is_none() {
                // A restart waits for every node, and an operation on this one perhaps for a disk that it had before.
                let is_stuck =
                    |open: OpenOperation| matches!(open.order, AdminRequest::Restart { .. }) || open.order == replace;
                if attempt >= cancel_at && self.known_operation().is_some_and(is_stuck) {
                    self.cancel_operation();
                    // Longer each time: the next one may be this very order, whose node is slow to start.
                    cancel_at = 2 * attempt + ATTEMPTS_BEFORE_CANCEL;
                }
            }
            self.0.control.sleep(PAUSE).await;
            if !self.is_rejoining(id) {
                // Its damage was not found, or it cannot be filled again.
                return;
            }
            if self.has_joined(id) && self.is_in_service(id).await && self.is_settled(id).await {
                return self.note_rejoined(id);
            }
        }
    }

    /// Has an order carried out, again if it was cancelled.
    async fn carry_out(&self, id: u32, order: AdminRequest) {
        loop {
            while !self.has_effect(id, &order).await {
                self.place_order(id, &order).await;
                self.0.control.sleep(PAUSE).await;
            }
            // One that was cancelled may have changed the groups already, and is taken back only now.
            self.0.control.sleep(TAKEN_BACK_WITHIN).await;
            if self.has_effect(id, &order).await {
                return;
            }
        }
    }

    /// Whether the node is in service after an activation, or out of it after another order.
    async fn has_effect(&self, id: u32, order: &AdminRequest) -> bool {
        match order {
            AdminRequest::Activate { .. } => self.is_in_service(id).await,
            _ => self.has_left(id) && (!self.may_lack_votes() || self.is_inactive_in_roster(id).await),
        }
    }

    /// Whether a node in service may vote in no group. Of an even number of nodes, one is a learner.
    fn may_lack_votes(&self) -> bool {
        self.is_spread() || self.deployed().len().is_multiple_of(2) || self.state().lifecycle.has_begun
    }

    async fn is_in_service(&self, id: u32) -> bool {
        match self.may_lack_votes() {
            true => self.is_active_in_roster(id).await,
            false => self.votes(id),
        }
    }

    /// Whether a node with an empty disk has become a member. Such a member has an epoch in its id.
    pub(super) fn has_joined(&self, id: u32) -> bool {
        let node = self.machine(id).node();
        node.is_some_and(|node| node.member_id() != MemberId(u64::from(id)))
    }

    /// Whether no other node counts this one as a member, or as one that leaves.
    fn has_left(&self, id: u32) -> bool {
        let counts = |(_, other): &(HostId, Node)| {
            let mut voters = other.groups().ids().flat_map(|group| known_voters(other, group));
            other.open_operation().is_some() || voters.any(|voter| voter.node() == NodeId(id.into()))
        };
        self.most_others(id).is_some_and(|others| !others.iter().any(counts))
    }

    /// Whether all others count this node as a voter of every group, and no operation is open that may change that.
    fn votes(&self, id: u32) -> bool {
        let Some(node) = self.machine(id).node() else {
            return false;
        };
        let member = node.member_id();
        let counts = |(_, other): &(HostId, Node)| {
            let groups = other.groups().status();
            groups.iter().all(|group| group.voters.contains(&member))
        };
        self.open_operation().is_none() && self.most_others(id).is_some_and(|others| others.iter().all(counts))
    }

    /// Whether a majority confirms that this node is a member for good. Nodes that have just started know of no operation that is open.
    async fn is_settled(&self, id: u32) -> bool {
        let machine = self.machine(id);
        let Some(node) = machine.node() else { return false };
        let asking = async move { node.is_settled(node.member_id()).await };
        matches!(
            self.0.control.spawn_on(machine.host, "settled", asking).await,
            Ok(Ok(true))
        )
    }

    /// Whether a majority confirms that no operation is open. After a loss of power, nodes know of none until they have a leader.
    pub(super) async fn has_no_operation(&self) -> bool {
        for machine in &self.0.machines {
            if self.is_settled(machine.id).await {
                return true;
            }
        }
        false
    }

    fn note_rejoined(&self, id: u32) {
        let mut state = self.state();
        state.rejoining.remove(&id);
        state.draining.remove(&id);
        state.damaged.remove(&id);
        state.replaced_disks.remove(&id);
        state.lost_disks.remove(&id);
    }

    /// The operation that a running node knows to be unfinished, a node that is yet to become a member again, or a move of a replica.
    #[must_use]
    pub fn unfinished_operation(&self) -> Option<String> {
        self.unfinished_order().or_else(|| self.unfinished_move())
    }

    /// The same without the moves that the cluster has begun by itself.
    pub(super) fn unfinished_order(&self) -> Option<String> {
        let ordered = self.unfinished_procedure().or_else(|| self.busy_operator());
        ordered.or_else(|| self.open_operation())
    }

    /// What an operator outside of procedures still attends to.
    pub(super) fn busy_operator(&self) -> Option<String> {
        let state = self.state();
        if let Some(id) = state.rejoining.first() {
            return Some(format!("n{id} has not rejoined the cluster"));
        }
        (state.restarts > 0)
            .then(|| "a rolling restart, a leadership transfer, a move or a pause is in progress".into())
    }

    /// A description of the operation that a running node knows to be unfinished.
    pub(super) fn open_operation(&self) -> Option<String> {
        self.known_operation().map(|open| open.to_string())
    }

    fn known_operation(&self) -> Option<OpenOperation> {
        let mut machines = self.0.machines.iter();
        machines.find_map(|machine| machine.node()?.open_operation())
    }
}
