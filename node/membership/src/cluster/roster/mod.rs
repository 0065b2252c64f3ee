//! The roster: which nodes a cluster wants, and the operations by which its operators change that. Pure.
//!
//! It is one document, which every node has (see `operations::store`). A change makes the next version from the last one, and is refused
//! if another change came first. The leader of each group then gives it the members that the roster names.
//!
//! A member is a data directory, not a node: it gets an id that is never used again, a [`MemberId`]. Members of the
//! bootstrap have epoch 0. So a node that has lost its disk comes back as a new member, and the votes of the old one never count for it.
//!
//! | file | holds |
//! |---|---|
//! | `operation` | orders, operations, and why an order is refused |
//! | `placement` | which nodes have the replicas of each group, and how orders change that |
//! | `quorum` | quorum arithmetic |
//! | `restart` | the turns in which nodes are restarted |

mod operation;
mod placement;
pub mod quorum;
mod restart;
pub mod testing;

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::{VOTER_COUNTS, VOTERS_DEFAULT};
use serde::{Deserialize, Serialize};

pub use operation::{AdminRequest, AdminRequestError, Operation, OperationState, Turn, list};
pub(crate) use placement::Placement;
pub use placement::{GroupPlacement, Move, MoveReason};

use crate::identity::{BootstrapRecord, Member, Profile, UniqueId};

/// How many operations are remembered.
const OPERATIONS_MAX: usize = 100;

/// The nodes and operations of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The cluster's id.
    pub cluster: UniqueId,
    /// Counts changes.
    pub version: u64,
    /// How many nodes vote in each group, if there are as many.
    pub voters: usize,
    /// The nodes, by number.
    pub nodes: BTreeMap<NodeId, RosterNode>,
    /// Data directories that must not come back, and the number of their node.
    pub former: BTreeMap<UniqueId, NodeId>,
    /// Groups that a certain node is to lead, as long as it can, by its number.
    #[serde(default)]
    pub leaders: BTreeMap<GroupId, NodeId>,
    /// By number, the oldest first.
    pub operations: BTreeMap<u64, Operation>,
    /// Where the replicas are. `None`: every node has every group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
}

/// A node of the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterNode {
    /// Its id as a member of the groups.
    pub member: MemberId,
    /// The id of its data directory.
    pub data: UniqueId,
    /// Where it can be reached.
    pub address: String,
    /// What it is to do.
    pub role: Role,
    /// Its zone, and which replicas it holds.
    #[serde(default, skip_serializing_if = "Profile::is_default")]
    pub profile: Profile,
}

impl RosterNode {
    /// Whether it may be given voting replicas.
    pub fn takes_replicas(&self) -> bool {
        self.role == Role::Active && self.profile.role.is_storage()
    }
}

/// What a node is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Vote and lead.
    Active,
    /// Neither vote nor lead. It keeps its replicas only while every node has every group.
    Drained,
    /// Hand everything over, and leave.
    Leaving,
}

/// A data directory that may become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoiningNode {
    /// Its id.
    pub data: UniqueId,
    /// Where its node can be reached.
    pub address: String,
    /// The damaged directory of the same node whose place it asks for.
    pub replaces: Option<UniqueId>,
    /// The zone and the role of its node.
    pub profile: Profile,
}

impl Roster {
    /// The roster of a cluster that never had one.
    pub(crate) fn of_bootstrap(record: &BootstrapRecord) -> Self {
        let node = |(member, known): (&MemberId, &Member)| {
            let node = RosterNode {
                member: *member,
                data: known.data,
                address: known.address.clone(),
                role: Role::Active,
                profile: Profile::default(),
            };
            (member.node(), node)
        };
        Self {
            cluster: record.cluster,
            // Above 0 after a forced recovery: no later member may get the id of the survivor.
            version: record.members.keys().copied().map(MemberId::epoch).max().unwrap_or(0),
            voters: record.members.len().max(VOTERS_DEFAULT),
            nodes: record.members.iter().map(node).collect(),
            former: BTreeMap::new(),
            leaders: BTreeMap::new(),
            operations: BTreeMap::new(),
            placement: None,
        }
    }

    /// The members that nodes accept connections from.
    pub(crate) fn record(&self) -> BootstrapRecord {
        let member = |node: &RosterNode| {
            let (address, data) = (node.address.clone(), node.data);
            (node.member, Member { address, data })
        };
        BootstrapRecord {
            cluster: self.cluster,
            members: self.nodes.values().map(member).collect(),
        }
    }

