//! The planner on a model of a cluster, whose groups follow the roster at random moments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rng::{RngSource, RngStream};
use node_membership::cluster::roster::{
    AdminRequest, JoiningNode, MoveReason, OperationState, Role, Roster,
    testing::{drain, joining_node, remove, roster},
};
use node_membership::identity::Profile;
use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::NodeRole;
use rand::RngExt;
use storage::disk::Space;

use super::{Facts, GroupFacts, assess, facts::TARGET_TIMEOUT, is_at_rest, outlook::follow, plan, shortfalls};

const REPAIR_AFTER: Duration = Duration::from_secs(600);
const GROUP_BYTES: u64 = 1000;

struct Model {
    roster: Roster,
    facts: Facts,
    /// Node `n` is in zone `n % zones`. 0: no node has a zone.
    zones: u64,
    rng: RngStream,
    /// How many replicas have been copied.
    copies: usize,
}

impl Model {
    /// A cluster that has grown from three nodes.
    fn new(nodes: u64, groups: usize, zones: u64, seed: u64) -> Self {
        let members: BTreeSet<MemberId> = (1..=3).map(MemberId).collect();
        let group = GroupFacts {
            voters: vec![members.clone()],
            members: members.clone(),
            has_leader: true,
            bytes: GROUP_BYTES,
        };
        let mut model = Self {
            roster: roster(3),
            facts: Facts {
                repair_after: Some(REPAIR_AFTER),
                groups: vec![group; groups],
                ..Facts::default()
            },
            zones,
            rng: RngSource::from_seed(seed).stream("planner"),
            copies: 0,
        };
        for node in 1..=3 {
            model.roster.nodes.get_mut(&NodeId(node)).unwrap().profile = model.profile(node, NodeRole::Storage);
        }
        model.roster.place(&vec![members; groups]);
        for node in 4..=nodes {
            let operation = model.add(node, NodeRole::Storage);
            model.end(operation, OperationState::Done);
        }
        model.settle();
        model
    }

    fn profile(&self, node: u64, role: NodeRole) -> Profile {
        let zone = node.checked_rem(self.zones).map(|zone| format!("z{zone}"));
        Profile { role, zone }
    }

    fn add(&mut self, node: u64, role: NodeRole) -> u64 {
        let data = u128::from(1000 * (self.roster.version + 1) + node);
        let profile = self.profile(node, role);
        let joining_node = joining_node(data).map(|it| JoiningNode { profile, ..it });
        let order = AdminRequest::Add { node: NodeId(node) };
        let operation = self.roster.order(order, joining_node, 0).unwrap();
        self.roster.version += 1;
        operation
    }

    /// The number of the operation and the warnings, or why the order is rejected.
    fn order(&mut self, order: &AdminRequest) -> Result<(u64, Vec<String>), String> {
        let mut roster = self.roster.clone();
        let operation = roster.order(order.clone(), None, 0).map_err(|it| it.to_string())?;
        let warnings = assess(order, &roster, &self.facts).map_err(|it| it.to_string())?;
        self.roster = roster;
        Ok((operation, warnings))
    }

    fn end(&mut self, operation: u64, state: OperationState) {
        self.roster.set_state(operation, state, 0).unwrap();
    }

    fn carry_out(&mut self, order: &AdminRequest) {
        let (operation, _) = self.order(order).unwrap();
        self.settle();
        self.end(operation, OperationState::Done);
    }

    /// One round of the planner, after which about half of the groups follow the roster.
    fn step(&mut self) {
        let before = self.roster.clone();
        plan(&mut self.roster, &self.facts);
        for (group, moving) in self.roster.moves().filter(|it| !before.moves().any(|old| old == *it)) {
            let rivals = self.roster.moves().filter(|(other, it)| {
                it.to == moving.to && it.reason != MoveReason::Undo && self.facts.has_quorum(&self.roster, *other)
            });
            let is_copy = moving.to.is_some() && moving.reason != MoveReason::Undo;
            assert!(!is_copy || rivals.count() == 1, "group {group}: {moving:?}");
        }
        let mut followed = self.facts.clone();
        follow(&self.roster, &mut followed);
        for (group, next) in self.facts.groups.iter_mut().zip(followed.groups) {
            if self.rng.random_bool(0.5) {
                let is_new = |member: &&MemberId| !group.members.contains(member);
                self.copies += next.members.iter().filter(is_new).count();
                assert!(!next.voters[0].is_disjoint(&group.voters[0]), "no voter could lead");
                *group = next;
            }
        }
    }

