//! Reachability of groups: since when this node has not reached a group's leader, or has led the group without a majority.
//!
//! A group is reachable when its leader answers a request for a read index, which needs a majority. Requests wait for an election
//! that is under way. Once a group has been unreachable for longer than elections take, waiting requests and linearizable live reads
//! end, and new ones get one short attempt.
//!
//! Requests note their failures. [`watch`] probes such groups until they are back, and looks for signs of an outage that no request
//! has met yet. A healthy group is not probed.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::{join_all, join3};
use net::rt::{self, Instant};
use node_membership::cluster::roster::quorum::has_quorum;
use node_membership::peer::PeerState;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{StreamName, group_of};
use node_raftstore::replication::Leader;

use super::{
    error::ReadError,
    leaders::{LeaderError, Leaders},
    outages::Outage,
    quorum_loss::QuorumLoss,
    waiters::Waiters,
};

/// The pause between two rounds of probes.
const PROBE_EVERY: Duration = Duration::from_millis(500);

/// How often a waiting request checks whether it may go on waiting.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// How long requests wait at least for an unreachable group: an election takes up to 3 s.
const OUTAGE_MIN: Duration = Duration::from_millis(4500);

/// The same in longest election timeouts, which may be configured.
const OUTAGE_ELECTIONS: u32 = 3;

/// How long each request may try, however long the outage lasts: it may just have ended.
const ATTEMPT: Duration = Duration::from_secs(1);

/// How long a refused connection shows that a member has stopped. Attempts to connect are at most a second apart.
const REFUSAL_HOLDS: Duration = Duration::from_secs(3);

/// Whether this node reaches a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contact {
    Reached,
    /// Not at the moment, but an election would explain that.
    Interrupted,
    /// Not for longer than elections take.
    Unreachable {
        lasted: Duration,
        because: String,
    },
}

impl Leaders {
    /// How long an outage lasts before requests no longer wait for its end.
    fn outage_min(&self) -> Duration {
        OUTAGE_MIN.max(self.config.raft.election_max * OUTAGE_ELECTIONS)
    }

    /// Whether a group has been unreachable for longer than elections take.
    pub fn is_out_of_reach(&self, group: GroupId) -> bool {
        let outage = self.outages.of(group);
        outage.is_some_and(|outage| outage.since.elapsed() >= self.outage_min())
    }

    /// The error that ends a linearizable live read of a stream, once its group is out of reach. Its readers are woken then.
    pub fn lost(&self, stream: &StreamName) -> Option<ReadError> {
        if self.outages.is_empty() {
            return None;
        }
        let group = group_of(stream, self.groups.count());
        let Contact::Unreachable { because, .. } = self.contact(group) else {
            return None;
        };
        let because = self.explain(group, because);
        Some(ReadError::Unavailable { because })
    }

    /// Whether this node knows that its replica of the stream may lack committed writes: it is cut off from the group, or lagging.
    pub fn is_stale(&self, stream: &StreamName) -> bool {
        self.is_group_stale(group_of(stream, self.groups.count()))
    }

    /// The same for all streams of a group.
    pub(crate) fn is_group_stale(&self, group: GroupId) -> bool {
        // Missing heartbeats show a partition seconds before a probe fails.
        let is_silent = self.groups.time_since_contact(group) > self.config.raft.election_max;
        is_silent || self.outages.of(group).is_some() || !self.is_caught_up(group)
    }

    /// Until when a request that came at `began` may wait for a group, at most until its deadline.
    pub(crate) fn may_wait(&self, group: GroupId, began: Instant, deadline: Instant) -> Instant {
        match self.outages.of(group) {
            Some(outage) => deadline.min((outage.since + self.outage_min()).max(began + ATTEMPT)),
            None => deadline,
        }
    }

    /// Waits for a future that needs a majority of the group, as long as a request that came at `began` may wait.
    ///
    /// # Errors
    /// When it took too long.
    pub(crate) async fn while_reachable<T>(
        &self,
        group: GroupId,
        began: Instant,
        deadline: Instant,
        future: impl Future<Output = T>,
    ) -> Result<T, rt::Elapsed> {
        let mut future = std::pin::pin!(future);
        loop {
            let until = self.may_wait(group, began, deadline);
            let look = until.min(Instant::now() + CHECK_EVERY);
            match rt::timeout_at(look, &mut future).await {
                Ok(output) => return Ok(output),
                Err(elapsed) if Instant::now() >= until => return Err(elapsed),
                Err(_) => {}
            }
        }
    }

    /// Notes that a group was reached.
    pub(crate) fn note_reached(&self, group: GroupId) {
        if let Some(outage) = self.outages.end(group)
            && outage.is_logged
        {
            let lasted = outage.since.elapsed();
            tracing::info!(
                event = "group_reached",
                group = group.0,
                ?lasted,
                "group is reachable again"
            );
        }
    }

    /// Notes that an attempt to reach a group by this leader, begun at `since`, has failed.
    pub(crate) fn note_missed(&self, group: GroupId, by: Leader, since: Instant, because: &str) {
        // Nothing is known of a leader elected since.
        if self.groups.leader(group) == by {
            self.outages.begin(group, Outage::new(since, because));
        }
    }

    /// Makes sure that a group is reachable, if that is in doubt: a command given to a leader without a majority would have no
    /// outcome.
    ///
    /// # Errors
    /// When it is not.
    pub(crate) async fn confirm_reachable(
        &self,
        group: GroupId,
        began: Instant,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        if self.outages.of(group).is_none() {
            return Ok(());
        }
        self.read_index(group, self.may_wait(group, began, deadline)).await?;
        self.note_reached(group);
        Ok(())
    }

