//! Events about the leaders of groups.

use std::time::Duration;

use net::rt::{self, Either, Instant};
use node_dataplane::service::Service;
use node_model::ids::{GroupId, NodeId};
use node_raftstore::replication;

use super::change::{Change, Changed};

/// How long a group is without a leader before that is logged; two election timeouts if they are longer.
const GRACE: Duration = Duration::from_secs(2);

/// Logs changes of leadership until it is dropped.
pub(super) async fn watch(service: &Service) {
    let mut changes = service.groups.leader_changes();
    let grace = GRACE.max(service.config.raft.election_max * 2);
    let mut groups: Vec<Leadership> = service.groups.ids().map(|_| Leadership::new(grace)).collect();
    let leader = |group: GroupId| match service.groups.leader(group) {
        replication::Leader::ThisNode => Some(service.config.server.node_id),
        replication::Leader::Other { node } => Some(node.node()),
        replication::Leader::Unknown => None,
    };
    let count = service.groups.count();
    let mut changed = 0..count;
    loop {
        let now = Instant::now();
        for number in changed.map(GroupId) {
            // The replicas report the leader of a group. The term and the changes of an idle Raft instance say nothing about it.
            if !service.groups.is_local(number) {
                groups[number.index()] = Leadership::new(grace);
            } else if let Some(changed) = groups[number.index()].update(leader(number), now) {
                log(&changed, number, service.groups.status_of(number).term);
            }
        }
        let due = groups.iter().filter_map(Leadership::due).min();
        let next = match due {
            Some(due) => rt::race(changes.changed(), rt::sleep_until(due)).await,
            None => Either::Left(changes.changed().await),
        };
        changed = match next {
            Either::Left(GroupId(number)) => number..number + 1,
            Either::Right(()) => 0..count,
        };
    }
}

/// The leader of a group, as logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leader {
    /// Not known yet since the start.
    Unknown,
    Node(NodeId),
    /// There has been none for longer than an election takes.
    Missing,
}

/// The leadership of one group.
struct Leadership {
    leader: Change<Leader>,
    missing_since: Option<Instant>,
    grace: Duration,
}

impl Leadership {
    fn new(grace: Duration) -> Self {
        Self {
            leader: Change::new(Leader::Unknown),
            missing_since: None,
            grace,
        }
    }

    /// Takes the present leader, and returns what is to be logged.
    fn update(&mut self, leader: Option<NodeId>, now: Instant) -> Option<Changed<Leader>> {
        let leader = match leader {
            Some(node) => {
                self.missing_since = None;
                Leader::Node(node)
            }
            None if now >= *self.missing_since.get_or_insert(now) + self.grace => Leader::Missing,
            None => self.leader.seen(),
        };
        self.leader.update(leader, now)
    }

    /// When to update again though nothing changes.
    fn due(&self) -> Option<Instant> {
        let grace_ends = self.missing_since.map(|since| since + self.grace);
        let grace_ends = grace_ends.filter(|_| self.leader.seen() != Leader::Missing);
        grace_ends.into_iter().chain(self.leader.due()).min()
    }
}

fn log(changed: &Changed<Leader>, group: GroupId, term: u64) {
    let group = group.0;
    let from = match changed.from {
        Leader::Node(node) => Some(node.0),
        Leader::Unknown | Leader::Missing => None,
    };
    match changed.to {
        Leader::Unknown => {}
        // The nodes of a new cluster start one after the other.
        Leader::Missing if term == 0 => {
            tracing::info!(event = "group_has_no_leader", group, term, "group has no leader")
        }
        Leader::Missing => tracing::warn!(
            event = "group_has_no_leader",
            group,
            last = from,
            term,
            "group has no leader"
        ),
        Leader::Node(NodeId(leader)) if changed.from == Leader::Missing => tracing::info!(
            event = "group_serves_again",
            group,
            leader,
            term,
            "group has a leader again"
        ),
        Leader::Node(NodeId(to)) => tracing::info!(
            event = "leader_changed",
            group,
            from,
            to,
            term,
            changes = changed.changes,
            "leader changed"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn an_election_is_one_event_and_a_longer_pause_two() {
        let mut group = Leadership::new(GRACE);
        let mut look = |leader, ms| {
            let event = group.update(leader, at(ms));
            (event, group.due())
        };
        assert_eq!(look(None, 0), (None, Some(at(2_000))), "it has just started");
        let changed = |from, to| {
            let changes = None;
            Some(Changed { from, to, changes })
        };
        let node = Leader::Node;
        assert_eq!(
            look(Some(NodeId(1)), 100),
            (changed(Leader::Unknown, node(NodeId(1))), None)
        );
        assert_eq!(look(None, 5_000), (None, Some(at(7_000))));
        assert_eq!(
            look(Some(NodeId(2)), 6_000),
            (changed(node(NodeId(1)), node(NodeId(2))), None)
        );
        assert_eq!(look(None, 10_000), (None, Some(at(12_000))));
        assert_eq!(look(None, 12_000), (changed(node(NodeId(2)), Leader::Missing), None));
        assert_eq!(look(None, 13_000), (None, None), "it is logged once");
        assert_eq!(
            look(Some(NodeId(2)), 14_000),
            (changed(Leader::Missing, node(NodeId(2))), None)
        );
    }

    #[test]
    fn a_group_that_never_had_a_leader_is_logged() {
        let mut group = Leadership::new(GRACE);
        assert_eq!(group.update(None, at(0)), None);
        let missing = Changed {
            from: Leader::Unknown,
            to: Leader::Missing,
            changes: None,
        };
        assert_eq!(group.update(None, at(2_000)), Some(missing));
    }
}
