//! The time of the groups, compared with the true time.

use node::Node;

use crate::clock::EPOCH_MS;
use crate::cluster::Cluster;
use crate::invariant::{Violation, group_time_accuracy::group_time_accuracy};

/// The tolerated difference between clocks, and the largest jump that a node does not notice.
const TOLERANCE_MS: u64 = 5000 + 1000;

/// Checks the groups of a node. The guarantee requires two voters in each group.
pub(super) fn check_group_times(cluster: &Cluster, node: &Node) -> Result<(), Violation> {
    let now_ms = cluster.now_ns() / 1_000_000;
    let ahead_ms = |group| node.groups().view(group).now_ms().saturating_sub(EPOCH_MS + now_ms);
    let latest = node.groups().ids().map(|group| (ahead_ms(group), group)).max();
    let Some((ahead_ms, group)) = latest.filter(|(ms, _)| *ms > 0 && !cluster.checks().has_had_sole_voter) else {
        return Ok(());
    };
    let largest_ms = |track: Vec<(u64, i64)>| track.iter().fold(0, |most, (_, ms)| ms.unsigned_abs().max(most));
    let errors_ms = cluster.clocks().into_iter().map(largest_ms).collect();
    // A comparison is as uncertain as it is slow, and an isolated node does not notice a drift of up to 1 %.
    let margin_ms = TOLERANCE_MS + node.service().config.raft.rpc_deadline.as_millis() as u64 + now_ms / 100;
    group_time_accuracy(group.0, ahead_ms, errors_ms, margin_ms)
}