    /// What a stored roster means to the member with this directory. `first` has the members that it knows without one.
    /// `None`: the roster is from before that member was added, which has yet to catch up.
    pub fn for_member(self, member: MemberId, data: UniqueId, first: Self) -> Option<Self> {
        if self.knows(data) {
            return Some(self);
        }
        if self.version < member.epoch() {
            return None;
        }
        // The cluster was lost and restored: its former nodes stay away, and no id is used again.
        let lost = self.nodes.iter().map(|(number, node)| (node.data, *number));
        Some(Self {
            version: self.version,
            former: lost.chain(self.former.clone()).collect(),
            ..first
        })
    }

    /// Whether it has anything to say about this data directory.
    fn knows(&self, data: UniqueId) -> bool {
        self.former.contains_key(&data) || self.nodes.values().any(|node| node.data == data)
    }

    /// The open operation.
    pub fn open(&self) -> Option<(u64, &Operation)> {
        let found = self.operations.iter().find(|(_, operation)| operation.state.is_open());
        found.map(|(number, operation)| (*number, operation))
    }

    /// Without a placement: members that may vote, and all members that a group should have. A node that leaves keeps its copy of the roster's group until it
    /// has handed everything over, or it would not know that it has to.
    pub fn wanted(&self, has_roster: bool) -> (BTreeSet<MemberId>, BTreeMap<MemberId, String>) {
        let stays = self
            .nodes
            .values()
            .filter(|node| has_roster || node.role != Role::Leaving);
        let active = self.nodes.values().filter(|node| node.role == Role::Active);
        (
            active.map(|node| node.member).collect(),
            stays.map(|node| (node.member, node.address.clone())).collect(),
        )
    }

    fn node(&self, number: NodeId) -> Result<&RosterNode, AdminRequestError> {
        self.nodes.get(&number).ok_or_else(|| AdminRequestError::NoSuchNode {
            node: number,
            nodes: self.nodes.keys().copied().collect(),
        })
    }

    fn storage_node(&self, number: NodeId) -> Result<&RosterNode, AdminRequestError> {
        let node = self.node(number)?;
        let role = node.profile.role;
        let not_storage = AdminRequestError::NotStorage { node: number, role };
        role.is_storage().then_some(node).ok_or(not_storage)
    }

    /// Takes an order, and returns its operation. `joining_node` is the directory that the node has now, if it is another one than before.
    ///
    /// # Errors
    /// When the order makes no sense, or another operation is open.
    pub fn order(
        &mut self,
        order: AdminRequest,
        joining_node: Option<JoiningNode>,
        now_ms: u64,
    ) -> Result<u64, AdminRequestError> {
        if let Some((number, open)) = self.open() {
            let order = open.order.clone();
            return Err(AdminRequestError::Busy { number, order });
        }
        let number = order.node().unwrap_or_default();
        let before = self.nodes.get(&number).cloned();
        let mut voters_before = None;
        // It may have asked before it became a member, and have left since.
        let joining_node = joining_node.filter(|joining_node| !self.knows(joining_node.data));
        match (&order, joining_node) {
            (AdminRequest::Add { .. }, Some(joining_node)) if before.is_none() => self.seat(number, joining_node),
            (AdminRequest::Add { .. }, _) => return Err(AdminRequestError::NoJoinRequest(number)),
            (AdminRequest::Replace { .. }, joining_node) => {
                let old = self.node(number)?.data;
                let joining_node = joining_node.ok_or(AdminRequestError::NoNewDirectory(number))?;
                self.former.insert(old, number);
                self.seat(number, joining_node);
            }
            (AdminRequest::Remove { lost, .. }, _) => {
                self.node(number)?;
                if self.nodes.len() == 1 {
                    return Err(AdminRequestError::OnlyNode(number));
                }
                self.set_role(number, Role::Leaving);
                if *lost {
                    self.forget(number);
                }
            }
            (AdminRequest::Drain { .. } | AdminRequest::Activate { .. }, _) => {
                let (role, unchanged) = match order {
                    AdminRequest::Drain { .. } => (Role::Drained, AdminRequestError::AlreadyDrained(number)),
                    _ => (Role::Active, AdminRequestError::AlreadyActive(number)),
                };
                let is_active = |node: &&RosterNode| node.takes_replicas();
                if self.storage_node(number)?.role == role {
                    return Err(unchanged);
                }
                if role == Role::Drained && self.nodes.values().filter(is_active).count() == 1 {
                    return Err(AdminRequestError::OnlyActiveNode(number));
                }
                self.set_role(number, role);
            }
            (AdminRequest::Transfer { group, .. }, _) => {
                self.storage_node(number)?;
                self.check_replica(*group, number)?;
                self.leaders.insert(*group, number);
            }
            (AdminRequest::Restart { nodes, .. }, _) => {
                for node in nodes {
                    self.node(*node)?;
                }
            }
            (AdminRequest::Move { group, from, to }, _) => self.order_move(*group, *from, *to)?,
            (AdminRequest::Set { voters }, _) => {
                if !VOTER_COUNTS.contains(voters) {
                    return Err(AdminRequestError::InvalidVoters(*voters));
                }
                voters_before = Some(std::mem::replace(&mut self.voters, *voters));
            }
        }
        if order.changes_members() {
            // A rebalance would undo a move.
            self.set_balancing(!matches!(order, AdminRequest::Move { .. }));
        }
        let operation = self.operations.last_key_value().map_or(1, |(last, _)| last + 1);
        let opened = Operation {
            voters_before,
            ..Operation::new(order, before, now_ms)
        };
        self.operations.insert(operation, opened);
        while self.operations.len() > OPERATIONS_MAX {
            self.operations.pop_first();
        }
        Ok(operation)
    }

