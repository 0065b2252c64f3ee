//! Notices: nodes tell each other when they shut down, or their disk stalls or fills, so that no group is transferred to them.
//!
//! ```text
//! request, answer   u8 version | u8 flags
//! ```
//! The answer is the receiver's own notice. Two nodes repeat the exchange while either has a notice, and a notice that
//! is not repeated expires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{Instant, Mutex, MutexGuard};
use node_membership::peer::{Message, NotExecuted, PeerState, Peers};
use node_model::ids::{GroupId, MemberId};
use node_raftstore::replication::{DiskState, Unavailable};

const VERSION: u8 = 1;

/// The node is shutting down.
const LEAVING: u8 = 1;
/// It is shutting down, and has no requests under way any more.
const DRAINED: u8 = 2;
/// Its disk takes no writes.
const STALLED: u8 = 4;
/// Its disk was stalled or nearly full not long ago, it has corrupt records or a wrong clock, or other voters are
/// fitter.
const RECOVERING: u8 = 8;
/// Its disk is nearly full. Sent together with `RECOVERING`.
const FULL: u8 = 16;
/// All flags.
const ANY: u8 = u8::MAX;

/// How often a notice is repeated.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_secs(1);

/// How long a notice holds that is not repeated.
const HOLDS: Duration = Duration::from_secs(4);

/// How long a node that is shutting down waits for the others' answers, and so for their notices.
const ANSWER: Duration = Duration::from_millis(300);

/// This node's notice, and those of the others.
#[derive(Default)]
pub(crate) struct Notices {
    own: AtomicU8,
    theirs: Mutex<BTreeMap<MemberId, (u8, Instant)>>,
}

impl Notices {
    #[track_caller]
    fn theirs(&self) -> MutexGuard<'_, BTreeMap<MemberId, (u8, Instant)>> {
        self.theirs.acquire()
    }

    /// From now on this node is shutting down.
    pub(crate) fn leave(&self) {
        self.own.fetch_or(LEAVING, Ordering::Relaxed);
    }

    /// This node has no requests under way any more.
    pub(crate) fn drained(&self) {
        self.own.fetch_or(DRAINED, Ordering::Relaxed);
    }

    /// The state of this node's disk, and whether it is nearly full.
    pub(crate) fn disk(&self, state: DiskState, is_full: bool) {
        let flag = match state {
            DiskState::Healthy => 0,
            DiskState::Recovering => RECOVERING,
            DiskState::Stalled => STALLED,
        };
        let flags = if is_full { flag | FULL | RECOVERING } else { flag };
        // In this order, so that no notice lacks a flag that stays.
        self.own.fetch_or(flags, Ordering::Relaxed);
        self.own.fetch_and(flags | LEAVING | DRAINED, Ordering::Relaxed);
    }

    fn note(&self, from: MemberId, flags: u8) {
        let mut theirs = self.theirs();
        if flags == 0 {
            theirs.remove(&from);
        } else {
            theirs.insert(from, (flags, Instant::now()));
        }
    }

    /// Takes the notice of a node, and answers with this node's.
    ///
    /// # Errors
    /// If it is of an unknown version.
    pub(crate) fn answer(&self, from: MemberId, notice: &Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        self.note(from, decode(notice)?);
        Ok(self.encode())
    }

    fn encode(&self) -> Vec<Bytes> {
        vec![Bytes::copy_from_slice(&[VERSION, self.own.load(Ordering::Relaxed)])]
    }

    /// Sends this node's notice to all others, and notes their answers.
    pub(crate) async fn send(&self, peers: &Peers) {
        self.exchange(peers, peers.known().into_keys().collect()).await;
    }

    /// Repeats this node's notice. Without one, polls the peers that have a notice: a retraction is sent only once and
    /// may be lost, and a peer that has restarted sends none.
    pub(crate) async fn refresh(&self, peers: &Peers) {
        if self.own.load(Ordering::Relaxed) == 0 {
            self.exchange(peers, self.with(ANY)).await;
        } else {
            self.send(peers).await;
        }
    }

    async fn exchange(&self, peers: &Peers, nodes: BTreeSet<MemberId>) {
        let telling = nodes.into_iter().map(|node| async move {
            let answer = peers
                .request(node, Message::Notice, GroupId(0), self.encode(), ANSWER)
                .await;
            if let Some(flags) = answer.ok().and_then(|answer| decode(&answer).ok()) {
                self.note(node, flags);
            }
        });
        join_all(telling).await;
    }

    /// The nodes with one of these flags in a notice that still holds.
    fn with(&self, these: u8) -> BTreeSet<MemberId> {
        self.with_at(these, Instant::now())
    }

    fn with_at(&self, these: u8, now: Instant) -> BTreeSet<MemberId> {
        let mut theirs = self.theirs();
        theirs.retain(|_, (_, received_at)| now.saturating_duration_since(*received_at) < HOLDS);
        let with = theirs.iter().filter(|(_, (flags, _))| flags & these != 0);
        with.map(|(node, _)| *node).collect()
    }

    /// The nodes that should not be given groups.
    pub(crate) fn unavailable(&self) -> Unavailable {
        Unavailable {
            gone: self.with(LEAVING | STALLED),
            recovering: self.with(RECOVERING),
            full: self.with(FULL),
        }
    }

    /// Whether another node that is shutting down may need this one for the requests that it still has.
    pub(crate) fn is_needed(&self, peers: &Peers) -> bool {
        let busy = &self.with(LEAVING) - &self.with(DRAINED);
        !busy.is_disjoint(&connected_nodes(peers))
    }
}

