//! Verdicts on surveys.

use std::collections::BTreeSet;

use crate::admin_api::{DiskCondition, OutageScope, PlacementReport};
use node_membership::cluster::roster::{
    Move, MoveReason, OperationState, Role, Roster,
    testing::{RESTART, remove, roster},
};
use node_model::ids::{MemberId, NodeId};

use super::{
    placement::placement_report,
    survey::{GroupSurvey, MemberReport, ReplicaReport, Survey},
    verdict::{ClusterHealth, quorum_without, verdict},
};

type Change = fn(&mut Cluster);

const GROUPS: usize = 3;
const COMMITTED: u64 = 100;
const HOT_BYTES: u64 = 1000;
const NEW_THREE: MemberId = MemberId::new(NodeId(3), 1);

struct Cluster {
    survey: Survey,
    roster: Roster,
    as_wanted: [bool; GROUPS],
}

impl Cluster {
    /// A healthy cluster in which the first `voters` nodes vote.
    fn new(nodes: u64, voters: u64) -> Self {
        let group = GroupSurvey {
            leader: Some(MemberId(1)),
            committed: Some(COMMITTED),
            is_cut_off: false,
            voters: vec![(1..=voters).map(MemberId).collect()],
            members: (1..=nodes).map(MemberId).collect(),
            hot_bytes: Some(HOT_BYTES),
        };
        let replica = ReplicaReport {
            applied: COMMITTED,
            ..ReplicaReport::default()
        };
        let report = MemberReport {
            version: "1".into(),
            disk: DiskCondition::Ok,
            corrupt_records: Some(0),
            replicas: vec![replica; GROUPS],
            ..MemberReport::default()
        };
        let survey = Survey {
            groups: vec![group; GROUPS],
            reports: (1..=nodes)
                .map(MemberId)
                .map(|member| (member, report.clone()))
                .collect(),
            silent: BTreeSet::new(),
            unreachable_reasons: std::collections::BTreeMap::new(),
            clocks: None,
        };
        Self {
            survey,
            roster: roster(nodes),
            as_wanted: [true; GROUPS],
        }
    }

    /// A healthy cluster in which each group is on its own nodes. `zones` has one letter for each node; `-` is no zone.
    fn placed(zones: &str, groups: [&[u64]; GROUPS]) -> Self {
        let mut cluster = Self::new(zones.len() as u64, 3);
        for (node, zone) in cluster.roster.nodes.values_mut().zip(zones.chars()) {
            node.profile.zone = (zone != '-').then(|| zone.to_string());
        }
        let voters = groups.map(|nodes| nodes.iter().copied().map(MemberId).collect::<BTreeSet<_>>());
        cluster.roster.voters = groups[0].len();
        cluster.roster.place(&voters);
        cluster.roster.set_balancing(false);
        for (number, voters) in voters.into_iter().enumerate() {
            for (member, report) in &mut cluster.survey.reports {
                let is_member = voters.contains(member);
                report.replicas[number].applied = if is_member { COMMITTED } else { 0 };
                report.replicas[number].hot_bytes = Some(if is_member { HOT_BYTES } else { 0 });
            }
            let group = &mut cluster.survey.groups[number];
            group.leader = voters.first().copied();
            group.voters = vec![voters.clone()];
            group.members = voters;
        }
        cluster
    }

    /// Six nodes in three zones.
    fn spread() -> Self {
        Self::placed("abcabc", [&[1, 2, 3], &[4, 5, 6], &[1, 5, 3]])
    }

    fn placement(&self) -> PlacementReport {
        placement_report(&self.survey, &self.roster)
    }

    fn report(&mut self, member: u64) -> &mut MemberReport {
        self.survey.reports.get_mut(&MemberId(member)).expect("it responded")
    }

    fn stop(&mut self, member: u64) {
        self.survey.reports.remove(&MemberId(member));
        for report in self.survey.reports.values_mut() {
            report.unreachable.insert(MemberId(member));
        }
    }

    fn lose_leader(&mut self, group: usize) {
        self.survey.groups[group].leader = None;
        self.survey.groups[group].committed = None;
    }

    /// Node 3 has a new member, which has caught up and is a learner.
    fn replace_three(&mut self) {
        let report = self.report(3).clone();
        self.stop(3);
        self.survey.reports.insert(NEW_THREE, report);
        self.roster.nodes.get_mut(&NodeId(3)).expect("three nodes").member = NEW_THREE;
        self.as_wanted = [false; GROUPS];
        for group in &mut self.survey.groups {
            group.members.insert(NEW_THREE);
        }
    }

    fn health(&self) -> ClusterHealth {
        verdict(&self.survey, &self.roster, &self.as_wanted)
    }
}

