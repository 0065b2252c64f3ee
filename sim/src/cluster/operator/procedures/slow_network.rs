//! A network that is slow, but works: it may delay recovery, and must not prevent it. No other faults are injected meanwhile.

use std::time::Duration;

use futures_util::future::join_all;

use super::availability::{QUORUM_LIVENESS, after_redirect, expect_writes};
use super::probe::{Probe, WRITE_TIMEOUT};
use crate::cluster::Cluster;
use crate::cluster::fault::{Fault, Target};
use crate::cluster::operator::{Operator, Outcome, POLL, require};

/// The property that a replica catches up at no less than half the bandwidth of its link.
const CATCH_UP_LIVENESS: &str = "catch-up-liveness";

/// The backlog of the replica: as many appends of this size as its link carries in this many seconds.
const APPEND_BYTES: u64 = 32 << 10;
const BACKLOG_SECONDS: u64 = 10;

/// How many election timeouts the start of the node and changes of leaders may add.
const SLACK_ELECTIONS: u32 = 4;

/// A node misses writes to all groups, and returns behind a bottleneck.
pub(crate) async fn slow_catch_up(operator: Operator, target: Target, per_second: u64) -> Outcome {
    operator.require_redundancy()?;
    require(!operator.repairs_itself(), "the node would lose its replicas")?;
    let max_body = operator.settings().http.max_body;
    require(max_body >= APPEND_BYTES, "appends are too small")?;
    operator.quiesce().await;
    let id = operator.one_of(&operator.storage_nodes(), &target);
    // Clients share the link, and a Raft snapshot also carries what they wrote before.
    let traffic = operator.links().traffic().map_or(0, |(_, bytes)| bytes);
    let per_second_of_others = traffic / operator.now_ns().div_ceil(1_000_000_000) + traffic / BACKLOG_SECONDS / 4;
    operator.shut_down(id).await;
    let others = operator.shuffled(operator.deployed_except(&[id]));
    expect_writes(&operator, QUORUM_LIVENESS, &format!("n{id} is down"), &others).await;
    let groups = operator.shape().groups;
    let appends = per_second * BACKLOG_SECONDS / APPEND_BYTES / u64::from(groups);
    join_all((0..groups).map(|group| write_backlog(&operator, others[0], group, appends))).await;
    // For the log to be purged, if the settings allow that.
    operator.sleep(operator.settings().index.flush_interval * 2).await;

    let marks = operator.state().applied_marks.clone();
    let target = Target::node(id);
    let per_second = per_second.max(per_second_of_others * 2);
    operator.perform(Fault::Bottleneck { target, per_second });
    operator.machine(id).state().is_held = false;
    operator.boot(id);
    let within = Duration::from_secs(2 * BACKLOG_SECONDS) + operator.settings().raft.election_max * SLACK_ELECTIONS;
    let mut waited = Duration::ZERO;
    while let Some(reason) = operator.first_unsettled(&marks) {
        if waited > within {
            let because =
                format!("after {within:?} at {per_second} B/s, for a backlog of {BACKLOG_SECONDS} s: {reason}");
            operator.report(CATCH_UP_LIVENESS, because);
            break;
        }
        operator.wait_for(reason).await;
        waited += POLL;
    }
    operator.repair_network();
    Ok(())
}

/// A write that fails only shortens the backlog.
async fn write_backlog(cluster: &Cluster, through: u32, group: u32, appends: u64) {
    for _ in 0..appends {
        let probe = Probe::new(cluster, "backlog", group);
        let write = |node| probe.write(node, APPEND_BYTES as usize, WRITE_TIMEOUT);
        let receiver = after_redirect(cluster, through, group);
        cluster.on_node(receiver, "backlog", write).await;
    }
}

/// All nodes restart, and so forget the addresses that they have resolved, while every lookup takes `by`.
pub(crate) async fn restart_with_slow_dns(operator: Operator, by: Duration) -> Outcome {
    operator.quiesce().await;
    let nodes = operator.deployed();
    let target = Target::Nodes(nodes.clone());
    operator.perform(Fault::SlowDns { target, by });
    nodes.iter().for_each(|id| operator.kill_somehow(*id));
    nodes.iter().for_each(|id| operator.boot(*id));
    // One lookup for the probe of its own address, and one for its peers.
    operator.sleep(by * 2).await;
    let failure = format!("all nodes restarted, and name lookups take {by:?}");
    expect_writes(&operator, QUORUM_LIVENESS, &failure, &nodes).await;
    operator.repair_network();
    Ok(())
}