    /// Changes the state of an open operation.
    ///
    /// # Errors
    /// When there is none of that number, or it has ended.
    pub fn set_state(&mut self, number: u64, state: OperationState, now_ms: u64) -> Result<(), AdminRequestError> {
        let operation = self
            .operations
            .get_mut(&number)
            .ok_or(AdminRequestError::NoSuchOperation(number))?;
        if !operation.state.is_open() {
            let state = operation.state;
            return Err(AdminRequestError::Ended { number, state });
        }
        (operation.state, operation.changed_ms) = (state, now_ms);
        let Operation {
            order,
            before,
            voters_before,
            ..
        } = operation.clone();
        if state == OperationState::Cancelled {
            self.cancel_moves(&order, voters_before);
        }
        let Some(node) = order.node().filter(|_| order.changes_members()) else {
            return Ok(());
        };
        match state {
            OperationState::Running | OperationState::Paused => {}
            OperationState::Done => {
                if self.nodes.get(&node).is_some_and(|node| node.role == Role::Leaving) {
                    self.forget(node);
                }
            }
            // Groups may depend on its replicas by now: it leaves once they have moved away.
            OperationState::Cancelled if before.is_none() && self.is_named_by_placement(node) => {
                self.set_role(node, Role::Leaving);
            }
            OperationState::Cancelled => {
                // The other directory has copies by now, and may have voted: it must not come back under its id.
                if before.as_ref().map(|before| before.data) != self.nodes.get(&node).map(|node| node.data) {
                    self.forget(node);
                }
                if let Some(before) = before {
                    self.former.remove(&before.data);
                    self.nodes.insert(node, before);
                }
            }
        }
        Ok(())
    }

    /// Gives a node a new member id with this directory.
    fn seat(&mut self, number: NodeId, joining_node: JoiningNode) {
        // Each version has at most one new member, so this epoch is new.
        let epoch = self.version + 1;
        let JoiningNode {
            data, address, profile, ..
        } = joining_node;
        let node = RosterNode {
            member: MemberId::new(number, epoch),
            data,
            address,
            role: Role::Active,
            profile,
        };
        self.nodes.insert(number, node);
    }

