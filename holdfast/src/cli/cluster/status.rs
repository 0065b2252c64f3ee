//! `holdfast cluster status`: prints nodes, groups, placement, the open operation and the verdict.

use node::admin_api::{
    ClusterReport, DiskCondition, GroupMember, GroupReport, NodeReport, NodeRole, OutageScope, Role,
};
use node::timestamp;

use super::{describe_operation, get, parse, placement, print_json, printable, size, table};
use crate::cli::{IoStreams, client::Server, failure::Failure};

pub(super) async fn run(server: &Server, io: &mut IoStreams) -> Result<(), Failure> {
    let body = get(server, "nodes").await?;
    let report: ClusterReport = parse(&body)?;
    if server.json {
        print_json(&body, io)?;
    } else {
        io.print(describe(&report))?;
        io.stdout.flush().map_err(Failure::local)?;
    }
    let problems = report.explained_problems();
    match problems[..] {
        [] => Ok(()),
        _ if server.json => Err(Failure::refused("unhealthy", problems.join("; "))),
        _ => {
            // Causes quote other nodes and the object store.
            let problems: Vec<String> = problems.iter().map(|it| printable(it)).collect();
            let problems = problems.join("\n  ");
            Err(Failure::refused(
                "unhealthy",
                format!("the cluster is unhealthy:\n  {problems}"),
            ))
        }
    }
}

/// The columns that only some clusters need.
#[derive(Clone, Copy)]
struct Columns {
    zone: bool,
    /// Replicas, leaders and data.
    load: bool,
}

fn describe(report: &ClusterReport) -> String {
    let columns = Columns {
        zone: report.nodes.iter().any(|node| node.zone.is_some()),
        load: report.placement.placed,
    };
    let nodes = report.nodes.iter().map(|node| node_cells(node, columns));
    let groups = report.groups.iter().map(|group| group_cells(group, columns));
    let mut lines = table(nodes.collect());
    lines.extend(table(groups.collect()));
    lines.extend(placement::describe(&report.placement, &report.nodes));
    lines.extend(restorable_period(report));
    let open = report.operations.iter().filter(|(_, operation)| operation.is_open());
    lines.extend(open.map(|(number, operation)| describe_operation(*number, operation)));
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.push(summary(report));
    lines.join("\n")
}

/// The times to which all groups can be restored.
fn restorable_period(report: &ClusterReport) -> Option<String> {
    let max_of = |field: fn(&GroupReport) -> Option<u64>| {
        let values: Option<Vec<u64>> = report.groups.iter().map(field).collect();
        values?.into_iter().max()
    };
    let since = timestamp::format(max_of(|group| group.restorable_since_ms)?);
    let until = max_of(|group| group.backup_age_ms).map(|ms| format!(" until {}s ago", ms.div_ceil(1000)));
    Some(format!("backup: restorable from {since}{}", until.unwrap_or_default()))
}

fn summary(report: &ClusterReport) -> String {
    let verdict = report.verdict;
    let health = if report.problems.is_empty() {
        "healthy"
    } else {
        "unhealthy"
    };
    if let Some(outage) = &report.outage {
        let groups = outage.describe_groups(report.groups.len());
        if outage.scope == OutageScope::Isolated {
            return format!("{health}: this node is isolated from {groups}; query another node");
        }
        if outage.scope == OutageScope::Partial {
            return format!("{health}: partial outage: no writes to {groups}");
        }
    }
    let nodes = match verdict.tolerated_failures {
        _ if !verdict.writes_available => return format!("{health}: writes are unavailable"),
        0 => return format!("{health}: tolerates no failure"),
        1 => "1 failure".to_owned(),
        failures => format!("{failures} failures"),
    };
    let zones = match report.placement.tolerated_zone_failures {
        None => String::new(),
        Some(0) => ", but not the loss of a zone".to_owned(),
        Some(1) => ", or the loss of 1 zone".to_owned(),
        Some(zones) => format!(", or the loss of {zones} zones"),
    };
    format!("{health}: tolerates {nodes}{zones}")
}

/// "active" for a storage node, "edge" for an active edge node, "edge, leaving" for another.
fn role(node: &NodeReport) -> String {
    match node.kind.as_ref().filter(|kind| **kind != NodeRole::Storage) {
        None => node.role.to_string(),
        Some(kind) if node.role == Role::Active => kind.to_string(),
        Some(kind) => format!("{kind}, {}", node.role),
    }
}