    fn steps(&mut self, count: usize) {
        (0..count).for_each(|_| self.step());
    }

    fn settle(&mut self) {
        for _ in 0..2000 {
            self.step();
            if self.roster.moves().next().is_none() && is_at_rest(&self.roster, &self.facts) {
                return self.step();
            }
        }
        panic!("moves never end: {:?}", self.roster.placement);
    }

    fn lose(&mut self, node: u64, away: Duration) {
        self.facts.away.insert(NodeId(node), away);
    }

    fn set_free(&mut self, node: u64, free: u64) {
        let total = 100 * GROUP_BYTES;
        self.facts.space.insert(NodeId(node), Space { free, total });
    }

    fn voters(&self, group: usize) -> Vec<u64> {
        let voters = self.facts.groups[group].voters[0].iter();
        voters.map(|member| member.node().0).collect()
    }

    fn groups_on(&self, node: u64) -> Vec<usize> {
        let groups = 0..self.facts.groups.len();
        groups.filter(|group| self.voters(*group).contains(&node)).collect()
    }

    /// A move of group 0 that is valid without zones.
    fn some_move(&self) -> (AdminRequest, u64) {
        let voters = self.voters(0);
        let to = (1..).find(|node| !voters.contains(node)).unwrap();
        (move_of(0, voters[0], to), to)
    }

    /// Checks the number of voters, zones, and the balance of replicas and leaders.
    fn assert_even(&self) {
        let nodes = self.roster.nodes.iter().filter(|(_, node)| node.takes_replicas());
        let nodes: Vec<u64> = nodes.map(|(number, _)| number.0).collect();
        let zone_of = |node: &u64| node.checked_rem(self.zones).unwrap_or(*node);
        let zones: BTreeSet<u64> = nodes.iter().map(zone_of).collect();
        let mut leads: BTreeMap<u64, usize> = BTreeMap::new();
        for group in 0..self.facts.groups.len() {
            let voters = self.voters(group);
            assert_eq!(voters.len(), self.roster.voters, "group {group}");
            assert!(voters.iter().all(|voter| nodes.contains(voter)), "{voters:?}");
            let spread: BTreeSet<u64> = voters.iter().map(zone_of).collect();
            assert_eq!(spread.len(), zones.len().min(voters.len()), "{voters:?}");
            let leader = self.roster.preferred_leader(GroupId(group as u32)).unwrap().node().0;
            assert!(voters.contains(&leader));
            *leads.entry(leader).or_default() += 1;
        }
        for (a, b) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b))) {
            if self.zones == 0 || zone_of(a) == zone_of(b) {
                assert!(self.groups_on(*a).len() <= self.groups_on(*b).len() + 1, "{a} and {b}");
            }
        }
        let fair = self.facts.groups.len().div_ceil(nodes.len());
        assert!(leads.values().all(|count| *count <= fair), "{leads:?}");
        assert!(!self.roster.placement.as_ref().unwrap().is_balancing);
    }
}

fn move_of(group: u32, from: u64, to: u64) -> AdminRequest {
    AdminRequest::Move {
        group: GroupId(group),
        from: NodeId(from),
        to: NodeId(to),
    }
}

#[test]
fn a_cluster_stays_even_from_three_to_thirty_nodes_and_back() {
    for (seed, (groups, zones)) in (0..).zip([(16, 0), (16, 3), (12, 5), (7, 2)]) {
        let mut model = Model::new(3, groups, zones, seed);
        for node in 4..=30 {
            let operation = model.add(node, NodeRole::Storage);
            model.settle();
            model.end(operation, OperationState::Done);
            model.assert_even();
        }
        for node in (4..=30).rev() {
            model.carry_out(&remove(node, false));
            model.assert_even();
        }
        assert_eq!(model.roster.nodes.len(), 3);
    }
}

