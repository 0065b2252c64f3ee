//! The time with which a leader stamps commands: its wall clock, checked against the clocks of the other nodes.
//!
//! A group's time does not decrease by itself, so a single stamp from the future expires streams for good. A transfer of leadership
//! comes too late for that, and a node with a wrong clock must win an election if only it has the longest log. So the
//! stamp itself is checked:
//!
//! - A clock is *trusted* if a majority has confirmed it, and it has kept pace with the monotonic clock since. A stamp
//!   then costs no message.
//! - Otherwise each stamp waits for a comparison in which a quorum of its group responds, and takes the time that
//!   `rule` derives. That is the case after a start or a jump, and while clocks disagree. A commit needs the same
//!   quorum, so this costs no availability.
//!
//! Periodic comparisons notice drift, and tell which nodes should not lead.

pub(super) mod rule;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use net::clock::Clock;
use net::rt::{self, Instant, Mutex};
use node_membership::cluster::roster::quorum::has_quorum;
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};

use crate::replication::{group::Group, settings::Settings, transport::Transport};
use crate::{coalesce::Coalescer, ticks::Ticks};
use rule::{ClockComparison, ClusterTime, Readings};

/// The pause between two comparisons while all clocks agree, and otherwise.
const INTERVAL: Duration = Duration::from_secs(10);
const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// The wall clock has jumped if it has gained or lost more than this on the monotonic clock.
const JUMP_MS: u64 = 1000;

/// The origin of a clock that is not trusted. No [`Moment`] is near it.
const UNTRUSTED: i64 = i64::MIN;

/// A reading of both clocks of this node.
#[derive(Clone, Copy)]
struct Moment {
    wall_ms: u64,
    at: Instant,
}

impl Moment {
    /// The wall-clock time of the origin of the monotonic clock. It changes only if the wall clock is set, or drifts.
    fn origin_ms(self) -> i64 {
        i64::try_from(self.wall_ms).unwrap_or(i64::MAX) - (self.at.as_nanos() / 1_000_000) as i64
    }

    fn has_jumped(self, origin_ms: i64) -> bool {
        self.origin_ms().abs_diff(origin_ms) > JUMP_MS
    }

    fn ms_since(self, earlier: Instant) -> u64 {
        self.at.saturating_duration_since(earlier).as_millis() as u64
    }
}

/// The last comparison in which a majority of the voters responded.
#[derive(Clone)]
struct Record {
    at: Instant,
    comparison: Arc<ClockComparison>,
    /// Whether it has waited for all peers.
    is_complete: bool,
}

/// The wall clock of this node, and how it compares with the others.
pub(crate) struct CheckedClock {
    wall: Arc<dyn Clock>,
    member_id: MemberId,
    groups: Vec<Arc<Group>>,
    transport: Arc<dyn Transport>,
    timeout: Duration,
    /// [`Moment::origin_ms`] when a majority last confirmed the clock. Spares each write a lock.
    trusted_origin_ms: AtomicI64,
    record: Mutex<Option<Record>>,
    /// The peers that did not respond in the last complete comparison.
    silent: Mutex<BTreeSet<MemberId>>,
    stamps: Coalescer<GroupId, Option<u64>>,
}

impl CheckedClock {
    pub(crate) fn new(
        wall: Arc<dyn Clock>,
        settings: &Settings,
        groups: Vec<Arc<Group>>,
        transport: Arc<dyn Transport>,
    ) -> Self {
        Self {
            wall,
            member_id: settings.member_id,
            groups,
            transport,
            timeout: settings.raft.rpc_deadline,
            trusted_origin_ms: AtomicI64::new(UNTRUSTED),
            record: Mutex::default(),
            silent: Mutex::default(),
            stamps: Coalescer::default(),
        }
    }

