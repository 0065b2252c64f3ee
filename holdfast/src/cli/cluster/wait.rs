//! `--wait`: follows an operation to its end, also if that stops the node at `--url`.

use std::collections::{BTreeMap, VecDeque};

use http::Uri;
use net::rt;
use node::admin_api::{Action, ClusterReport, NodeProgress, Operation, OperationState};
use serde::Deserialize;
use serde_json::Value;

use super::{POLL_INTERVAL, describe_operation, parse, placement, printable, show, target, url};
use crate::cli::{IoStreams, client::Server, failure::Failure};

/// Follows the node in a problem, and precedes the error of the object store.
const STORE_PROBLEM: &str = " cannot use the object store";
const CLOCK_PROBLEM: &str = " has a clock that is ";

/// The operations of a [`ClusterReport`] as the server sent them, for `--json`.
#[derive(Deserialize)]
struct RawOperations {
    operations: BTreeMap<u64, Value>,
}

/// Where each node serves its report.
fn report_urls(server: &Server, report: &ClusterReport) -> Vec<Uri> {
    let urls = report
        .nodes
        .iter()
        .map(|node| target::at_node(&server.url, &node.address, "/cluster/nodes"));
    urls.flatten().collect()
}

/// Waits for the end of an operation, and fails over to other nodes while the given one is unavailable.
/// `before` is a report from before this command submitted the operation.
pub(super) async fn wait(
    server: &Server,
    number: u64,
    before: Option<&ClusterReport>,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let given = url(server, "nodes")?;
    // The first is polled.
    let mut urls = VecDeque::from([given.clone()]);
    let others = before.map(|report| report_urls(server, report)).unwrap_or_default();
    urls.extend(others.into_iter().filter(|url| *url != given));
    let mut shown = String::new();
    let mut failures = 0;
    loop {
        let body = match server.get_from_member(&urls[0]).await {
            Ok(response) => response.into_body(),
            // Another node's advertised address may be unusable from here, or missing from its certificate.
            Err(failure) if failure.is_unreachable() || failure.is_transient() || urls[0] != given => {
                failures += 1;
                // One node may be down by the operation's own doing.
                if failures >= urls.len() && (urls.len() == 1 || urls[0] == given) {
                    show(server, format!("holdfast: {failure}; retrying"), &mut shown, io)?;
                }
                urls.rotate_left(1);
                rt::sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        let report: ClusterReport = parse(&body)?;
        failures = 0;
        urls.truncate(1);
        for url in report_urls(server, &report).into_iter().chain([given.clone()]) {
            if !urls.contains(&url) {
                urls.push_back(url);
            }
        }
        // A node without a quorum, such as the one that is being removed, may never learn how the operation ends.
        let is_stale = !report.verdict.writes_available;
        if is_stale {
            urls.rotate_left(1);
        }
        let Some(operation) = report.operations.get(&number) else {
            let is_behind = before.is_some() && report.operations.keys().all(|known| *known < number);
            if is_stale || is_behind {
                let line = format!("waiting for a node that knows operation {number}");
                show(server, with_causes(line, &report), &mut shown, io)?;
                rt::sleep(POLL_INTERVAL).await;
                continue;
            }
            return Err(Failure::refused(
                "operation_not_found",
                format!("operation {number} not found"),
            ));
        };
        if operation.state == OperationState::Done {
            if !server.json {
                return io.print(describe_operation(number, operation));
            }
            let mut result = parse::<RawOperations>(&body)?.operations[&number].clone();
            result["operation"] = number.into();
            return io.print(result);
        }
        if operation.state != OperationState::Running {
            return Err(Failure::refused(
                "operation_not_done",
                describe_operation(number, operation),
            ));
        }
        let line = progress(server, &report, operation).await;
        show(server, with_causes(line, &report), &mut shown, io)?;
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// Adds to a line of progress what the groups wait for, and the faults of nodes and groups that may hold the operation up.
fn with_causes(line: String, report: &ClusterReport) -> String {
    let mut waits: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for group in &report.groups {
        if let Some(reason) = &group.waits_for {
            waits.entry(reason).or_default().push(group.group.to_string());
        }
    }
    let waits = waits.into_iter().map(|(reason, groups)| {
        let noun = if groups.len() == 1 { "group" } else { "groups" };
        format!("{noun} {}: {reason}", groups.join(", "))
    });
    // These restate the operation, or concern background work, for which it does not wait.
    let is_cause = |problem: &String| !problem.starts_with("the ") && !problem.starts_with("operation ");
    let problems = report.explained_problems().into_iter().filter(is_cause);
    // A rolling restart proceeds with a wrong clock, and without the object store. It may be what installs new
    // credentials.
    let mut operations = report.operations.values();
    let is_restart = operations.any(|it| it.action == Action::Restart && it.state == OperationState::Running);
    let spares_restart = |problem: &String| problem.contains(STORE_PROBLEM) || problem.contains(CLOCK_PROBLEM);
    let problems = problems.filter(|problem| !(is_restart && spares_restart(problem)));
    // The lag and the ids of failed requests change with every poll, and each change would print a line.
    let problems = problems.map(|problem| match problem.split_once(STORE_PROBLEM) {
        Some((node, _)) => format!("{node}{STORE_PROBLEM} (see `holdfast cluster status`)"),
        None => problem.split(" (lag ").next().unwrap_or_default().to_owned(),
    });
    let causes: Vec<String> = waits.chain(problems).collect();
    match causes.is_empty() {
        true => line,
        false => format!("{line}; waiting because {}", printable(&causes.join("; "))),
    }
}

/// The progress of the open operation.
async fn progress(server: &Server, report: &ClusterReport, operation: &Operation) -> String {
    if operation.action == Action::Restart {
        let current = operation.turn.map(|turn| format!("; restarting node {}", turn.node));
        return format!(
            "nodes restarted: {}{}",
            operation.restarted.len(),
            current.unwrap_or_default()
        );
    }
    if let (true, Some(group), Some(node)) = (operation.action == Action::Transfer, operation.group, operation.node) {
        return format!("transferring the leadership of group {group} to node {node}");
    }
    // A replacement rebuilds the replicas of a node in place.
    if operation.action != Action::Replace
        && let Some(moving) = placement::progress(&report.placement)
    {
        return moving;
    }
    let done = report.groups.iter().filter(|group| group.as_wanted).count();
    let mut text = format!("{done} of {} groups are done", report.groups.len());
    // Only the new node knows how much it has received.
    if operation.action != Action::Remove
        && operation.action != Action::Drain
        && let Some(node) = report.nodes.iter().find(|node| Some(node.node) == operation.node)
        && let Ok(target) = target::at_node(&server.url, &node.address, "/cluster/status")
        && let Ok(response) = server.get_from_member(&target).await
        && let Ok(NodeProgress { groups }) = parse(response.body())
    {
        let received: u64 = groups.iter().map(|group| group.snapshot_bytes).sum();
        text += &format!(", node {} has received {} MiB", node.node, received >> 20);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_line_of_progress_names_what_the_operation_waits_for() {
        let report = json!({
            "problems": [
                "node 2 has not caught up in group 1 (lag 17)", "node 3 is unreachable",
                "the membership change of all groups is not finished", "operation 4 is restarting nodes",
            ],
            "nodes": [{ "node": 3, "unreachable_reason": "connection refused" }],
            "groups": [{ "group": 0, "waits_for": "a learner is behind" }, { "group": 1, "waits_for": "a learner is behind" }],
        });
        assert_eq!(
            with_causes("0 done".into(), &serde_json::from_value(report).unwrap()),
            "0 done; waiting because groups 0, 1: a learner is behind; node 2 has not caught up in group 1; \
             node 3 is unreachable: connection refused"
        );
        assert_eq!(with_causes("0 done".into(), &ClusterReport::default()), "0 done");
    }

    #[test]
    fn a_restart_does_not_wait_for_a_wrong_clock() {
        let report = json!({
            "problems": ["node 2 has a clock that is 20s ahead of the majority"],
            "operations": { "4": { "do": "restart", "state": "running", "began_ms": 0, "changed_ms": 0 } },
        });
        let report: ClusterReport = serde_json::from_slice(report.to_string().as_bytes()).unwrap();
        assert_eq!(with_causes("0 done".into(), &report), "0 done");
    }

    #[test]
    fn a_failing_object_store_is_named_briefly_and_not_for_a_restart() {
        let cause = "0 done; waiting because node 2 cannot use the object store (see `holdfast cluster status`)";
        for (action, expected) in [("replace", cause), ("restart", "0 done")] {
            let report = json!({
                "problems": ["node 2 cannot use the object store: status 403, request 18F7"],
                "operations": { "4": { "do": action, "state": "running", "began_ms": 0, "changed_ms": 0 } },
            });
            let report: ClusterReport = serde_json::from_slice(report.to_string().as_bytes()).unwrap();
            assert_eq!(with_causes("0 done".into(), &report), expected);
        }
    }
}