#[test]
fn growth_copies_little_more_than_the_new_nodes_hold() {
    for seed in 0..5 {
        let model = Model::new(12, 16, 3, seed);
        assert!((1..=12).all(|node| model.groups_on(node).len() == 4));
        assert!(model.copies <= 9 * 4 + 4, "{}", model.copies);
    }
}

#[test]
fn random_orders_and_failures_end_in_an_even_cluster() {
    for seed in 0..16 {
        let mut model = Model::new(7, 8, [0, 3][seed as usize % 2], seed);
        for _ in 0..25 {
            let [node, other] = [(); 2].map(|()| model.rng.random_range(1..=9));
            let order = match model.rng.random_range(0..9) {
                0 => drain(node),
                1 => AdminRequest::Activate { node: NodeId(node) },
                2 if model.roster.nodes.len() > 6 => remove(node, model.facts.away.contains_key(&NodeId(node))),
                3 => move_of(model.rng.random_range(0..8), node, other),
                4 => AdminRequest::Set {
                    voters: 3 + 2 * (node as usize % 2),
                },
                5 | 6 => {
                    model.facts.away.clear();
                    model.lose(node, [Duration::ZERO, TARGET_TIMEOUT, REPAIR_AFTER][other as usize % 3]);
                    model.steps(2);
                    continue;
                }
                _ if model.roster.nodes.contains_key(&NodeId(node)) => continue,
                _ => AdminRequest::Add { node: NodeId(node) },
            };
            let opened = match order {
                AdminRequest::Add { .. } => Ok(model.add(node, NodeRole::Storage)),
                _ => model.order(&order).map(|(operation, _)| operation),
            };
            let Ok(operation) = opened else { continue };
            let is_cancelled = model.rng.random_bool(0.4);
            model.steps(if is_cancelled { other as usize } else { 60 });
            if model.roster.open().is_some() {
                let is_done = !is_cancelled && is_at_rest(&model.roster, &model.facts);
                let is_empty = !model.roster.is_named_by_placement(NodeId(node));
                match is_done && (is_empty || !matches!(order, AdminRequest::Remove { .. })) {
                    true => model.end(operation, OperationState::Done),
                    false => model.end(operation, OperationState::Cancelled),
                }
            }
        }
        model.facts.away.clear();
        model.settle();
        for node in 10..=12 {
            let operation = model.add(node, NodeRole::Storage);
            model.end(operation, OperationState::Done);
        }
        model.carry_out(&AdminRequest::Set { voters: 3 });
        model.assert_even();
    }
}

#[test]
fn the_replicas_of_a_lost_node_are_rebuilt_and_it_gets_others_when_it_returns() {
    let mut model = Model::new(6, 8, 3, 1);
    model.lose(2, REPAIR_AFTER - Duration::from_secs(1));
    model.settle();
    assert_eq!(model.groups_on(2).len(), 4);
    model.lose(2, REPAIR_AFTER);
    model.settle();
    assert_eq!((model.groups_on(2).len(), model.groups_on(5).len()), (0, 8));
    model.facts.away.clear();
    model.settle();
    model.assert_even();
}

#[test]
fn a_lost_zone_is_rebuilt_in_the_others_until_it_returns() {
    let mut model = Model::new(6, 8, 3, 1);
    model.lose(2, REPAIR_AFTER);
    model.lose(5, REPAIR_AFTER);
    model.settle();
    assert!(model.groups_on(2).is_empty() && model.groups_on(5).is_empty());
    let found = shortfalls(&model.roster, &model.facts);
    assert!(
        found[0].starts_with("8 of 8 groups would lose their quorum"),
        "{found:?}"
    );
    model.facts.away.clear();
    model.settle();
    model.assert_even();
    assert_eq!(shortfalls(&model.roster, &model.facts), [""; 0]);
}

#[test]
fn nothing_is_repaired_without_a_quorum_a_free_node_or_the_setting() {
    type Change = fn(&mut Model);
    let table: [(Change, Option<&str>); 3] = [
        (|it| it.lose(it.voters(0)[1], REPAIR_AFTER), Some("cannot be rebuilt")),
        (
            |it| (1..=4).for_each(|node| it.set_free(node, 0)),
            Some("cannot be rebuilt"),
        ),
        (|it| it.facts.repair_after = None, None),
    ];
    for (change, expected) in table {
        let mut model = Model::new(4, 1, 0, 1);
        let before = model.roster.clone();
        model.lose(model.voters(0)[0], REPAIR_AFTER);
        change(&mut model);
        model.steps(10);
        assert_eq!(model.roster, before);
        let found = shortfalls(&model.roster, &model.facts);
        assert!(expected.is_none_or(|text| found[0].contains(text)), "{found:?}");
    }
}

