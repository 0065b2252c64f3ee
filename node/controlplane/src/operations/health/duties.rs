//! The duties of the members, and the problems that the overdue ones are. Pure, except for [`DutiesReport::of`].

use std::collections::{BTreeMap, BTreeSet};

use crate::admin_api::DutyReport;
use net::rt::Instant;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use serde::{Deserialize, Serialize};

/// What a member reports of its duties.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DutiesReport {
    /// Those that its workers have attended to since it became responsible.
    pub(super) confirmed: Vec<DutyReport>,
    /// The others.
    pub(super) unconfirmed: Vec<DutyReport>,
    /// Those that it has given up recently, as they were then.
    pub(super) former: Vec<DutyReport>,
}

impl DutiesReport {
    pub(super) fn of(service: &Service) -> Self {
        let (duties, now) = (service.groups.duties(), Instant::now());
        let reports = |states: Vec<_>| -> Vec<DutyReport> {
            let report = |state| DutyReport::new(service.config.server.node_id, state, now);
            states.into_iter().map(report).collect()
        };
        let (confirmed, unconfirmed) = duties.states(now).into_iter().partition(|state| state.is_confirmed);
        Self {
            confirmed: reports(confirmed),
            unconfirmed: reports(unconfirmed),
            former: reports(duties.former(now)),
        }
    }
}

/// The duties of all members. One that a former leader left stalled stays overdue until a successor has attended to it.
pub(super) fn merge(members: &[&DutiesReport]) -> Vec<DutyReport> {
    let mut duties = Vec::new();
    for member in members {
        duties.extend(member.confirmed.iter().cloned());
        duties.extend(member.unconfirmed.iter().map(|duty| {
            let former = members.iter().flat_map(|member| &member.former);
            let same = former.filter(|it| it.duty == duty.duty && it.group == duty.group);
            // The latest progress counts: a leader in between may have ended the stall.
            match same.min_by_key(|it| it.stalled_ms).filter(|it| it.overdue) {
                Some(earlier) => DutyReport {
                    overdue: true,
                    stalled_ms: earlier.stalled_ms.max(duty.stalled_ms),
                    blocker: duty.blocker.clone().or_else(|| earlier.blocker.clone()),
                    ..duty.clone()
                },
                None => duty.clone(),
            }
        }));
    }
    duties.sort_by_key(|duty| (duty.node, duty.duty.to_string(), duty.group));
    duties
}

/// One problem for each overdue duty, node and cause. `store_error` is why a node cannot use the object store.
pub(super) fn problems<'a>(duties: &[DutyReport], store_error: impl Fn(&DutyReport) -> Option<&'a str>) -> Vec<String> {
    // The groups, and the longest time without progress.
    let mut by_cause: BTreeMap<_, (BTreeSet<GroupId>, u64)> = BTreeMap::new();
    for duty in duties.iter().filter(|duty| duty.overdue) {
        // A request that hangs, or is still being retried, has not returned its error to the worker.
        let stall = duty.blocker.as_deref().or_else(|| duty.group.and(store_error(duty)));
        // Groups take turns, so the failing request of one holds up the others.
        let mut in_turn = duties.iter().filter(|it| it.duty == duty.duty && it.node == duty.node);
        let stall = stall.or_else(|| in_turn.find_map(|it| it.blocker.as_deref()));
        let is_named = |blocker: &str| duty.defects.iter().any(|defect| defect.ends_with(blocker));
        let cause = match &duty.defects[..] {
            [] => stall.unwrap_or("its worker has reported no error").to_owned(),
            defects if duty.blocker.as_deref().is_none_or(is_named) => defects.join("; "),
            defects => format!("{}; {}", defects.join("; "), stall.unwrap_or_default()),
        };
        let key = (duty.defects.is_empty(), duty.duty.to_string(), duty.node, cause);
        let (groups, stalled_ms) = by_cause.entry(key).or_default();
        groups.extend(duty.group);
        *stalled_ms = duty.stalled_ms.max(*stalled_ms);
    }
    let problems = by_cause
        .into_iter()
        .map(|((is_stalled, duty, node, cause), (groups, stalled_ms))| {
            let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
            let of_groups = match &groups[..] {
                [] => String::new(),
                [group] => format!(" of group {group}"),
                groups => format!(" of groups {}", groups.join(", ")),
            };
            let state = match is_stalled {
                true => format!("is overdue, without progress for {}s", stalled_ms / 1000),
                false => "has failed".to_owned(),
            };
            format!("the {duty}{of_groups} on node {node} {state}: {cause}")
        });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_api::{Duty, Extensible};
    use node_model::ids::NodeId;

    fn backup(node: u64, group: u32, stalled_s: u64, blocker: Option<&str>) -> DutyReport {
        DutyReport {
            duty: Extensible::Known(Duty::Backup),
            node: NodeId(node),
            group: Some(GroupId(group)),
            overdue: stalled_s > 30,
            stalled_ms: stalled_s * 1000,
            blocker: blocker.map(str::to_owned),
            ..DutyReport::default()
        }
    }

    #[test]
    fn overdue_duties_are_combined_by_cause() {
        let audit = DutyReport {
            duty: Extensible::Known(Duty::Audit),
            defects: vec!["object x is missing".into()],
            overdue: true,
            ..backup(1, 0, 0, None)
        };
        let scrub = DutyReport {
            duty: Extensible::Known(Duty::Scrub),
            group: None,
            ..backup(2, 0, 400, None)
        };
        let duties = [
            backup(1, 0, 40, Some("denied")),
            backup(1, 1, 50, Some("denied")),
            backup(1, 2, 10, Some("denied")),
            backup(2, 3, 60, None),
            scrub,
            audit,
        ];
        let expected = [
            "the audit of group 0 on node 1 has failed: object x is missing",
            "the backup of groups 0, 1 on node 1 is overdue, without progress for 50s: denied",
            "the backup of group 3 on node 2 is overdue, without progress for 60s: timed out",
            "the scrub on node 2 is overdue, without progress for 400s: its worker has reported no error",
        ];
        assert_eq!(problems(&duties, |_| Some("timed out")), expected);
    }

    #[test]
    fn a_group_that_waits_for_its_turn_has_the_cause_of_the_failing_one() {
        let duties = [backup(1, 0, 40, None), backup(1, 1, 50, Some("denied"))];
        let expected = "the backup of groups 0, 1 on node 1 is overdue, without progress for 50s: denied";
        assert_eq!(problems(&duties, |_| None), [expected]);
    }

    #[test]
    fn a_change_of_leader_does_not_hide_a_stall() {
        let former = DutiesReport {
            former: vec![backup(1, 0, 40, Some("denied"))],
            ..DutiesReport::default()
        };
        let mut successor = DutiesReport {
            unconfirmed: vec![backup(2, 0, 1, None), backup(2, 1, 1, None)],
            ..DutiesReport::default()
        };
        let expected = [backup(2, 0, 40, Some("denied")), backup(2, 1, 1, None)];
        assert_eq!(merge(&[&former, &successor]), expected);
        let in_between = DutiesReport {
            former: vec![backup(3, 0, 5, None)],
            ..DutiesReport::default()
        };
        assert_eq!(merge(&[&former, &in_between, &successor]), successor.unconfirmed);
        successor.confirmed = std::mem::take(&mut successor.unconfirmed);
        assert_eq!(merge(&[&former, &successor]), successor.confirmed);
    }
}
