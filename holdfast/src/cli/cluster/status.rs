//! `holdfast cluster status`: prints nodes, groups, the open operation and the verdict.

use node::admin_api::{ClusterReport, DiskCondition, GroupMember, GroupReport, NodeReport};

use super::{describe_operation, get, parse, print_json, size, table};
use crate::cli::{IoStreams, client::Server, failure::Failure};

pub(super) async fn run(server: &Server, io: &mut IoStreams) -> Result<(), Failure> {
    let body = get(server, "nodes").await?;
    let mut report: ClusterReport = parse(&body)?;
    assess_earlier_version(&mut report);
    if server.json {
        print_json(&body, io)?;
    } else {
        io.print(describe(&report))?;
        io.stdout.flush().map_err(Failure::local)?;
    }
    match report.problems[..] {
        [] => Ok(()),
        _ if server.json => Err(Failure::refused("unhealthy", report.problems.join("; "))),
        _ => {
            let problems = report.problems.join("\n  ");
            Err(Failure::refused(
                "unhealthy",
                format!("the cluster is unhealthy:\n  {problems}"),
            ))
        }
    }
}

/// Adds what can be concluded from the report of a version that gives no verdict.
fn assess_earlier_version(report: &mut ClusterReport) {
    if report.verdict.is_some() {
        return;
    }
    let changing = report.groups.iter().filter(|group| !group.as_wanted);
    let problem = |group: &GroupReport| format!("the membership change of group {} is not finished", group.group);
    report.problems.extend(changing.map(problem));
    report.warnings.push(
        "this node runs an earlier version, which does not check lag, free space or corruption; query an upgraded node"
            .into(),
    );
}

fn describe(report: &ClusterReport) -> String {
    let mut lines = table(report.nodes.iter().map(node_cells).collect());
    lines.extend(table(report.groups.iter().map(group_cells).collect()));
    let open = report.operations.iter().filter(|(_, operation)| operation.is_open());
    lines.extend(open.map(|(number, operation)| describe_operation(*number, operation)));
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(summary(report));
    lines.join("\n")
}

fn summary(report: &ClusterReport) -> Option<String> {
    let verdict = report.verdict?;
    let health = if report.problems.is_empty() {
        "healthy"
    } else {
        "unhealthy"
    };
    Some(match verdict.tolerated_failures {
        _ if !verdict.writes_available => format!("{health}: writes are unavailable"),
        0 => format!("{health}: tolerates no failure"),
        1 => format!("{health}: tolerates 1 failure"),
        failures => format!("{health}: tolerates {failures} failures"),
    })
}

fn node_cells(node: &NodeReport) -> Vec<String> {
    let mut cells = vec![
        format!("node {}", node.node),
        node.address.clone(),
        node.role.to_string(),
    ];
    if !node.reachable {
        cells.push("unreachable".into());
        return cells;
    }
    let known = |value: Option<String>| value.unwrap_or_else(|| "?".into());
    cells.push(format!("lag {}", known(node.lag.map(|lag| lag.to_string()))));
    cells.push(format!("free {}", known(node.free_bytes.map(size))));
    let corrupt = node.corrupt_records.map(|records| records.to_string());
    cells.push(format!("corrupt {}", known(corrupt)));
    match node.disk {
        DiskCondition::Ok | DiskCondition::Unknown => {}
        DiskCondition::NearlyFull => cells.push("disk nearly full".into()),
        DiskCondition::Full => cells.push("disk full".into()),
        DiskCondition::Stalled => cells.push("disk stalled".into()),
    }
    cells
}

fn group_cells(group: &GroupReport) -> Vec<String> {
    let leader = group
        .leader
        .map_or("no leader".into(), |node| format!("led by node {node}"));
    let mut cells = vec![
        format!("group {}", group.group),
        leader,
        format!("voters {}", names(group, true)),
    ];
    if !group.learners.is_empty() {
        cells.push(format!("learners {}", names(group, false)));
    }
    cells.extend(group.waits_for.clone());
    cells
}

/// The voters or the learners. The two members of a replaced node are "3(old)" and "3(new)".
fn names(group: &GroupReport, voters: bool) -> String {
    let has_former = |node| group.members.iter().any(|member| member.node == node && member.former);
    let name = |member: &GroupMember| match member.node {
        node if member.former => format!("{node}(old)"),
        node if has_former(node) => format!("{node}(new)"),
        node => node.to_string(),
    };
    let names: Vec<String> = if group.members.is_empty() {
        let nodes = if voters { &group.voters } else { &group.learners };
        nodes.iter().map(ToString::to_string).collect()
    } else {
        let members = group.members.iter().filter(|member| member.voter == voters);
        members.map(name).collect()
    };
    names.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_members_of_a_replaced_node_are_distinguished() {
        let member = |node, voter, former| json!({ "node": node, "voter": voter, "former": former });
        let report = json!({
            "healthy": false, "problems": ["node 3 has not caught up"], "tolerated_failures": 0, "writes_available": true,
            "nodes": [
                { "node": 1, "address": "a:1", "role": "active", "reachable": true, "lag": 0, "disk": "nearly_full",
                  "free_bytes": 3 << 20, "corrupt_records": 0 },
                { "node": 3, "address": "c:1", "role": "active", "reachable": true, "lag": 120, "disk": "ok",
                  "free_bytes": 5_u64 << 30, "corrupt_records": 2 },
            ],
            "groups": [{
                "group": 0, "leader": 1, "voters": [1, 3], "learners": [3], "waits_for": "paused",
                "members": [member(1, true, false), member(3, true, true), member(3, false, false)],
            }],
            "operations": { "1": { "do": "replace", "node": 3, "state": "paused" } },
        });
        let expected = "\
            node 1   a:1   active   lag 0     free 3.0 MiB   corrupt 0   disk nearly full\n\
            node 3   c:1   active   lag 120   free 5.0 GiB   corrupt 2\n\
            group 0   led by node 1   voters 1 3(old)   learners 3(new)   paused\n\
            operation 1   replace 3   paused\n\
            unhealthy: tolerates no failure";
        assert_eq!(describe(&serde_json::from_value(report).unwrap()), expected);
    }

    #[test]
    fn a_replacement_is_a_problem_even_if_an_earlier_version_reports_none() {
        let report = json!({
            "problems": [], "nodes": [], "operations": {},
            "groups": [{ "group": 2, "leader": 1, "voters": [1, 2, 3], "learners": [3], "as_wanted": false }],
        });
        let mut report: ClusterReport = serde_json::from_value(report).unwrap();
        assess_earlier_version(&mut report);
        assert_eq!(report.problems, ["the membership change of group 2 is not finished"]);
        assert!(describe(&report).contains("voters 1 2 3   learners 3"));
    }
}