    /// The unchecked wall clock, in Unix milliseconds.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall.now_ms()
    }

    /// The time for a command or a read of a group. `None`: the clock is not trusted, and no quorum of the group has
    /// responded in time.
    pub(crate) async fn stamp_ms(&self, group: &Group, deadline: Instant) -> Option<u64> {
        let now = self.now();
        if self.is_trusted(now) {
            return Some(now.wall_ms);
        }
        let comparing = async { Some(self.compare(Some(group)).await?.time_of(self.member_id)) };
        // Boxed to keep the future of every write small.
        let shared = Box::pin(self.stamps.share(group.number, comparing));
        rt::timeout_at(deadline, shared).await.ok()?
    }

    /// What a stamp would probably be, without waiting. It only tells when to propose something.
    pub(crate) fn estimate_ms(&self) -> u64 {
        let now = self.now();
        if self.is_trusted(now) {
            return now.wall_ms;
        }
        match self.record() {
            // A sole node follows its clock at once.
            Some(Record { at, comparison, .. }) if comparison.readings.len() > 1 => {
                comparison.time_of(self.member_id).saturating_add(now.ms_since(at))
            }
            _ => now.wall_ms,
        }
    }

    /// The last comparison in which a majority of the voters responded.
    pub(crate) fn last(&self) -> Option<Arc<ClockComparison>> {
        self.record().map(|record| record.comparison)
    }

    /// Whether a majority contradicts the clock of a node.
    pub(crate) fn is_contradicted(&self, node: MemberId) -> bool {
        self.last().is_some_and(|last| last.contradicts(node))
    }

    /// The response to [`Message::Clock`].
    pub(crate) fn answer(&self) -> Vec<Bytes> {
        vec![Bytes::copy_from_slice(&self.wall_ms().to_be_bytes())]
    }

    /// Compares periodically, until it is aborted.
    pub(crate) async fn run(self: Arc<Self>, ticks: Ticks) {
        loop {
            ticks.wait(SHORT_INTERVAL).await;
            let is_current = self.record().is_some_and(|record| {
                let last = &record.comparison;
                let all_agree = last.readings.keys().all(|node| last.error_ms(*node).is_none());
                all_agree && record.is_complete && record.at.elapsed() < INTERVAL
            });
            if !is_current || !self.is_trusted(self.now()) {
                self.compare(None).await;
            }
        }
    }

    /// Compares this node's clock with those of all peers, or only with as many as a stamp of `group` needs. `None`:
    /// too few have responded, or the clock has jumped meanwhile.
    pub(crate) async fn compare(&self, group: Option<&Group>) -> Option<Arc<ClockComparison>> {
        let (began, voters) = (self.now(), self.voters());
        let mut pending = voters.clone();
        if group.is_none() {
            pending.extend(self.transport.peers());
        }
        pending.remove(&self.member_id);
        let mut requests: FuturesUnordered<_> = pending.iter().map(|peer| self.ask(*peer, began)).collect();
        let mut responses = Readings::new();
        while let Some((peer, theirs_ms)) = requests.next().await {
            pending.remove(&peer);
            responses.extend(theirs_ms.map(|ms| (peer, ms)));
            // A stamp does not wait for a peer that hangs, unless that peer is expected to settle a dispute.
            if let Some(group) = group
                && let Some(so_far) = self.evaluate(&responses, &voters, began, self.now())
                && includes_quorum(&so_far, group)
                && (so_far.time.is_agreed || pending.is_subset(&self.silent.acquire()))
            {
                break;
            }
        }
        if group.is_none() {
            let silent = voters.iter().filter(|voter| !responses.contains_key(voter));
            *self.silent.acquire() = silent.copied().collect();
        }
        let now = self.now();
        let comparison = Arc::new(self.evaluate(&responses, &voters, began, now)?);
        if rule::has_majority(&comparison.readings, &voters) {
            self.adopt(&comparison, now, group.is_none());
        }
        Some(comparison).filter(|it| group.is_none_or(|group| includes_quorum(it, group)))
    }

    async fn ask(&self, peer: MemberId, began: Moment) -> (MemberId, Option<u64>) {
        let request = self
            .transport
            .request(peer, Message::Clock, GroupId(0), Vec::new(), self.timeout);
        let response = request.await.ok();
        let theirs_ms = response.and_then(|response| response[..].try_into().ok().map(u64::from_be_bytes));
        // If this process was suspended, the peer may have read its clock at any time since.
        (peer, theirs_ms.filter(|_| began.at.elapsed() <= self.timeout))
    }

    /// Applies the rule to the responses to requests that were sent at `began`.
    fn evaluate(
        &self,
        responses: &Readings,
        voters: &BTreeSet<MemberId>,
        began: Moment,
        now: Moment,
    ) -> Option<ClockComparison> {
        // If all clocks were set together, the responses may be from before that.
        if now.has_jumped(began.origin_ms()) {
            return None;
        }
        let reading = |theirs_ms: &u64| rule::reading(*theirs_ms, now.ms_since(began.at), now.wall_ms);
        let mut readings: Readings = responses.iter().map(|(peer, ms)| (*peer, reading(ms))).collect();
        readings.insert(self.member_id, now.wall_ms);
        let previous = self.record().map(|record| ClusterTime {
            ms: record.comparison.time.ms.saturating_add(now.ms_since(record.at)),
            ..record.comparison.time
        });
        let time = rule::cluster_time(&readings, voters, previous)?;
        Some(ClockComparison { time, readings })
    }

    fn adopt(&self, comparison: &Arc<ClockComparison>, now: Moment, is_complete: bool) {
        let is_contradicted = comparison.contradicts(self.member_id);
        let is_confirmed = comparison.time.is_agreed && !is_contradicted;
        let origin_ms = if is_confirmed { now.origin_ms() } else { UNTRUSTED };
        // Under the lock, so that the flags and the record are of the same comparison.
        let mut record = self.record.acquire();
        self.trusted_origin_ms.store(origin_ms, Ordering::Relaxed);
        for group in &self.groups {
            group.campaigns_last.store(is_contradicted, Ordering::Relaxed);
        }
        *record = Some(Record {
            at: now.at,
            comparison: comparison.clone(),
            is_complete,
        });
    }

    /// The nodes that vote in any group. Those of a single group could be a minority of the cluster that shares a wrong
    /// time.
    fn voters(&self) -> BTreeSet<MemberId> {
        let of_group = |group: &Arc<Group>| match &*group.locality.announced() {
            Some(announced) if group.locality.local_epoch().is_none() => announced.members.voters.clone(),
            _ => group.voter_sets(),
        };
        self.groups.iter().flat_map(of_group).flatten().collect()
    }

    fn now(&self) -> Moment {
        Moment {
            wall_ms: self.wall_ms(),
            at: Instant::now(),
        }
    }

    fn is_trusted(&self, now: Moment) -> bool {
        !now.has_jumped(self.trusted_origin_ms.load(Ordering::Relaxed))
    }

    fn record(&self) -> Option<Record> {
        self.record.acquire().clone()
    }
}

fn includes_quorum(comparison: &ClockComparison, group: &Group) -> bool {
    has_quorum(&group.voter_sets(), &comparison.readings.keys().copied().collect())
}
