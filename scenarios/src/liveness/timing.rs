//! Time limits, in terms of the settings of the nodes and of the simulation. All are in nanoseconds.

use std::time::Duration;

use node::config::Raft;

use crate::fault_scope::Kind;
use crate::finding::nanos;
use crate::scenario::Scenario;
use crate::transport::LINGER_MAX;

pub(super) const MS: u64 = 1_000_000;

/// The interval of observations.
pub(super) const OBSERVATION: u64 = 400 * MS;

/// How long peers take to reconnect.
const RECONNECTION: u64 = 1200 * MS;

/// The longest pause between two retransmissions of TCP. It is at most as long as the packets were blocked.
const RETRANSMISSION: u64 = 2000 * MS;

/// How long a node takes to abandon a silent connection.
const SILENCE: u64 = 4000 * MS;

/// How long a stalled disk operation lasts, and a node takes to notice free space.
const DISK_RECOVERY: u64 = 2000 * MS;

/// How long a node takes to fetch what it has missed, besides [`CATCH_UP_ROUNDS`] times the slack.
const CATCH_UP: u64 = 2000 * MS;
const CATCH_UP_ROUNDS: u64 = 8;

/// The most messages, one after the other, in an election and a request. A new leader may need 16 round trips to find the end of a
/// follower's log, but a message takes half of its longest delay on average.
const MESSAGES: u32 = 32;

/// The most tasks that are held at a lock in an election or a request: three on each of two nodes.
const HOLDS: u32 = 6;

/// The time for disk operations and polling intervals in an election or a request.
const PROCESSING: Duration = Duration::from_millis(150);

/// The time for a leadership transfer, and for the longest pause between two attempts to reach the leader.
const RETRIES: Duration = Duration::from_millis(400);

/// The time limits of a run.
#[derive(Clone)]
pub(crate) struct Timing {
    raft: Raft,
    nodes: u32,
    /// Whether the host of a crashed process refuses connections.
    pub(super) refuses_connections: bool,
    /// What the network, the disks and the scheduler may add to an election or a request without any fault.
    pub(super) slack: u64,
    /// Whether the followers of a crashed leader hear of each other's candidacy before their own turn.
    has_fast_links: bool,
}

impl Timing {
    /// `is_default`: whether the default engine runs it.
    pub(crate) fn of(scenario: &Scenario, is_default: bool) -> Self {
        let (link, options) = (scenario.net.link, &scenario.engine);
        let mut message = link.latency + link.jitter + options.tick + options.defer_max / 4;
        // A message may wait for the window, and may fill it itself.
        message += (link.latency + link.jitter + options.tick).mul_f64(2.0 * scenario.net.small_windows);
        if options.suspend > 0.0 {
            message += options.defer_max + options.stall_max;
        }
        if !is_default {
            // Their timers have a resolution of 1 ms, and their links a latency of their own.
            message += Duration::from_millis(10);
        }
        let linger = LINGER_MAX * u32::from(scenario.actors.contains(&crate::actor::Actor::Batches));
        Self {
            raft: scenario.shape.config.raft.clone(),
            nodes: scenario.shape.nodes,
            refuses_connections: is_default,
            has_fast_links: (message + options.defer_max + options.hold_max) * 8
                < scenario.shape.config.raft.heartbeat / 5,
            slack: nanos(PROCESSING + linger + message * MESSAGES + options.hold_max * HOLDS),
        }
    }

    /// How long a request may take to find a new leader.
    pub(super) fn response(&self) -> u64 {
        nanos(RETRIES) + self.slack
    }

    /// How long after its repair a fault that has lasted so long can still affect a node.
    pub(super) fn settling(&self, kind: Kind, lasted: u64) -> u64 {
        RECONNECTION
            + match kind {
                Kind::Stopped | Kind::Crashed | Kind::Slow | Kind::Absent => 0,
                Kind::Degraded => DISK_RECOVERY,
                // The other engines drop packets instead of sending them again.
                _ if !self.refuses_connections => SILENCE,
                Kind::Unreachable | Kind::Partitioned | Kind::PeerLinks => lasted.min(RETRANSMISSION),
                Kind::Links => RETRANSMISSION,
            }
    }

    /// How long a node may take to catch up with groups that have leaders.
    pub(super) fn catch_up(&self) -> u64 {
        CATCH_UP + CATCH_UP_ROUNDS * self.slack
    }

    /// How long a healthy quorum may take to elect a leader, whatever state faults have left it in.
    pub(super) fn elections(&self) -> u64 {
        self.leader_change() + 2 * (nanos(self.raft.election_max) + self.slack)
    }

    /// How long a group may be without a serving leader after such a failure of its leader. `None` if no time is documented. See "When a
    /// leader fails" in `docs/operations/clusters.md`.
    pub(super) fn failover(&self, kind: Kind) -> Option<u64> {
        let raft = &self.raft;
        let first = match kind {
            // A failed transfer is repeated after a heartbeat interval.
            Kind::Stopped => raft.heartbeat,
            // The followers campaign one after the other.
            Kind::Crashed if self.refuses_connections => raft.election_min + raft.heartbeat / 5 * self.nodes,
            Kind::Crashed | Kind::Unreachable | Kind::Partitioned => raft.election_max * 2,
            Kind::PeerLinks | Kind::Links | Kind::Slow | Kind::Degraded | Kind::Absent => return None,
        };
        // Followers that time out at random, or cannot take turns, may split the vote.
        let is_ordered = matches!(kind, Kind::Stopped | Kind::Crashed) && self.refuses_connections;
        let split_votes = u64::from(!is_ordered) + u64::from(!self.has_fast_links);
        Some(nanos(first) + self.slack + split_votes * (nanos(raft.election_max) + self.slack))
    }

    /// How long after its cause a leader change may happen: the followers' timeouts, and one split vote.
    pub(super) fn leader_change(&self) -> u64 {
        nanos(self.raft.election_max * 3)
    }

    /// How long a node that has just started does not vote.
    pub(super) fn first_vote(&self) -> u64 {
        nanos(self.raft.election_min)
    }
}
