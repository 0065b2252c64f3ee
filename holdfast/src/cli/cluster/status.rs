//! `holdfast cluster status`: prints nodes, groups, the open operation and the verdict.

use serde::Deserialize;
use serde_json::Value;

use super::{describe_operation, get, is_open, size, table};
use crate::cli::{IoStreams, client::Server, failure::Failure};

/// The body of `/cluster/nodes`. What earlier versions do not report has a default.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Report {
    problems: Vec<String>,
    warnings: Vec<String>,
    tolerated_failures: Option<u64>,
    writes_available: Option<bool>,
    nodes: Vec<Node>,
    groups: Vec<Group>,
    operations: serde_json::Map<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Node {
    node: u64,
    address: String,
    role: String,
    reachable: bool,
    lag: Option<u64>,
    disk: String,
    free_bytes: Option<u64>,
    corrupt_records: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Group {
    group: u32,
    leader: Option<u64>,
    voters: Vec<u64>,
    learners: Vec<u64>,
    members: Vec<Member>,
    as_wanted: bool,
    waits_for: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Member {
    node: u64,
    voter: bool,
    former: bool,
}

pub(super) async fn run(server: &Server, io: &mut IoStreams) -> Result<(), Failure> {
    let body = get(server, "nodes").await?;
    let mut report = Report::deserialize(&body)
        .map_err(|error| Failure::invalid_response(&format!("malformed cluster status: {error}")))?;
    report.judge_earlier_version();
    if server.json {
        io.print(&body)?;
    } else {
        io.print(report.describe())?;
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

impl Report {
    /// Adds what can be concluded from the report of a version that gives no verdict.
    fn judge_earlier_version(&mut self) {
        if self.tolerated_failures.is_some() {
            return;
        }
        let changing = self.groups.iter().filter(|group| !group.as_wanted);
        let problem = |group: &Group| format!("the membership change of group {} is not finished", group.group);
        self.problems.extend(changing.map(problem));
        self.warnings.push(
            "this node runs an earlier version, which does not check lag, free space or corruption: ask an upgraded node"
                .into(),
        );
    }

    fn describe(&self) -> String {
        let mut lines = table(self.nodes.iter().map(Node::cells).collect());
        lines.extend(table(self.groups.iter().map(Group::cells).collect()));
        let open = self.operations.iter().filter(|(_, operation)| is_open(operation));
        lines.extend(open.map(|(number, operation)| describe_operation(number, operation)));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(self.summary());
        lines.join("\n")
    }

    fn summary(&self) -> Option<String> {
        let health = if self.problems.is_empty() {
            "healthy"
        } else {
            "unhealthy"
        };
        Some(match self.tolerated_failures? {
            _ if self.writes_available == Some(false) => format!("{health}: writes are unavailable"),
            0 => format!("{health}: tolerates no failure"),
            1 => format!("{health}: tolerates 1 failure"),
            failures => format!("{health}: tolerates {failures} failures"),
        })
    }
}

impl Node {
    fn cells(&self) -> Vec<String> {
        let mut cells = vec![format!("node {}", self.node), self.address.clone(), self.role.clone()];
        if !self.reachable {
            cells.push("does not answer".into());
            return cells;
        }
        let known = |value: Option<String>| value.unwrap_or_else(|| "?".into());
        cells.push(format!("lag {}", known(self.lag.map(|lag| lag.to_string()))));
        cells.push(format!("free {}", known(self.free_bytes.map(size))));
        let corrupt = self.corrupt_records.map(|records| records.to_string());
        cells.push(format!("corrupt {}", known(corrupt)));
        if !["ok", "unknown", ""].contains(&self.disk.as_str()) {
            cells.push(format!("disk {}", self.disk.replace('_', " ")));
        }
        cells
    }
}

impl Group {
    fn cells(&self) -> Vec<String> {
        let leader = self
            .leader
            .map_or("no leader".into(), |node| format!("led by node {node}"));
        let mut cells = vec![
            format!("group {}", self.group),
            leader,
            format!("voters {}", self.names(true)),
        ];
        if !self.learners.is_empty() {
            cells.push(format!("learners {}", self.names(false)));
        }
        cells.extend(self.waits_for.clone());
        cells
    }

    /// The voters or the learners. The two members of a replaced node are "3(old)" and "3(new)".
    fn names(&self, voters: bool) -> String {
        let has_former = |node: u64| self.members.iter().any(|member| member.node == node && member.former);
        let name = |member: &Member| match member.node {
            node if member.former => format!("{node}(old)"),
            node if has_former(node) => format!("{node}(new)"),
            node => node.to_string(),
        };
        let names: Vec<String> = if self.members.is_empty() {
            let nodes = if voters { &self.voters } else { &self.learners };
            nodes.iter().map(u64::to_string).collect()
        } else {
            let members = self.members.iter().filter(|member| member.voter == voters);
            members.map(name).collect()
        };
        names.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_members_of_a_replaced_node_are_distinguished() {
        let member = |node, voter, former| json!({ "node": node, "voter": voter, "former": former });
        let report = json!({
            "problems": ["node 3 has not caught up"], "tolerated_failures": 0, "writes_available": true,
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
        assert_eq!(Report::deserialize(&report).unwrap().describe(), expected);
    }

    #[test]
    fn a_replacement_is_a_problem_even_if_an_earlier_version_reports_none() {
        let report = json!({
            "problems": [], "nodes": [], "operations": {},
            "groups": [{ "group": 2, "leader": 1, "voters": [1, 2, 3], "learners": [3], "as_wanted": false }],
        });
        let mut report = Report::deserialize(&report).unwrap();
        report.judge_earlier_version();
        assert_eq!(report.problems, ["the membership change of group 2 is not finished"]);
        assert!(report.describe().contains("voters 1 2 3   learners 3"));
    }
}
