//! A cluster at rest: nothing is left that nothing refers to, and nothing stays reserved.

use std::io;

use node::Node;
use node::ids::GroupId;
use node::replication::GroupView;

use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::invariant::{no_fork_leaks, no_subscription_leaks};

/// Why the state of all groups cannot be inspected.
pub(super) const NO_HOLDER: &str = "a group has no replica on any running node";

/// What running nodes keep, though nothing refers to it. It may be about to be deleted, so ask again.
#[must_use]
pub fn leftover(cluster: &Cluster) -> Option<String> {
    cluster.running().find_map(|(id, node)| {
        let leftover = match super::leftovers::first_on(node.groups()) {
            Ok(leftover) => leftover.or_else(|| unpurged_log(cluster, &node))?,
            Err(error) => format!("cannot read the index: {error}"),
        };
        Some(format!("n{id}: {leftover}"))
    })
}

/// A log with more flushed entries than `raft.keep_entries`. At rest, neither a follower nor the backup needs them.
fn unpurged_log(cluster: &Cluster, node: &Node) -> Option<String> {
    let limit = cluster.settings().raft.keep_entries;
    node.groups().status().into_iter().find_map(|status| {
        let first = status.purged.map_or(0, |purged| purged.index + 1);
        let kept = (status.flushed?.index + 1).saturating_sub(first);
        let group = status.group;
        (kept > limit)
            .then(|| format!("group {group}: the log has {kept} flushed entries, but `raft.keep_entries` is {limit}"))
    })
}

/// State that failed forks have left on running nodes, and that is still to be cleaned up.
#[must_use]
pub fn leaked_fork_state(cluster: &Cluster) -> Option<String> {
    cluster.machines().iter().find_map(|machine| {
        let Some(holders) = holders_for(cluster, &machine.node()?) else {
            return Some(NO_HOLDER.into());
        };
        let views = Vec::from_iter(holders.iter().map(|(group, it)| it.groups().view(*group)));
        let left = match GroupView::cross_group_state_of(&views) {
            Ok(cross_group_state) => no_fork_leaks(&cross_group_state)?,
            Err(error) => format!("cannot read the fork state: {error}"),
        };
        Some(format!("n{}: {left}", machine.id))
    })
}

/// For each group, a running node that has its rows: this one if it does. `None` if some group has no such node.
pub(super) fn holders_for(cluster: &Cluster, node: &Node) -> Option<Vec<(GroupId, Node)>> {
    let holder = |group| {
        let others = cluster.members().filter_map(Machine::node);
        let mut nodes = std::iter::once(node.clone()).chain(others);
        Some((group, nodes.find(|node| node.groups().is_local(group))?))
    };
    node.groups().ids().map(holder).collect()
}

/// State of subscriptions on running nodes that is still to be cleaned up.
#[must_use]
pub fn leaked_subscription_state(cluster: &Cluster) -> Option<String> {
    cluster.members().find_map(|machine| {
        let Some(holders) = holders_for(cluster, &machine.node()?) else {
            return Some(NO_HOLDER.into());
        };
        let rows_of =
            |(group, holder): &(GroupId, Node)| Ok(holder.groups().subscription_rows()?.swap_remove(group.index()));
        let left = match holders.iter().map(rows_of).collect::<io::Result<Vec<_>>>() {
            Ok(rows) => no_subscription_leaks(&rows)?,
            Err(error) => format!("cannot read the subscriptions: {error}"),
        };
        Some(format!("n{}: {left}", machine.id))
    })
}