    /// Whether this node reaches a group, as far as requests and probes have shown.
    pub fn contact(&self, group: GroupId) -> Contact {
        match self.outages.of(group).map(|it| (it.since.elapsed(), it.because)) {
            None => Contact::Reached,
            Some((lasted, _)) if lasted < self.outage_min() => Contact::Interrupted,
            Some((lasted, because)) => Contact::Unreachable { lasted, because },
        }
    }

    /// The groups that are unreachable, or will be by the time that the peers have been asked about them.
    pub(super) fn doubted_groups(&self) -> Vec<GroupId> {
        let is_old = |outage: Outage| outage.since.elapsed() >= self.outage_min() / 3;
        let groups = self.groups.ids();
        groups
            .filter(|group| self.outages.of(*group).is_some_and(is_old))
            .collect()
    }

    /// Whether a group's leader provides a read index now. A group that is known to be unreachable is left to its probes.
    pub async fn confirms(&self, group: GroupId) -> bool {
        self.outages.of(group).is_none() && self.attempt(group, Duration::ZERO).await
    }

    /// How long a peer may take to report the result of [`Leaders::confirms`].
    pub(super) fn confirmation_timeout(&self) -> Duration {
        ATTEMPT + self.config.raft.election_min
    }

    /// Adds the remedy to the reason for a failure, if this node reaches no quorum of the group.
    pub(super) fn explain(&self, group: GroupId, because: String) -> String {
        let (voters, reachable) = (self.groups.voter_sets(group), self.reachable());
        if voters.is_empty() || has_quorum(&voters, &reachable) {
            return because;
        }
        let groups = self.groups.ids().map(|group| {
            let voters = self.groups.voter_sets(group);
            let is_lost = !has_quorum(&voters, &reachable);
            (voters, is_lost)
        });
        let remedy = QuorumLoss::of(&groups.collect::<Vec<_>>(), &reachable, &self.silent(&reachable)).remedy();
        format!("{because}; no quorum of group {group} is reachable. {remedy}")
    }

    /// The peers that are not among the `responding` members, and may be running: their hosts do not refuse connections.
    pub fn silent(&self, responding: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        let has_stopped = |peer| {
            self.peers
                .refused_at(peer)
                .is_some_and(|at| at.elapsed() < REFUSAL_HOLDS)
        };
        let peers = self.peers.known().into_keys();
        peers
            .filter(|peer| !responding.contains(peer) && !has_stopped(*peer))
            .collect()
    }

    /// The members that this node is connected to, and itself.
    pub fn reachable(&self) -> BTreeSet<MemberId> {
        let mut members = self.connected();
        members.insert(self.groups.member_id());
        members
    }

    /// The nodes that this one is connected to.
    fn connected(&self) -> BTreeSet<MemberId> {
        let peers = self.peers.status().into_iter();
        let connected = peers.filter(|peer| peer.state == PeerState::Connected);
        connected.map(|peer| peer.member_id).collect()
    }

    /// Requests a read index, and records the result. A failure counts from `silence` ago.
    async fn attempt(&self, group: GroupId, silence: Duration) -> bool {
        let (began, leader) = (Instant::now(), self.groups.leader(group));
        let result = self.read_index(group, began + ATTEMPT).await;
        match &result {
            Ok(_) => self.note_reached(group),
            Err(error) => self.note_missed(group, leader, began - silence, &error.to_string()),
        }
        result.is_ok()
    }

    /// Probes a group if there is a sign that it is unreachable. Returns the group if it has gone out of reach since the last probe.
    async fn probe(&self, group: GroupId, connected: &BTreeSet<MemberId>) -> Option<GroupId> {
        let silence = self.groups.time_since_quorum(group);
        let seems_well = match self.groups.leader(group) {
            Leader::ThisNode => silence < self.config.raft.election_max,
            Leader::Other { node } => connected.contains(&node),
            Leader::Unknown => false,
        };
        if seems_well && self.outages.of(group).is_none() {
            return None;
        }
        self.attempt(group, silence).await;
        let outage_min = self.outage_min();
        let mut outages = self.outages.by_group();
        if let Some(outage) = outages.get_mut(&group)
            && !outage.is_logged
            && outage.since.elapsed() >= outage_min
        {
            outage.is_logged = true;
            let because = &outage.because;
            tracing::warn!(
                event = "group_out_of_reach",
                group = group.0,
                because,
                "group is unreachable; rejecting its requests"
            );
            return Some(group);
        }
        None
    }
}

/// Watches the reachability of all groups, and the lag of this node's replicas, until it is dropped.
pub(crate) async fn watch(leaders: Arc<Leaders>, waiters: Arc<Waiters>) {
    join3(
        probe_groups(&leaders, &waiters),
        leaders.monitor_lag(),
        leaders.poll_peers(),
    )
    .await;
}

async fn probe_groups(leaders: &Leaders, waiters: &Waiters) {
    let since = Instant::now();
    for group in leaders.groups.ids() {
        let outage = Outage::new(since, "this node has just started");
        leaders.outages.begin(group, outage);
    }
    loop {
        let connected = leaders.connected();
        let lost = join_all(leaders.groups.ids().map(|group| leaders.probe(group, &connected))).await;
        if lost.iter().any(Option::is_some) {
            waiters.wake(|group| lost.contains(&Some(group)));
        }
        leaders.groups.ticks().wait(PROBE_EVERY).await;
    }
}
