//! Placement in `/metrics`, from the roster that this node follows. A scrape asks no other node.

use std::sync::Arc;

use node_dataplane::service::Service;
use node_membership::cluster::roster::Roster;

use super::placement::{received_bytes, tolerated_zone_failures};
use crate::{
    admin::exposition::{self, Metric, Samples, metric_table},
    operations::{Operations, planner::shortfalls},
};

const METRICS: &[Metric<Source>] = metric_table! {
    Gauge "holdfast_node_info" "Always 1; the role and the zone are labels." |source| {
        let server = &source.service.config.server;
        let labels = vec![("role", server.role.name().to_owned()), ("zone", server.zone.clone().unwrap_or_default())];
        Samples::labelled([(labels, 1)])
    };
    Gauge "holdfast_placement_moves" "Replicas that are being moved, added or removed in the cluster."
        |source| source.of_roster(|roster| roster.moves().count());
    Gauge "holdfast_placement_received_bytes" "Stream bytes that have arrived of a replica that is moving to this node."
        |source| source.received_bytes();
    Gauge "holdfast_placement_unsatisfied" "Placement goals that the cluster's nodes and zones do not allow."
        |source| source.of_roster(|_| source.unsatisfied);
    Gauge "holdfast_placement_tolerated_zone_failures" "Zones that may fail before a group loses its quorum; 0 without zones."
        |source| source.of_roster(|roster| source.tolerated_zone_failures(roster));
};

/// What the metrics are sampled from.
struct Source {
    service: Arc<Service>,
    /// Absent until the node has joined a cluster.
    roster: Option<Arc<Roster>>,
    unsatisfied: usize,
}

impl Operations {
    /// Adds the metrics about placement to a page.
    pub fn write_metrics(&self, page: &mut String) {
        let first = || self.service.membership.first_roster().map(Arc::new);
        let roster = self.followed().or_else(first);
        let unsatisfied = |roster: &Roster| shortfalls(roster, &self.facts(roster)).len();
        let source = Source {
            service: self.service.clone(),
            unsatisfied: roster.as_deref().map_or(0, unsatisfied),
            roster,
        };
        exposition::write(page, METRICS, &source);
    }
}

impl Source {
    fn of_roster(&self, value: impl Fn(&Roster) -> usize) -> Samples {
        Samples::optional(self.roster.as_deref().map(value))
    }

    fn received_bytes(&self) -> Samples {
        let groups = &self.service.groups;
        let moves = self.roster.iter().flat_map(|roster| roster.moves());
        let arriving = moves.filter(|(_, step)| step.to == Some(self.service.config.server.node_id));
        Samples::labelled(arriving.map(|(group, _)| {
            let hot_bytes = groups.view(group).tier_sizes().hot_bytes;
            let received = received_bytes(hot_bytes, groups.status_of(group).incoming_bytes);
            (vec![("group", group.to_string())], received)
        }))
    }

    fn tolerated_zone_failures(&self, roster: &Roster) -> usize {
        let groups = &self.service.groups;
        let reachable = self.service.leaders.reachable();
        let voters = groups.ids().map(|group| (groups.voter_sets(group), reachable.clone()));
        tolerated_zone_failures(roster, voters).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../../docs/reference/metrics.md"));
    }
}
