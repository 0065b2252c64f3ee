//! A cluster at rest: nothing is left that nothing refers to, and nothing stays reserved.

use std::collections::{BTreeMap, BTreeSet};

use node::Node;

use super::Cluster;

/// How many transfers of snapshots have begun, by node, incarnation and group.
pub type Transfers = BTreeMap<(u32, u64, u32), u64>;

impl Cluster {
    /// How many transfers of snapshots each running replica has begun to receive.
    #[must_use]
    pub fn transfers(&self) -> Transfers {
        let nodes = self.members().filter_map(|machine| Some((machine, machine.node()?)));
        let begun = nodes.flat_map(|(machine, node)| {
            let groups = node.groups().status().into_iter();
            groups.map(|status| {
                (
                    (machine.id, machine.incarnation(), status.group.0),
                    status.snapshots_begun,
                )
            })
        });
        begun.collect()
    }

    /// What running nodes keep, though nothing refers to it. It may be about to be deleted, so ask again.
    #[must_use]
    pub fn leftover(&self) -> Option<String> {
        self.members().find_map(|machine| {
            let node = machine.node()?;
            let leftover = match node.groups().leftover() {
                Ok(leftover) => leftover.or_else(|| self.unpurged_log(&node))?,
                Err(error) => format!("cannot read the index: {error}"),
            };
            Some(format!("n{}: {leftover}", machine.id))
        })
    }

    /// A log with more flushed entries than `raft.keep_entries`. At rest, neither a follower nor the backup needs them.
    fn unpurged_log(&self, node: &Node) -> Option<String> {
        let limit = self.0.shape.config.raft.keep_entries;
        node.groups().status().into_iter().find_map(|status| {
            let first = status.purged.map_or(0, |purged| purged.index + 1);
            let kept = (status.flushed?.index + 1).saturating_sub(first);
            let group = status.group;
            (kept > limit).then(|| {
                format!("group {group}: the log has {kept} flushed entries, but `raft.keep_entries` is {limit}")
            })
        })
    }

    /// Whether a node is stopping in an orderly way, and still runs.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.members().any(|machine| machine.state().is_stopping)
    }

    /// What requests of clients hold now, by node and kind. Without any, each kind is free at some moment.
    #[must_use]
    pub fn reserved(&self) -> BTreeSet<(u32, &'static str)> {
        let nodes = self.members().filter_map(|machine| Some((machine.id, machine.node()?)));
        let taken = nodes.flat_map(|(id, node)| {
            let all = node.reservations().into_iter().filter(|(_, taken)| *taken > 0);
            all.map(move |(kind, _)| (id, kind))
        });
        taken.collect()
    }
}