#[test]
fn edge_nodes_get_no_replica_and_learners_no_vote() {
    let mut model = Model::new(3, 4, 0, 1);
    for (node, role) in [(4, NodeRole::Edge), (5, NodeRole::Learner)] {
        let operation = model.add(node, role);
        model.end(operation, OperationState::Done);
    }
    model.lose(3, REPAIR_AFTER);
    model.settle();
    for (number, group) in model.facts.groups.iter().enumerate() {
        let members: Vec<u64> = group.members.iter().map(|member| member.node().0).collect();
        assert_eq!((model.voters(number), members), (vec![1, 2, 3], vec![1, 2, 3, 5]));
    }
}

#[test]
fn an_ordered_move_is_not_undone_until_a_rebalance() {
    let mut model = Model::new(6, 8, 0, 1);
    let (order, to) = model.some_move();
    model.carry_out(&order);
    model.settle();
    assert_eq!(model.groups_on(to).len(), 5);
    model.carry_out(&AdminRequest::Set { voters: 3 });
    model.assert_even();
}

#[test]
fn a_move_whose_target_is_lost_is_undone_and_its_operation_cancelled() {
    let mut model = Model::new(6, 8, 0, 1);
    let (earlier, _) = model.order(&model.some_move().0).unwrap();
    model.settle();
    model.end(earlier, OperationState::Done);
    let ((order, to), before) = (model.some_move(), model.voters(0));
    let (operation, _) = model.order(&order).unwrap();
    model.lose(to, TARGET_TIMEOUT);
    model.steps(10);
    assert!(model.roster.open().is_some());
    model.lose(to, REPAIR_AFTER);
    model.step();
    assert_eq!(model.roster.operations[&operation].state, OperationState::Cancelled);
    assert_eq!(model.roster.operations[&earlier].state, OperationState::Done);
    assert_eq!(model.voters(0), before);
}

#[test]
fn a_paused_operation_begins_no_move() {
    let mut model = Model::new(6, 8, 0, 1);
    let (operation, _) = model.order(&drain(1)).unwrap();
    model.end(operation, OperationState::Paused);
    model.steps(10);
    assert_eq!(model.groups_on(1).len(), 4);
    model.end(operation, OperationState::Running);
    model.settle();
    assert!(model.groups_on(1).is_empty());
}

#[test]
fn a_node_whose_addition_is_cancelled_leaves_after_its_replicas() {
    let mut model = Model::new(3, 8, 0, 1);
    let operation = model.add(4, NodeRole::Storage);
    while model.groups_on(4).len() < 2 {
        model.step();
    }
    model.end(operation, OperationState::Cancelled);
    while model.roster.nodes.contains_key(&NodeId(4)) {
        model.step();
        assert!((0..8).all(|group| model.voters(group).len() == 3));
    }
    assert!(model.groups_on(4).is_empty());
}