fn known(value: Option<String>) -> String {
    value.unwrap_or_else(|| "?".into())
}

fn node_cells(node: &NodeReport, columns: Columns) -> Vec<String> {
    let mut cells = vec![format!("node {}", node.node), node.address.clone(), role(node)];
    if columns.zone {
        let zone = node.zone.as_deref().map(|zone| format!("zone {}", printable(zone)));
        cells.push(zone.unwrap_or_else(|| "no zone".into()));
    }
    if columns.load {
        cells.push(format!("replicas {}", node.replicas));
        cells.push(format!("leads {}", node.leaders));
    }
    if !node.reachable {
        cells.push("unreachable".into());
        return cells;
    }
    if columns.load {
        cells.push(format!("data {}", known(node.hot_bytes.map(size))));
    }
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

fn group_cells(group: &GroupReport, columns: Columns) -> Vec<String> {
    let leader = group
        .leader
        .map_or("no leader".into(), |node| format!("led by node {node}"));
    let mut cells = vec![format!("group {}", group.group), leader];
    if columns.load {
        cells.push(format!("data {}", known(group.hot_bytes.map(size))));
    }
    cells.push(format!("voters {}", names(group, true)));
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
    fn a_placed_cluster_shows_zones_load_and_moves() {
        let report = json!({
            "healthy": false, "problems": ["node 4 is unreachable"], "tolerated_failures": 1, "writes_available": true,
            "nodes": [
                { "node": 1, "address": "a:1", "role": "active", "kind": "storage", "zone": "east", "reachable": true, "lag": 0,
                  "free_bytes": 3 << 20, "corrupt_records": 0, "replicas": 2, "leaders": 1, "hot_bytes": 8 << 20 },
                { "node": 4, "address": "d:1", "role": "active", "kind": "edge" },
            ],
            "groups": [{ "group": 0, "leader": 1, "voters": [1, 2, 3], "learners": [5], "hot_bytes": 4 << 20 }],
            "placement": {
                "placed": true, "voters": 3, "tolerated_zone_failures": 0, "unsatisfied": ["too few zones"],
                "moves": [
                    { "group": 0, "from": 3, "to": 5, "reason": "ordered", "bytes": 4 << 20, "bytes_remaining": 1 << 20 },
                    { "group": 1, "to": 6, "reason": "voters" },
                    { "group": 2, "from": 1, "reason": "drain" },
                ],
            },
            "operations": { "1": { "do": "move", "group": 0, "from": 3, "to": 5, "state": "running" } },
        });
        let expected = "\
            node 1   a:1   active   zone east   replicas 2   leads 1   data 8.0 MiB   lag 0   free 3.0 MiB   corrupt 0\n\
            node 4   d:1   edge     no zone     replicas 0   leads 0   unreachable\n\
            group 0   led by node 1   data 4.0 MiB   voters 1 2 3   learners 5\n\
            placement   voters=3   replicas per node 2   rebalancing\n\
            moving group 0     from node 3 to node 5 (ordered)   1.0 MiB of 4.0 MiB remaining\n\
            adding group 1     to node 6 (voters)                progress unknown\n\
            removing group 2   from node 1 (drain)\n\
            unsatisfied: too few zones\n\
            operation 1   move group 0 from 3 to 5   running\n\
            unhealthy: tolerates 1 failure, but not the loss of a zone";
        assert_eq!(describe(&serde_json::from_value(report).unwrap()), expected);
    }

    #[test]
    fn the_summary_gives_the_scope_of_an_outage() {
        let table = [
            ("total", vec![0, 1], "writes are unavailable"),
            (
                "partial",
                vec![1],
                "partial outage: no writes to group 1 (about 50% of the streams)",
            ),
            (
                "isolated",
                vec![0, 1],
                "this node is isolated from all groups; query another node",
            ),
            ("of a later version", vec![1], "writes are unavailable"),
        ];
        for (scope, groups, expected) in table {
            let report = json!({
                "healthy": false, "problems": ["any"], "tolerated_failures": 0, "writes_available": false, "groups": [{}, {}],
                "outage": { "scope": scope, "groups": groups, "streams_percent": 50 * groups.len() },
            });
            let summary = summary(&serde_json::from_value(report).unwrap());
            assert_eq!(summary, format!("unhealthy: {expected}"));
        }
    }
}
