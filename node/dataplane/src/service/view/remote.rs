//! Calls to the replicas of one group on other nodes: which is asked, how long, and what its response proves.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_membership::cluster::ClusterMembership;
use node_membership::peer::{Message, PeerError};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::History;
use node_raftstore::coalesce::Coalescer;
use node_raftstore::replication::{GroupView, Leader, LocalRead};
use tokio::sync::Semaphore;

use super::{
    hedge::Hedged,
    wire::{self, Malformed},
};
use crate::service::{error::ReadFailure, leaders::Leaders};

/// Lookups in flight to one replica. Like the next bound, it keeps readers from crowding out forwarded writes.
const LOOKUPS_MAX: usize = 128;

/// Scans and reads of bytes in flight to one replica.
const SLOW_CALLS_MAX: usize = 32;

/// How long a lookup waits for one replica before it also asks the next. Scans and reads of bytes wait twice as long.
const HEDGE_AFTER: Duration = Duration::from_millis(100);

/// How long a replica that has failed a call, or was overtaken by another, is asked last.
const AVOID_FOR: Duration = Duration::from_secs(3);

/// How long a query waits for this node's replica to apply the floor.
const LOCAL_CATCH_UP: Duration = Duration::from_millis(100);

/// An encoded query.
#[derive(Clone)]
pub(super) struct Outgoing {
    pub(super) query: Bytes,
    pub(super) is_slow: bool,
    /// Whether identical ones may share a response.
    pub(super) is_shared: bool,
}

/// Why one replica returned no output.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum CallError {
    /// The query ran, and failed.
    #[error(transparent)]
    Failed(ReadFailure),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("request timed out")]
    Timeout,
}

/// The replicas of one group, as this node reaches them.
pub(super) struct Replicas {
    pub(super) group: GroupId,
    /// May be released or behind: see [`Replicas::begin_local_read`].
    pub(super) local: GroupView,
    pub(super) leaders: Arc<Leaders>,
    membership: ClusterMembership,
    calls: Coalescer<(MemberId, Bytes), Result<Bytes, CallError>>,
    /// By replica, and by whether the calls are slow. Calls to a silent replica must not hold the permits for the others.
    permits: Mutex<BTreeMap<(MemberId, bool), Weak<Semaphore>>>,
    learned: Mutex<Learned>,
}

/// What earlier calls have shown.
#[derive(Default)]
struct Learned {
    history: Option<History>,
    /// Until when each of these replicas is asked last.
    avoided: BTreeMap<MemberId, Instant>,
}

/// What decides the order in which replicas are asked.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    member: MemberId,
    is_avoided: bool,
    is_in_zone: bool,
    is_leader: bool,
}

/// Replicas in this node's zone come first, then the leader, which never has to catch up. Those that have just failed, or are
/// not connected, come last.
fn in_order(mut candidates: Vec<Candidate>) -> Vec<MemberId> {
    candidates.sort_by_key(|candidate| (candidate.is_avoided, !candidate.is_in_zone, !candidate.is_leader));
    candidates.into_iter().map(|candidate| candidate.member).collect()
}

impl Replicas {
    pub(super) fn new(group: GroupId, leaders: Arc<Leaders>, membership: ClusterMembership) -> Self {
        Self {
            group,
            local: leaders.groups.view(group),
            leaders,
            membership,
            calls: Coalescer::default(),
            permits: Mutex::default(),
            learned: Mutex::default(),
        }
    }

