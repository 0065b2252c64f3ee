//! Comparison of replicas: nodes that have applied the same entries must have the same digest.
//!
//! Leaders compare their groups with their followers from time to time. What cannot be compared now is compared later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Mutex, MutexGuard};
use node_membership::peer::{Message, PeerError};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::BadFormat;
use serde::{Deserialize, Serialize};

use super::entry_checksums::{self, EntryChecksum};
use crate::replication::{
    group::Group,
    state_machine::digests::{Difference, DigestMatch, DigestPoint},
    transport::{Transport, wire},
};

/// Heartbeats between two comparisons.
const HEARTBEATS: u32 = 20;

/// What a node knows of its replica, for another node to compare.
#[derive(Debug, Serialize, Deserialize)]
struct CompareRequest {
    /// The node that asks.
    node: MemberId,
    points: Vec<DigestPoint>,
    /// The last entries applied before the restart, for a leader that this node has not compared yet.
    entries: Vec<EntryChecksum>,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// The last entry after which both have the same digest.
    pub(crate) same: Option<u64>,
    /// The first entry after which they don't.
    pub(crate) differs: Option<Difference>,
    /// If the node that answered leads: how far.
    pub(crate) leads: Option<LeaderProgress>,
    /// The first entry in whose place it has another one of the same term.
    pub(crate) other_entry: Option<u64>,
}

/// What a leader has committed. Once that includes an entry of its own term, it includes everything that was ever committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderProgress {
    pub(crate) term: u64,
    pub(crate) committed: u64,
}

/// A replica whose state differs from that of this node, though both have applied the same entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DivergedReplica {
    /// The group.
    pub group: GroupId,
    /// The other node.
    pub node: MemberId,
    /// The first entry after which a difference was found.
    pub index: u64,
}

/// Compares replicas with other nodes, and remembers the results.
pub(crate) struct Comparisons {
    transport: Arc<dyn Transport>,
    deadline: Duration,
    /// The last comparison with each replica, by group and node.
    last: Mutex<BTreeMap<(GroupId, MemberId), Comparison>>,
}

impl Comparisons {
    pub(crate) fn new(transport: Arc<dyn Transport>, deadline: Duration) -> Self {
        Self {
            transport,
            deadline,
            last: Mutex::default(),
        }
    }

    #[track_caller]
    fn all(&self) -> MutexGuard<'_, BTreeMap<(GroupId, MemberId), Comparison>> {
        self.last.acquire()
    }

    /// Asks a node to compare its replica with the one here. `end`: also the last entries before this one.
    pub(crate) async fn compare(
        &self,
        node: MemberId,
        group: &Group,
        end: Option<u64>,
    ) -> Result<Comparison, PeerError> {
        let entries = match end {
            Some(end) => entry_checksums::last_before(&group.machine.log, end).await,
            None => Vec::new(),
        };
        let request = CompareRequest {
            node: group.member_id,
            points: group.machine.digests().to_send(),
            entries,
        };
        let parts = wire::encode(&request, Vec::new());
        let answer = self
            .transport
            .request(node, Message::Compare, group.number, parts, self.deadline)
            .await?;
        // A damaged answer says nothing of the state.
        Ok(wire::decode_answer("comparison", &answer).unwrap_or_default())
    }

    /// The replicas that differ.
    pub(crate) fn diverged(&self) -> Vec<DivergedReplica> {
        let all = self.all();
        let diverged = all.iter().filter_map(|((group, node), comparison)| {
            let index = comparison.differs?.index;
            let (group, node) = (*group, *node);
            Some(DivergedReplica { group, node, index })
        });
        diverged.collect()
    }

    /// Remembers a comparison, and reports a replica that is found to differ.
    pub(crate) fn note(&self, group: GroupId, node: MemberId, comparison: Comparison) {
        // Nothing in common proves nothing.
        if comparison.same.is_none() && comparison.differs.is_none() {
            return;
        }
        let before = self.all().insert((group, node), comparison);
        if let Some(difference) = comparison.differs
            && before.is_none_or(|before| before.differs.is_none())
        {
            tracing::error!(
                event = "digest_differs",
                group = group.0,
                node = node.0,
                index = difference.index,
                "replicas have diverged: same applied entries, different state digests"
            );
        }
    }

    /// Answers another node that compares its replica with the one here.
    ///
    /// # Errors
    /// If the request is damaged.
    pub(crate) async fn answer(&self, group: &Group, payload: &Bytes) -> Result<Vec<Bytes>, BadFormat> {
        let (request, _) = wire::decode::<CompareRequest>("comparison", payload)?;
        let leads = leader_progress(group);
        let other_entry = entry_checksums::first_other(&group.machine.log, &request.entries).await;
        let DigestMatch { same, differs } = group.machine.digests().compare(&request.points);
        let comparison = Comparison {
            same,
            differs,
            leads,
            other_entry,
        };
        self.note(group.number, request.node, comparison);
        Ok(wire::encode_answer(&comparison))
    }
}

fn leader_progress(group: &Group) -> Option<LeaderProgress> {
    let term = group.leading_term()?;
    let committed = group.machine.log.state().committed?;
    (committed.leader_id.term == term).then_some(LeaderProgress {
        term,
        committed: committed.index,
    })
}

/// Compares the groups that this node leads with their followers, until it is aborted.
pub(crate) async fn run(groups: Vec<Arc<Group>>, comparisons: Arc<Comparisons>, heartbeat: Duration) {
    // How far each follower was compared. It is compared again when more is applied.
    let mut compared: BTreeMap<(GroupId, MemberId), u64> = BTreeMap::new();
    loop {
        rt::sleep(heartbeat * HEARTBEATS).await;
        for group in &groups {
            if group.leading_term().is_none() {
                compared.retain(|(number, _), _| *number != group.number);
                continue;
            }
            let applied = group.machine.applied_lower_bound();
            for node in group.voters().into_iter().filter(|node| *node != group.member_id) {
                let key = (group.number, node);
                if compared.get(&key) == Some(&applied) {
                    continue;
                }
                let is_done = match comparisons.compare(node, group, None).await {
                    Ok(comparison) => {
                        comparisons.note(group.number, node, comparison);
                        comparison.same.is_some_and(|same| same + 1 >= applied)
                    }
                    Err(_) => false,
                };
                if is_done {
                    compared.insert(key, applied);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, pending};

    use super::*;

    struct NoTransport;
    impl Transport for NoTransport {
        fn call(
            &self,
            _: MemberId,
            _: u8,
            _: GroupId,
            _: Vec<Bytes>,
            _: Duration,
        ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
            Box::pin(pending())
        }
    }

    #[test]
    fn a_difference_is_reported_until_the_replica_has_the_same_state_again() {
        let comparisons = Comparisons::new(Arc::new(NoTransport), Duration::ZERO);
        let differs = Some(Difference {
            index: 7,
            requester: 1,
            responder: 2,
        });
        let comparison = |same, differs| Comparison {
            same,
            differs,
            ..Comparison::default()
        };
        comparisons.note(GroupId(3), MemberId(2), comparison(None, differs));
        comparisons.note(GroupId(3), MemberId(2), Comparison::default());
        let expected = DivergedReplica {
            group: GroupId(3),
            node: MemberId(2),
            index: 7,
        };
        assert_eq!(comparisons.diverged(), [expected]);
        comparisons.note(GroupId(3), MemberId(2), comparison(Some(9), None));
        assert_eq!(comparisons.diverged(), []);
    }
}
