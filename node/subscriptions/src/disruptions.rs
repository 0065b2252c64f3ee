//! Detects failovers and outages of the cluster, so that the wakes that they break are not charged to their streams.
//!
//! When in doubt it reports a disruption, which only gives a stream one more attempt.

use std::{sync::Arc, time::Duration};

use net::rt::{Instant, Mutex};
use node_dataplane::service::leaders::Leaders;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::subscription::Lease;
use node_raftstore::replication::Leader;

/// The shortest interval between two routine samples.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

/// A longer interval between two samples means that this node was frozen.
const GAP_MAX: Duration = Duration::from_secs(2);

/// The wall clock has jumped if it has gained so much on the monotonic clock, in milliseconds.
const CLOCK_JUMP_MS: u64 = 500;

/// The state of the cluster, as this node sees it.
struct Sample {
    at: Instant,
    wall_clock_ms: u64,
    term: Option<u64>,
    leaders: Vec<Leader>,
    connected: Vec<MemberId>,
}

impl Sample {
    fn take(cluster: &Leaders, group: GroupId) -> Self {
        let Leaders { groups, peers, .. } = cluster;
        Self {
            at: Instant::now(),
            wall_clock_ms: groups.wall_clock_ms(),
            term: groups.leading_term(group),
            leaders: groups.ids().map(|group| groups.leader(group)).collect(),
            connected: peers
                .known()
                .into_keys()
                .filter(|peer| peers.is_connected(*peer))
                .collect(),
        }
    }

    fn continues(&self, earlier: &Self) -> bool {
        let gap = self.at - earlier.at;
        let has_jumped =
            self.wall_clock_ms.saturating_sub(earlier.wall_clock_ms) > gap.as_millis() as u64 + CLOCK_JUMP_MS;
        let is_same =
            self.term == earlier.term && self.leaders == earlier.leaders && self.connected == earlier.connected;
        is_same && gap <= GAP_MAX && !has_jumped
    }
}

#[derive(Default)]
struct State {
    last: Option<Sample>,
    /// The end of the group's log at the last disruption.
    disrupted_index: u64,
}

/// The disruptions that concern the wakes of one group.
pub(super) struct Disruptions {
    cluster: Arc<Leaders>,
    group: GroupId,
    state: Mutex<State>,
}

impl Disruptions {
    /// The start of the node is the first disruption.
    pub(super) fn new(cluster: Arc<Leaders>, group: GroupId) -> Self {
        let disruptions = Self {
            cluster,
            group,
            state: Mutex::default(),
        };
        disruptions.record();
        disruptions
    }

    /// Records a disruption of all wakes that have begun so far.
    pub(super) fn record(&self) {
        let last_entry = self.cluster.groups.last_entry(self.group);
        self.state.acquire().disrupted_index = last_entry.map_or(0, |entry| entry.index);
    }

    /// The leader calls this at least once a second while it has work.
    pub(super) fn monitor(&self) {
        let sampled_at = self.state.acquire().last.as_ref().map(|last| last.at);
        if sampled_at.is_none_or(|at| at.elapsed() >= SAMPLE_EVERY) {
            self.sample();
        }
    }

    /// Forgets the last sample after the group was idle, so that the gap is not taken for a freeze.
    pub(super) fn reset(&self) {
        self.state.acquire().last = None;
    }

    fn sample(&self) {
        let sample = Sample::take(&self.cluster, self.group);
        let has_quorum = self.cluster.groups.time_since_quorum(self.group) < self.cluster.config.raft.election_min;
        let is_continuous = self
            .state
            .acquire()
            .last
            .as_ref()
            .is_none_or(|last| sample.continues(last));
        if sample.term.is_none() || !has_quorum || !is_continuous {
            self.record();
        }
        self.state.acquire().last = Some(sample);
    }

    /// Whether there has been a disruption since a wake began.
    pub(super) fn overlap(&self, lease: &Lease) -> bool {
        self.sample();
        let (groups, index) = (&self.cluster.groups, lease.wake.snapshot_index);
        // A replica that looked idle may have applied the wake only after its election.
        let entry = groups.log_entry(self.group, index);
        let is_inherited = entry.is_some_and(|entry| Some(entry.term) != groups.leading_term(self.group));
        is_inherited || index <= self.state.acquire().disrupted_index
    }
}