/// The nodes that this one is connected to.
pub(crate) fn connected_nodes(peers: &Peers) -> BTreeSet<MemberId> {
    let peers = peers.status().into_iter();
    peers
        .filter(|peer| peer.state == PeerState::Connected)
        .map(|peer| peer.member_id)
        .collect()
}

fn decode(notice: &[u8]) -> Result<u8, NotExecuted> {
    match notice {
        [VERSION, flags, ..] => Ok(*flags),
        _ => Err(NotExecuted("unsupported version of the notice".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden: nodes of different versions exchange notices.
    #[test]
    fn a_notice_is_two_bytes_and_answered_with_the_receivers() {
        let (one, two) = (Notices::default(), Notices::default());
        one.leave();
        one.drained();
        two.disk(DiskState::Stalled, true);
        assert_eq!(two.encode().concat(), [1, 28]);
        two.disk(DiskState::Recovering, false);
        let answer = two
            .answer(MemberId(1), &one.encode().concat().into())
            .expect("a notice");
        assert_eq!((one.encode().concat(), answer.concat()), (vec![1, 3], vec![1, 8]));
        assert_eq!(two.unavailable().gone, [1].map(MemberId).into());
        one.note(MemberId(2), decode(&answer.concat()).expect("a notice"));
        assert_eq!(
            (one.unavailable().gone, one.unavailable().recovering),
            ([].into(), [2].map(MemberId).into())
        );
        assert!(two.answer(MemberId(1), &Bytes::from_static(&[2, 1])).is_err());
        assert!(two.answer(MemberId(1), &Bytes::from_static(&[1])).is_err());
    }

    #[test]
    fn a_notice_holds_until_it_is_taken_back_or_expires() {
        let notices = Notices::default();
        notices.note(MemberId(2), LEAVING);
        notices.note(MemberId(2), 0);
        assert_eq!(notices.with(LEAVING), [].into());
        notices.note(MemberId(3), LEAVING | DRAINED);
        assert_eq!(
            (notices.with(LEAVING), notices.with(STALLED)),
            ([3].map(MemberId).into(), [].into())
        );
        assert_eq!(notices.with_at(LEAVING, Instant::now() + HOLDS), [].into());
    }
}
