//! `holdfast cluster scrub`: has every node verify its data, waits, and prints the results.

use http::Request;
use net::rt;
use node::admin_api::{ClusterScrub, NodeScrub, ScrubReport, ScrubState};
use node::ids::{GroupId, NodeId};

use super::{POLL_INTERVAL, get, parse, print_json, printable, show, size, table, url};
use crate::cli::{IoStreams, client::Server, failure::Failure};

/// For how many polls in a row a node that has started its scrub may be unreachable.
const POLLS_WHILE_UNREACHABLE: u32 = 10;

/// A scrub that ends within so many polls prints only its result.
const QUIET_POLLS: u32 = 2;

pub(super) async fn run(server: &Server, skip_s3: bool, io: &mut IoStreams) -> Result<(), Failure> {
    let route = format!("{}?s3={}", url(server, "scrub")?, !skip_s3);
    let mut body = server.call(Request::post(route), "").await?.into_body();
    let mut scrub: ClusterScrub = parse(&body)?;
    let running = scrub.nodes.iter().filter(|node| node.state == ScrubState::Running);
    let started: Vec<_> = running.map(|node| node.node).collect();
    let (mut polls_while_unreachable, mut shown) = (0, String::new());
    for poll in 0_u32.. {
        let of_started = || scrub.nodes.iter().filter(|node| started.contains(&node.node));
        let is_running = of_started().any(|node| node.state == ScrubState::Running);
        let is_unreachable = of_started().any(|node| matches!(node.state, ScrubState::Unreachable { .. }));
        polls_while_unreachable = if is_unreachable { polls_while_unreachable + 1 } else { 0 };
        if !is_running && (!is_unreachable || polls_while_unreachable > POLLS_WHILE_UNREACHABLE) {
            break;
        }
        if poll >= QUIET_POLLS {
            show(server, waiting_for(of_started()), &mut shown, io)?;
        }
        rt::sleep(POLL_INTERVAL).await;
        body = get(server, "scrub").await?;
        scrub = parse(&body)?;
    }
    if server.json {
        print_json(&body, io)?;
    } else {
        let rows = scrub.nodes.iter().map(|node| cells(node, started.contains(&node.node)));
        let mut lines = table(rows.collect());
        for (node, report) in reports(&scrub) {
            let damage = report.damage.iter().map(|damage| printable(damage));
            lines.extend(damage.map(|damage| format!("node {node}: {damage}")));
        }
        lines.extend(unverified_groups(&scrub));
        io.print(lines.join("\n"))?;
        io.stdout.flush().map_err(Failure::local)?;
    }
    verdict(&scrub, &started)
}

fn reports(scrub: &ClusterScrub) -> impl Iterator<Item = (NodeId, &ScrubReport)> {
    scrub.nodes.iter().filter_map(|NodeScrub { node, state }| match state {
        ScrubState::Finished(report) => Some((*node, report)),
        _ => None,
    })
}

/// A message if the S3 bucket was included, but some groups had no leader that verifies it.
fn unverified_groups(scrub: &ClusterScrub) -> Option<String> {
    let skipped: Vec<&Vec<GroupId>> = reports(scrub)
        .filter_map(|(_, it)| it.skipped_groups.as_ref())
        .collect();
    let by_all = skipped.first()?.iter();
    let by_all = by_all.filter(|group| skipped.iter().all(|groups| groups.contains(group)));
    let groups: Vec<String> = by_all.map(GroupId::to_string).collect();
    (!groups.is_empty()).then(|| format!("the S3 bucket was not verified for these groups: {}", groups.join(", ")))
}

/// The nodes that have not finished, and why.
fn waiting_for<'a>(nodes: impl Iterator<Item = &'a NodeScrub>) -> String {
    let waits = nodes.filter_map(|NodeScrub { node, state }| match state {
        ScrubState::Running => Some(format!("node {node}, which is verifying its data")),
        ScrubState::Unreachable { error } => Some(format!("node {node}, which is unreachable: {}", printable(error))),
        _ => None,
    });
    format!("waiting for {}", waits.collect::<Vec<_>>().join("; "))
}