    #[track_caller]
    fn learned(&self) -> MutexGuard<'_, Learned> {
        self.learned.acquire()
    }

    /// The history of the group, if a response has shown one.
    pub(super) fn history(&self) -> Option<History> {
        self.learned().history
    }

    pub(super) fn calls_in_flight(&self) -> u64 {
        self.calls.in_flight()
    }

    /// Begins a read of this node's replica, if that may answer a query now.
    pub(super) fn begin_local_read(&self) -> Option<LocalRead<'_>> {
        let groups = &self.leaders.groups;
        let read = groups.begin_local_read(self.group)?;
        // A new member is local before it has any state.
        let floor = groups
            .read_floor(self.group)
            .max(u64::from(!groups.serves_local_reads(self.group)));
        (self.local.applied_lower_bound() >= floor || self.local.applied_next() >= floor).then_some(read)
    }

    /// The other members of the group, in the order in which they are asked.
    pub(super) fn candidates(&self) -> Vec<MemberId> {
        let groups = &self.leaders.groups;
        let leader = match groups.leader(self.group) {
            Leader::Other { node } => Some(node),
            Leader::ThisNode | Leader::Unknown => None,
        };
        let (_, mut members) = groups.applied_members(self.group);
        members.extend(leader);
        members.remove(&groups.member_id());
        let avoided = self.learned().avoided.clone();
        let zone = &self.leaders.config.server.zone;
        let candidate = |member| Candidate {
            member,
            is_avoided: avoided.get(&member).is_some_and(|until| Instant::now() < *until)
                || !self.leaders.peers.is_connected(member),
            is_in_zone: zone.is_some() && self.membership.zone_of(member) == *zone,
            is_leader: Some(member) == leader,
        };
        in_order(members.into_iter().map(candidate).collect())
    }

    fn avoid(&self, member: MemberId) {
        let now = Instant::now();
        let mut learned = self.learned();
        learned.avoided.retain(|_, until| now < *until);
        learned.avoided.insert(member, now + AVOID_FOR);
    }

    /// Waits briefly for a local replica that is behind the floor, and returns whether it can answer. Without this pause, remote
    /// responses would keep the floor ahead of a new replica for as long as its group is busy.
    async fn catch_up_locally(&self, deadline: Instant) -> bool {
        let groups = &self.leaders.groups;
        let avoided = self.learned().avoided.get(&groups.member_id()).copied();
        if !groups.is_local(self.group) || avoided.is_some_and(|until| Instant::now() < until) {
            return false;
        }
        let catching_up = async {
            // Responses in flight may raise the floor again.
            while let Some(index) = groups.read_floor(self.group).checked_sub(1)
                && self.local.applied_next() <= index
                && groups.wait_applied(self.group, index).await.is_ok()
            {
                rt::yield_now().await;
            }
        };
        let until = deadline.min(Instant::now() + LOCAL_CATCH_UP);
        if rt::timeout_at(until, catching_up).await.is_err() {
            self.avoid(groups.member_id());
        }
        self.begin_local_read().is_some()
    }

    /// Asks the replicas, with hedging, until one responds. `None`: this node's own replica can answer by now.
    ///
    /// # Errors
    /// If the query fails, or no replica responds in time.
    pub(super) async fn ask_any(
        &self,
        outgoing: &Outgoing,
        deadline: Option<Instant>,
    ) -> Result<Option<(MemberId, Bytes)>, ReadFailure> {
        let began = Instant::now();
        let deadline = deadline.unwrap_or(began + self.leaders.config.http.request_deadline);
        if self.catch_up_locally(deadline).await {
            return Ok(None);
        }
        let delay = if outgoing.is_slow { 2 * HEDGE_AFTER } else { HEDGE_AFTER };
        let mut backoff = Leaders::backoff(deadline);
        let mut because = "no replica is known".to_owned();
        loop {
            let mut damage = None;
            let mut calls = Hedged::new(self.candidates(), delay, |member| self.ask(member, outgoing, deadline));
            while Instant::now() < deadline
                && let Some(ended) = calls.next().await
            {
                let member = ended.target;
                match ended.output {
                    Ok(output) => {
                        ended.overtaken.into_iter().for_each(|slower| self.avoid(slower));
                        return Ok(Some((member, output)));
                    }
                    Err(CallError::Failed(failure)) if failure.is_of_one_replica() => damage = Some(failure),
                    Err(CallError::Failed(failure)) => return Err(failure),
                    Err(error) => {
                        self.avoid(member);
                        because = format!("node {}: {error}", member.node());
                    }
                }
                if self.begin_local_read().is_some() {
                    return Ok(None);
                }
            }
            if let Some(failure) = damage {
                return Err(failure);
            }
            backoff.deadline = self.leaders.may_wait(self.group, began, deadline);
            let may_retry = backoff.wait().await;
            if self.begin_local_read().is_some() {
                return Ok(None);
            }
            if !may_retry {
                let group = self.group;
                return Err(ReadFailure::unreachable(format!(
                    "no replica of group {group} responded in time: {because}"
                )));
            }
        }
    }

    /// Asks one replica, once.
    ///
    /// # Errors
    /// See [`CallError`].
    pub(super) async fn ask(
        &self,
        member: MemberId,
        outgoing: &Outgoing,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let config = &self.leaders.config;
        let timeout = match outgoing.is_slow {
            true => config.http.request_deadline,
            false => config.raft.rpc_deadline,
        };
        let asking = async {
            let call = self.call(member, outgoing, timeout);
            match outgoing.is_shared {
                true => self.calls.share((member, outgoing.query.clone()), call).await,
                false => call.await,
            }
        };
        let asked = rt::timeout_at(deadline.min(Instant::now() + timeout), asking).await;
        asked.unwrap_or(Err(CallError::Timeout))
    }

    /// The bound on calls of one kind to a replica. It exists while such calls do.
    fn permits(&self, member: MemberId, is_slow: bool) -> Arc<Semaphore> {
        let mut all = self.permits.acquire();
        all.get(&(member, is_slow)).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(if is_slow { SLOW_CALLS_MAX } else { LOOKUPS_MAX }));
            all.retain(|_, other| other.strong_count() > 0);
            all.insert((member, is_slow), Arc::downgrade(&permits));
            permits
        })
    }

    async fn call(&self, member: MemberId, outgoing: &Outgoing, timeout: Duration) -> Result<Bytes, CallError> {
        let (groups, peers) = (&self.leaders.groups, &self.leaders.peers);
        let permits = self.permits(member, outgoing.is_slow);
        // The semaphores are never closed.
        let _permit = permits.acquire().await;
        // Readers may have seen all that a former replica on this node has applied.
        let floor = groups.read_floor(self.group).max(self.local.applied_next());
        let request = wire::encode_request(floor, outgoing.query.clone());
        let response = peers.request(member, Message::Query, self.group, request, timeout);
        let (head, output) = wire::decode_response(&response.await?)?;
        groups.raise_read_floor(self.group, head.applied_next);
        if head.history.is_some() {
            self.learned().history = head.history;
        }
        head.error.map_or(Ok(output), |failure| Err(CallError::Failed(failure)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_zone_is_asked_first_then_the_leader_and_failed_replicas_last() {
        // Member 2 leads. The members in this node's zone, those that have failed, and the order.
        let table: [(&[u64], &[u64], [u64; 3]); 5] = [
            (&[], &[], [2, 1, 3]),
            (&[3], &[], [3, 2, 1]),
            (&[1, 2], &[], [2, 1, 3]),
            (&[3], &[3], [2, 1, 3]),
            (&[], &[2], [1, 3, 2]),
        ];
        for (in_zone, avoided, expected) in table {
            let candidates = [1, 2, 3].map(|member| Candidate {
                member: MemberId(member),
                is_avoided: avoided.contains(&member),
                is_in_zone: in_zone.contains(&member),
                is_leader: member == 2,
            });
            assert_eq!(in_order(candidates.into()), expected.map(MemberId));
        }
    }
}