#[test]
fn a_healthy_cluster_tolerates_what_its_voters_allow() {
    // nodes, voters, tolerated failures, warnings
    for (nodes, voters, tolerated, warnings) in [(1, 1, 0, 0), (3, 2, 0, 1), (3, 3, 1, 0), (5, 3, 1, 0), (5, 5, 2, 0)] {
        let health = Cluster::new(nodes, voters).health();
        assert!(health.is_healthy && health.writes_available, "{health:?}");
        assert_eq!(health.tolerated_failures, tolerated, "{voters} of {nodes}");
        assert_eq!(health.warnings.len(), warnings, "{health:?}");
    }
}

#[test]
fn every_defect_of_a_voter_is_a_problem_and_costs_a_failure() {
    let table: [(Change, &str); 10] = [
        (
            |it| (it.report(3).corrupt_records, it.report(3).is_index_corrupt) = (Some(1), true),
            "node 3 has a corrupt index: see docs/operations/recovery.md#corruption",
        ),
        (|it| it.stop(3), "node 3 is unreachable"),
        (
            |it| it.report(3).replicas[1].applied -= 1,
            "node 3 has not caught up in group 1 (lag 1)",
        ),
        (
            |it| it.report(3).disk = DiskCondition::NearlyFull,
            "node 3 has a nearly full disk",
        ),
        (|it| it.report(1).disk = DiskCondition::Full, "node 1 has a full disk"),
        (
            |it| it.report(2).disk = DiskCondition::Stalled,
            "node 2 has a stalled disk",
        ),
        (
            |it| it.report(3).corrupt_records = Some(2),
            "node 3 has unrepaired corrupt records: 2",
        ),
        (|it| it.report(3).is_shutting_down = true, "node 3 is shutting down"),
        (
            |it| it.report(2).unreachable = [3].map(MemberId).into(),
            "node 2 cannot reach node 3",
        ),
        (
            Cluster::replace_three,
            "the old member of node 3 was replaced or removed, but is still a voter of all groups",
        ),
    ];
    for (defect, problem) in table {
        for (nodes, tolerated) in [(3, 0), (5, 1)] {
            let mut cluster = Cluster::new(nodes, nodes);
            defect(&mut cluster);
            let health = cluster.health();
            assert!(!health.is_healthy && health.writes_available, "{health:?}");
            assert_eq!(health.problems[0], problem);
            assert_eq!(health.tolerated_failures, tolerated, "{problem}");
        }
    }
}

#[test]
fn a_configured_node_is_missed_unless_it_has_joined_or_was_removed() {
    let mut cluster = Cluster::new(4, 3);
    let routes = &mut cluster.report(2).routes;
    (routes.members, routes.vacant) = (3, ["old:1".to_owned()].into());
    assert!(cluster.health().is_healthy, "node 4 may have changed its address");

    cluster.roster.order(remove(4, true), None, 1).unwrap();
    assert_eq!(
        cluster.health().problems,
        ["operation 1 (remove 4 --lost) is not finished"]
    );
    cluster.roster.set_state(1, OperationState::Done, 2).unwrap();
    assert!(cluster.health().is_healthy);

    // As after a restore.
    cluster.roster.operations.clear();
    let problems = cluster.health().problems;
    assert!(
        problems[0].contains("3 of the 4 nodes that node 2") && problems[0].contains("old:1"),
        "{problems:?}"
    );
}

#[test]
fn other_problems_leave_the_tolerance_unchanged() {
    let restart = |it: &mut Cluster| {
        it.roster.order(RESTART, None, 1).unwrap();
    };
    let table: [(Change, &str); 5] = [
        (|it| it.stop(4), "node 4 is unreachable"),
        (|it| it.report(4).replicas[0].applied = 0, "node 4 has not caught up"),
        (|it| it.as_wanted[2] = false, "the membership change of group 2"),
        (
            |it| it.report(1).diverged = [4].map(MemberId).into(),
            "node 1 has diverged from node 4",
        ),
        (restart, "operation 1 is restarting nodes"),
    ];
    for (change, problem) in table {
        let mut cluster = Cluster::new(4, 3);
        change(&mut cluster);
        let health = cluster.health();
        assert!(
            !health.is_healthy && health.problems[0].starts_with(problem),
            "{health:?}"
        );
        assert_eq!(health.tolerated_failures, 1, "{problem}");
    }
}

