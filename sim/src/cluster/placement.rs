//! Placement of a simulated cluster: how many replicas its groups have, and the zones and roles of its nodes.

use std::time::Duration;

use node::config::{Config, NodeRole, VOTERS_DEFAULT};
use serde::{Deserialize, Serialize};

use super::Shape;

/// Settings that decide where replicas are. By default, every node that is bootstrapped votes in every group.
///
/// The machines are, in this order: storage nodes, spare machines for more of them, learners, and edge nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Placement {
    /// `cluster.voters`; 0: as many as there are storage nodes at first, and at least three.
    pub voters: u32,
    /// Over how many zones the machines are dealt; 0: none has a zone.
    pub zones: u32,
    /// How many machines are spare at first.
    pub spare: u32,
    /// How many machines run learners.
    pub learners: u32,
    /// How many machines run edge nodes.
    pub edges: u32,
    /// `cluster.repair_after` in milliseconds; 0: its default.
    pub repair_after_ms: u64,
}

impl std::fmt::Display for Placement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = [
            ("voters", self.voters.into()),
            ("zones", self.zones.into()),
            ("spare", self.spare.into()),
            ("learners", self.learners.into()),
            ("edges", self.edges.into()),
            ("repair_after_ms", self.repair_after_ms),
        ];
        let set = counts.into_iter().filter(|(_, count)| *count > 0);
        let words: Vec<String> = set.map(|(name, count)| format!("{name}: {count}")).collect();
        f.write_str(&words.join(", "))
    }
}

impl Shape {
    /// How many machines run storage nodes, or are spare.
    #[must_use]
    pub fn storage_machines(&self) -> u32 {
        self.nodes - self.placement.learners - self.placement.edges
    }

    /// Whether a machine is spare when the cluster starts.
    #[must_use]
    pub fn begins_spare(&self, id: u32) -> bool {
        let storage = self.storage_machines();
        self.begins_alone && id > 1 || (storage - self.placement.spare + 1..=storage).contains(&id)
    }

    /// `cluster.voters`.
    #[must_use]
    pub fn voters(&self) -> u32 {
        let initial = (1..=self.storage_machines()).filter(|id| !self.begins_spare(*id));
        match self.placement.voters {
            // The setting is odd.
            0 => VOTERS_DEFAULT.max(initial.count() | 1) as u32,
            voters => voters,
        }
    }

    /// Whether a group may have fewer replicas than the cluster has nodes, or nodes that never vote.
    #[must_use]
    pub fn is_spread(&self) -> bool {
        self.nodes > self.voters().min(self.storage_machines())
    }

    /// The role that the node on a machine is deployed with.
    #[must_use]
    pub fn role_of(&self, id: u32) -> NodeRole {
        match id.saturating_sub(self.storage_machines()) {
            0 => NodeRole::Storage,
            nth if nth <= self.placement.learners => NodeRole::Learner,
            _ => NodeRole::Edge,
        }
    }

    /// The zone of a machine, from 0.
    #[must_use]
    pub fn zone_of(&self, id: u32) -> Option<u32> {
        (id - 1).checked_rem(self.placement.zones)
    }

    /// Writes the placement into the configuration of a node.
    pub(super) fn place(&self, id: u32, config: &mut Config) {
        config.server.zone = self.zone_of(id).map(|zone| format!("zone-{zone}"));
        if let Some(cluster) = &mut config.cluster {
            cluster.voters = self.voters().into();
            if self.placement.repair_after_ms > 0 {
                cluster.repair_after = Duration::from_millis(self.placement.repair_after_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_are_storage_nodes_then_spare_then_learners_then_edges() {
        let mut shape = Shape::of(6, 2);
        assert!(!shape.is_spread());
        shape.placement = Placement {
            spare: 1,
            learners: 1,
            edges: 1,
            ..Placement::default()
        };
        let machine = |id| (shape.role_of(id), shape.begins_spare(id));
        let expected = [
            (NodeRole::Storage, false),
            (NodeRole::Storage, true),
            (NodeRole::Learner, false),
            (NodeRole::Edge, false),
        ];
        assert_eq!([3, 4, 5, 6].map(machine), expected);
        assert_eq!((shape.voters(), shape.is_spread()), (3, true));
    }
}