    fn set_role(&mut self, number: NodeId, role: Role) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.role = role;
        }
    }

    /// Removes a node; its data directory must not come back.
    pub fn forget(&mut self, number: NodeId) {
        if let Some(node) = self.nodes.remove(&number) {
            self.former.insert(node.data, number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{drain, joining_node, remove, roster};
    use super::*;

    #[test]
    fn the_document_keeps_its_first_format() {
        let mut roster = roster(1);
        roster
            .order(AdminRequest::Add { node: NodeId(2) }, joining_node(5), 9)
            .unwrap();
        let golden = r#"{"cluster":"00000000000000000000000000000007","version":0,"voters":3,"nodes":{"1":{"member":1,"data":"0000000000000000000000000000000b","address":"n1:1","role":"active"},"2":{"member":4294967298,"data":"00000000000000000000000000000005","address":"a5:1","role":"active"}},"former":{},"leaders":{},"operations":{"1":{"do":"add","node":2,"state":"running","began_ms":9,"changed_ms":9}}}"#;
        assert_eq!(serde_json::to_string(&roster).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Roster>(golden).unwrap(), roster);
    }

    #[test]
    fn a_lost_directory_is_replaced_under_a_new_id_and_never_comes_back() {
        let mut roster = roster(3);
        let replace = || AdminRequest::Replace { node: NodeId(3) };
        let error = roster.order(replace(), None, 1).unwrap_err().to_string();
        assert!(error.contains("start it with an empty one"), "{error}");
        let operation = roster.order(replace(), joining_node(99), 1).unwrap();
        assert_eq!(roster.nodes[&NodeId(3)].member, MemberId::new(NodeId(3), 1));
        assert_eq!(roster.former, [(UniqueId(33), NodeId(3))].into());
        let (voters, all) = roster.wanted(false);
        assert_eq!(voters, [MemberId(1), MemberId(2), MemberId::new(NodeId(3), 1)].into());
        assert_eq!(all.len(), 3);
        // A second loss: the id is another one.
        roster.set_state(operation, OperationState::Done, 2).unwrap();
        roster.version += 1;
        roster.order(replace(), joining_node(100), 3).unwrap();
        assert_eq!(roster.nodes[&NodeId(3)].member, MemberId::new(NodeId(3), 2));
    }

    #[test]
    fn only_a_restored_cluster_takes_the_nodes_of_a_roster_that_lacks_it_for_lost() {
        let stored = Roster {
            version: 4,
            ..roster(3)
        };
        let former = |member| {
            let seen = stored.clone().for_member(member, UniqueId(99), roster(1));
            seen.map(|seen| seen.former.len())
        };
        assert_eq!(
            former(MemberId(1)),
            Some(3),
            "a member of the restored cluster's bootstrap"
        );
        assert_eq!(
            former(MemberId::new(NodeId(3), 5)),
            None,
            "the member that the next version adds"
        );
        assert_eq!(
            stored.clone().for_member(MemberId(3), UniqueId(33), roster(1)),
            Some(stored)
        );
    }

    #[test]
    fn a_cancelled_operation_returns_to_the_node_before() {
        let before = roster(3);
        for (order, new) in [
            (AdminRequest::Replace { node: NodeId(3) }, joining_node(99)),
            (remove(3, false), None),
            (remove(3, true), None),
            (drain(3), None),
            (AdminRequest::Add { node: NodeId(4) }, joining_node(99)),
        ] {
            let mut roster = before.clone();
            let has_new = new.is_some();
            let operation = roster.order(order.clone(), new, 1).unwrap();
            assert_ne!(roster.nodes, before.nodes, "{order}");
            roster.set_state(operation, OperationState::Paused, 2).unwrap();
            roster.set_state(operation, OperationState::Cancelled, 3).unwrap();
            assert_eq!(roster.nodes, before.nodes, "{order}");
            assert_eq!(roster.former.contains_key(&UniqueId(99)), has_new, "{order}");
            assert!(!roster.former.contains_key(&UniqueId(33)), "{order}");
            let ended = roster.set_state(operation, OperationState::Running, 4).unwrap_err();
            assert!(ended.to_string().contains("is already cancelled"), "{ended}");
        }
    }

    #[test]
    fn a_node_that_leaves_is_a_member_until_the_groups_have_let_it_go() {
        let mut roster = roster(3);
        let operation = roster.order(remove(1, false), None, 1).unwrap();
        assert!(roster.record().members.contains_key(&MemberId(1)));
        assert_eq!(
            roster.wanted(false).1.keys().copied().collect::<Vec<_>>(),
            [2, 3].map(MemberId)
        );
        assert_eq!(roster.wanted(true).1.len(), 3);
        roster.set_state(operation, OperationState::Done, 2).unwrap();
        assert!(!roster.record().members.contains_key(&MemberId(1)));
        // It cannot come back with the same directory.
        let error = roster
            .order(AdminRequest::Add { node: NodeId(1) }, joining_node(11), 3)
            .unwrap_err();
        assert!(error.to_string().contains("has not requested"), "{error}");
    }

    #[test]
    fn orders_that_make_no_sense_are_refused_with_the_reason() {
        let mut three = roster(3);
        let mut one = roster(1);
        let table = [
            (one.order(remove(1, false), None, 1), "the only node"),
            (one.order(drain(1), None, 1), "the only active node"),
            (one.order(drain(1), None, 1), "the only active node"),
            (three.order(remove(7, true), None, 1), "has nodes 1, 2, 3"),
            (
                three.order(AdminRequest::Activate { node: NodeId(2) }, None, 1),
                "already active",
            ),
            (
                three.order(AdminRequest::Add { node: NodeId(2) }, joining_node(5), 1),
                "already",
            ),
            (
                three.order(AdminRequest::Add { node: NodeId(4) }, None, 1),
                "has not requested",
            ),
        ];
        for (result, expected) in table {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}: {expected}");
        }
        three.order(drain(2), None, 1).unwrap();
        let error = three.order(drain(3), None, 1).unwrap_err().to_string();
        assert!(error.contains("operation 1 (drain 2) is not finished"), "{error}");
        assert!(three.set_state(9, OperationState::Paused, 1).is_err());
    }
}