/// Succeeds if every node has finished the scrub that this command started, and has no corruption left.
fn verdict(scrub: &ClusterScrub, started: &[NodeId]) -> Result<(), Failure> {
    for NodeScrub { node, state } in &scrub.nodes {
        let problem = match state {
            ScrubState::Finished(report) if report.index_corrupt => "a corrupt index",
            ScrubState::Finished(report) if report.without_copy > 0 => {
                "corrupt records of which no node has an intact copy"
            }
            ScrubState::Finished(report) if report.corrupt > 0 => {
                "corrupt records that are not repaired yet, but a copy may exist"
            }
            ScrubState::Finished(report) if !report.damage.is_empty() => "found that the backup is incomplete",
            _ => continue,
        };
        let message = format!("node {node} has {problem}: see docs/operations/recovery.md#corruption");
        return Err(Failure::refused("corrupt", message));
    }
    let is_verified = |node: &NodeScrub| matches!(node.state, ScrubState::Finished(_)) && started.contains(&node.node);
    match scrub.nodes.iter().find(|node| !is_verified(node)) {
        Some(NodeScrub { node, .. }) => {
            let message = format!("node {node} was not verified; run the scrub again when it is available");
            Err(Failure::refused("scrub_incomplete", message))
        }
        None => unverified_groups(scrub).map_or(Ok(()), |message| {
            let message = format!("{message}; run the scrub again when they have leaders");
            Err(Failure::refused("scrub_incomplete", message))
        }),
    }
}

fn cells(scrub: &NodeScrub, has_started: bool) -> Vec<String> {
    let node = format!("node {}", scrub.node);
    let reason = match &scrub.state {
        ScrubState::Unreachable { error } | ScrubState::Failed { error } => error,
        ScrubState::Unknown => "it reports an unknown state",
        // Its result is of an earlier request.
        _ if !has_started => "it was unreachable when the scrub began",
        ScrubState::Finished(report) => {
            return vec![
                node,
                format!("verified {}", size(report.bytes)),
                format!("found {}", report.found),
                format!("repaired {}", report.repaired),
                format!("corrupt {}", report.corrupt),
            ];
        }
        ScrubState::Idle | ScrubState::Running => "it restarted during the scrub",
    };
    vec![node, format!("not verified: {reason}")]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_waiting_scrub_names_the_unfinished_nodes() {
        let nodes = json!([
            { "node": 1, "state": "running" },
            { "node": 2, "state": "idle" },
            { "node": 3, "state": "unreachable", "error": "connection refused" },
        ]);
        let nodes: Vec<NodeScrub> = serde_json::from_value(nodes).unwrap();
        assert_eq!(
            waiting_for(nodes.iter()),
            "waiting for node 1, which is verifying its data; node 3, which is unreachable: connection refused"
        );
    }

    #[test]
    fn every_group_must_be_verified_in_the_s3_bucket() {
        let finished = |node, skipped: Value| json!({ "node": node, "state": "finished", "segments": 1, "bytes": 9, "found": 0, "repaired": 0, "corrupt": 0, "skipped_groups": skipped });
        for (skipped, is_named, succeeds) in [(json!([0]), false, true), (json!([0, 1]), true, false)] {
            let body = json!({ "supports_objects": true, "nodes": [finished(1, json!([1])), finished(2, skipped)] });
            let scrub = serde_json::from_value(body.clone()).unwrap();
            assert_eq!(unverified_groups(&scrub).is_some(), is_named, "{body}");
            assert_eq!(verdict(&scrub, &[NodeId(1), NodeId(2)]).is_ok(), succeeds, "{body}");
        }
    }

    #[test]
    fn a_scrub_succeeds_only_if_every_node_is_verified_and_intact() {
        let finished = |node, corrupt| json!({ "node": node, "state": "finished", "segments": 1, "bytes": 9, "found": 3, "repaired": 2, "corrupt": corrupt });
        let table = [
            // node 2, the nodes that started, the error code
            (finished(2, 0), &[1, 2][..], None),
            (finished(2, 1), &[1, 2], Some("corrupt")),
            (finished(2, 0), &[1], Some("scrub_incomplete")),
            (json!({ "node": 2, "state": "idle" }), &[1, 2], Some("scrub_incomplete")),
            (json!({ "node": 2, "state": "later" }), &[1], Some("scrub_incomplete")),
        ];
        for (second, started, expected) in table {
            let body = json!({ "supports_objects": true, "nodes": [finished(1, 0), second] });
            let failure = verdict(
                &serde_json::from_value(body.clone()).unwrap(),
                &started.iter().copied().map(NodeId).collect::<Vec<_>>(),
            )
            .err();
            let code = failure.map(|failure| failure.to_json()["code"].clone());
            assert_eq!(code, expected.map(Value::from), "{body}");
        }
    }
}