#[test]
fn an_outage_is_reported_first_with_its_cause() {
    let lose_quorum = |it: &mut Cluster| {
        it.stop(2);
        it.stop(3);
        (0..GROUPS).for_each(|group| it.lose_leader(group));
    };
    let fill_two = |it: &mut Cluster| {
        it.report(2).disk = DiskCondition::Full;
        it.report(3).disk = DiskCondition::NearlyFull;
    };
    let table: [(Change, &str, bool); 3] = [
        // the change, the cause, whether forced recovery is mentioned
        (lose_quorum, "no quorum in all groups", true),
        (|it| it.lose_leader(1), "no leader in group 1", false),
        (fill_two, "too few voters of all groups have a working disk", false),
    ];
    for (change, cause, mentions_recovery) in table {
        let mut cluster = Cluster::new(3, 3);
        change(&mut cluster);
        let health = cluster.health();
        assert!(!health.is_healthy && !health.writes_available, "{health:?}");
        assert_eq!(health.tolerated_failures, 0);
        let first = &health.problems[0];
        assert!(
            first.starts_with(&format!("writes are unavailable: {cause}")),
            "{first}"
        );
        assert_eq!(first.contains("holdfast recover"), mentions_recovery, "{first}");
    }
}

#[test]
fn an_outage_is_partial_total_or_the_isolation_of_this_node() {
    fn lose(cluster: &mut Cluster, members: &[u64], groups: &[usize]) {
        members.iter().for_each(|member| cluster.stop(*member));
        groups.iter().for_each(|group| cluster.lose_leader(*group));
    }
    let isolate = |it: &mut Cluster| {
        lose(it, &[2, 3, 4, 5, 6], &[0, 1, 2]);
        it.survey.silent = (2..=6).map(MemberId).collect();
    };
    let cut_link = |it: &mut Cluster| {
        lose(it, &[4], &[]);
        it.survey.groups[1].is_cut_off = true;
    };
    let table: [(Change, OutageScope, usize, &str); 4] = [
        (
            |it| lose(it, &[1, 3], &[0, 2]),
            OutageScope::Partial,
            67,
            "writes are unavailable: no quorum in groups 0, 2 (about 67% of the streams).",
        ),
        (
            |it| lose(it, &[2, 3, 4, 5], &[0, 1, 2]),
            OutageScope::Total,
            100,
            "writes are unavailable: no quorum in all groups.",
        ),
        (
            isolate,
            OutageScope::Isolated,
            100,
            "this node is isolated: it reaches no quorum in all groups.",
        ),
        (
            cut_link,
            OutageScope::Isolated,
            34,
            "this node is isolated from the leader of group 1 ",
        ),
    ];
    assert_eq!(Cluster::spread().health().outage, None);
    for (change, scope, percent, problem) in table {
        let mut cluster = Cluster::spread();
        change(&mut cluster);
        let health = cluster.health();
        let (outage, first) = (health.outage.as_ref().expect(problem), &health.problems[0]);
        assert!(outage.scope == scope && outage.streams_percent == percent, "{health:?}");
        assert!(first.starts_with(problem), "{first}");
        assert_eq!(
            first.contains("holdfast recover"),
            scope == OutageScope::Total,
            "{first}"
        );
        assert_eq!(health.writes_available, cluster.survey.groups[1].is_cut_off, "{first}");
    }
}

#[test]
fn a_slow_disk_is_a_warning_and_an_unusable_object_store_a_problem() {
    let mut cluster = Cluster::new(3, 3);
    cluster.report(2).is_impaired = true;
    let health = cluster.health();
    assert!(health.is_healthy && health.warnings[0].starts_with("node 2 avoids leadership"));
    cluster.report(2).store_error = Some("AccessDenied".into());
    let health = cluster.health();
    assert_eq!(health.problems, ["node 2 cannot use the object store: AccessDenied"]);
    assert_eq!((health.tolerated_failures, health.warnings.len()), (1, 0));
}

#[test]
fn a_leaving_node_does_not_lag_in_groups_that_it_has_left() {
    let mut cluster = Cluster::new(4, 3);
    cluster.roster.nodes.get_mut(&NodeId(4)).unwrap().role = Role::Leaving;
    cluster.survey.groups[0].members.remove(&MemberId(4));
    cluster.report(4).replicas[0].applied = 7;
    assert_eq!(cluster.health().problems, [""; 0]);
}

#[test]
fn a_quorum_without_a_member_consists_of_intact_replicas() {
    let table: [(Change, bool); 8] = [
        (|_| {}, true),
        (|it| it.stop(3), true),
        (|it| it.report(2).disk = DiskCondition::NearlyFull, true),
        (|it| it.stop(2), false),
        (|it| it.report(2).corrupt_records = Some(1), false),
        (|it| it.report(1).replicas[2].applied -= 1, false),
        (|it| it.lose_leader(0), false),
        (
            |it| it.survey.groups[0].voters.push(BTreeSet::from([1, 3].map(MemberId))),
            false,
        ),
    ];
    for (row, (change, expected)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::new(4, 3);
        change(&mut cluster);
        let result = quorum_without(&cluster.survey, MemberId(3));
        assert_eq!(result.is_ok(), expected, "row {row}: {result:?}");
    }
}