#[test]
fn an_order_that_would_cost_a_quorum_or_fill_a_disk_is_rejected() {
    type Change = fn(&mut Model);
    let nothing: Change = |_| {};
    let cramped: Change = |it| it.set_free(4, 20 * GROUP_BYTES);
    let away: Change = |it| it.lose(4, Duration::ZERO);
    let degraded: Change = |it| [2, 3].into_iter().for_each(|node| it.lose(node, Duration::ZERO));
    let drained: Change = |it| {
        it.carry_out(&drain(4));
        it.lose(4, Duration::ZERO);
    };
    let all_drained: Change = |it| {
        it.roster
            .nodes
            .values_mut()
            .skip(1)
            .for_each(|node| node.role = Role::Drained)
    };
    let moving: Change = |it| {
        let (operation, _) = it.order(&move_of(0, 1, 4)).unwrap();
        it.end(operation, OperationState::Done);
    };
    let two_voters: Change = |it| _ = it.roster.placement.as_mut().unwrap().groups[0].voters.pop_last();
    // The only group is on nodes 1, 2 and 3. Nodes 1 and 4 share a zone.
    let table = [
        (cramped, move_of(0, 1, 4), "too little free disk space"),
        (cramped, drain(1), "too little free disk space"),
        (cramped, remove(1, false), "too little free disk space"),
        (cramped, AdminRequest::Set { voters: 5 }, "too little free disk space"),
        (away, move_of(0, 1, 4), "node 4 would have to become a voter"),
        (away, drain(1), "node 4 would have to become a voter"),
        (degraded, drain(1), "group 0 has no quorum"),
        (degraded, remove(2, true), "group 0 has no quorum"),
        (
            drained,
            AdminRequest::Activate { node: NodeId(4) },
            "node 4 would have to become a voter",
        ),
        (all_drained, remove(1, false), "no active node would remain"),
        (moving, move_of(0, 2, 1), "is already moving"),
        (two_voters, move_of(0, 1, 4), "fewer than three replicas"),
        (nothing, move_of(0, 2, 4), "zone `z1` already has a voter"),
        (nothing, move_of(0, 4, 1), "node 4 has no voting replica"),
        (nothing, move_of(0, 1, 2), "node 2 already has a replica"),
        (nothing, AdminRequest::Set { voters: 4 }, "use 3, 5, 7 or 9"),
    ];
    for (change, order, expected) in table {
        let mut model = Model::new(4, 1, 3, 1);
        change(&mut model);
        let error = model.order(&order).expect_err(expected);
        assert!(error.contains(expected), "{order}: {error}");
    }
}

#[test]
fn the_space_for_all_replicas_of_a_drained_node_is_added_up() {
    let mut model = Model::new(4, 8, 0, 1);
    // Each other node lacks two groups.
    model.set_free(2, 21 * GROUP_BYTES);
    assert!(
        model
            .order(&drain(1))
            .unwrap_err()
            .contains("node 2 would have to store")
    );
    model.set_free(2, 22 * GROUP_BYTES);
    model.carry_out(&drain(1));
}

#[test]
fn with_too_few_nodes_the_cluster_does_what_it_can_and_warns() {
    let mut model = Model::new(4, 4, 3, 1);
    let (operation, warnings) = model.order(&AdminRequest::Set { voters: 5 }).unwrap();
    assert!(warnings[0].starts_with("5 voters are wanted"), "{warnings:?}");
    model.settle();
    model.end(operation, OperationState::Done);
    assert!(model.facts.groups.iter().all(|group| group.members.len() == 4));
    // The second replica in one zone does not vote.
    assert_eq!(shortfalls(&model.roster, &model.facts), warnings[..1]);

    let mut model = Model::new(3, 4, 0, 1);
    let (_, warnings) = model.order(&drain(3)).unwrap();
    assert!(warnings[0].contains("from 3 to 2"), "{warnings:?}");
    model.settle();
    assert_eq!(model.voters(0), [1, 2]);
}

#[test]
fn an_order_is_accepted_if_another_node_can_stand_in_for_an_unreachable_target() {
    // Node 4 is in the zone of node 1, so it would get the replica.
    let mut model = Model::new(5, 1, 3, 1);
    model.lose(4, Duration::ZERO);
    model.order(&drain(1)).unwrap();
    model.lose(4, TARGET_TIMEOUT);
    model.settle();
    assert_eq!(model.voters(0), [2, 3, 5]);
}

#[test]
fn storage_nodes_that_get_no_replica_are_reported() {
    let (surplus, cramped) = ("some of the 4 storage nodes hold none", "another replica on nodes: 4");
    // Nodes, the free bytes of the last one, and the shortfalls.
    let table: [(u64, u64, &[&str]); 3] = [
        (3, 0, &[]),
        (4, 50 * GROUP_BYTES, &[surplus]),
        (4, 0, &[cramped, surplus]),
    ];
    for (nodes, free, expected) in table {
        let mut model = Model::new(nodes, 1, 0, 1);
        model.set_free(nodes, free);
        let found = shortfalls(&model.roster, &model.facts);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(
            found.iter().zip(expected).all(|(text, part)| text.contains(part)),
            "{found:?}"
        );
    }
}