#[test]
fn each_group_is_judged_by_its_own_members() {
    let health = Cluster::spread().health();
    assert!(health.is_healthy && health.tolerated_failures == 1, "{health:?}");

    // The change, the tolerated failures, and whether every group has a quorum without node 1.
    let table: [(Change, usize, bool); 5] = [
        (|it| it.stop(4), 0, true),
        (|it| it.stop(5), 0, false),
        (|it| it.report(2).replicas[0].applied = 0, 0, false),
        // They share no group.
        (|it| it.report(1).unreachable = [4].map(MemberId).into(), 1, true),
        (|it| it.report(1).unreachable = [5].map(MemberId).into(), 0, true),
    ];
    for (row, (change, tolerated, has_quorum)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::spread();
        change(&mut cluster);
        let health = cluster.health();
        assert_eq!(health.problems.len(), 1, "row {row}: {health:?}");
        assert_eq!(health.tolerated_failures, tolerated, "row {row}");
        let result = quorum_without(&cluster.survey, MemberId(1));
        assert_eq!(result.is_ok(), has_quorum, "row {row}: {result:?}");
    }
}

#[test]
fn the_largest_zones_of_the_weakest_group_decide_the_zone_tolerance() {
    let five: &[u64] = &[1, 2, 3, 4, 5];
    let table: [(&str, &[u64], Option<usize>); 8] = [
        // zones, voters, tolerated zone failures
        ("---", &[1, 2, 3], None),
        ("abc", &[1, 2, 3], Some(1)),
        ("a--", &[1, 2, 3], Some(1)),
        ("aab", &[1, 2, 3], Some(0)),
        ("aaa", &[1, 2, 3], Some(0)),
        ("aabbc", five, Some(1)),
        ("aaabc", five, Some(0)),
        ("abcde", five, Some(2)),
    ];
    for (zones, voters, tolerated) in table {
        let report = Cluster::placed(zones, [voters; GROUPS]).placement();
        assert_eq!(report.tolerated_zone_failures, tolerated, "{zones}");
    }
    let mut cluster = Cluster::spread();
    assert_eq!(cluster.placement().tolerated_zone_failures, Some(1));
    cluster.stop(6);
    assert_eq!(cluster.placement().tolerated_zone_failures, Some(0));
}

#[test]
fn a_move_reports_the_bytes_that_its_target_lacks() {
    let table: [(Change, Option<u64>); 5] = [
        (|_| {}, Some(HOT_BYTES)),
        (|it| it.report(4).replicas[0].incoming_bytes = 300, Some(700)),
        (|it| it.report(4).replicas[0].hot_bytes = Some(900), Some(100)),
        (|it| it.report(4).replicas[0].applied = COMMITTED, Some(0)),
        (|it| it.stop(4), None),
    ];
    assert!(Cluster::spread().placement().balanced);
    for (row, (change, remaining)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::spread();
        cluster.roster.placement.as_mut().unwrap().groups[0].begin(Move {
            from: Some(NodeId(1)),
            to: Some(NodeId(4)),
            reason: MoveReason::Ordered,
        });
        change(&mut cluster);
        let report = cluster.placement();
        assert!(!report.balanced);
        assert_eq!(report.moves[0].bytes_remaining, remaining, "row {row}");
    }
}

#[test]
fn a_finding_of_the_audit_is_reported_once() {
    use super::duties::DutiesReport;
    use crate::admin_api::{Duty, DutyReport, Extensible};

    let mut cluster = Cluster::new(3, 3);
    cluster.report(1).replicas[0].audit = Some(node_raftstore::objects::Audit {
        backup: Some("is failing: denied".into()),
        ..Default::default()
    });
    assert_eq!(cluster.health().problems, ["the backup of group 0 is failing: denied"]);
    let backup = DutyReport {
        duty: Extensible::Known(Duty::Backup),
        node: NodeId(1),
        group: Some(node_model::ids::GroupId(0)),
        overdue: true,
        blocker: Some("denied".into()),
        stalled_ms: 200_000,
        ..DutyReport::default()
    };
    cluster.report(1).duties = DutiesReport {
        confirmed: vec![backup],
        ..DutiesReport::default()
    };
    let expected = "the backup of group 0 on node 1 is overdue, without progress for 200s: denied";
    assert_eq!(cluster.health().problems, [expected]);
}
