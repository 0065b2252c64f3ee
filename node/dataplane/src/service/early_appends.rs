//! Early appends: a producer's append that overtook its predecessor waits at the leader.
//!
//! Clients keep several requests of one producer in flight, which arrive in any order, and the state machine refuses whatever
//! comes before its predecessor (protocol, 5.2.1). So an early append waits until its predecessor
//! has been handed to the log; that this one is committed need not be awaited, because the log keeps the order.
//!
//! Nothing here decides what is stored. An append that has waited in vain, or for which there was no room, is proposed all the
//! same, and the state machine refuses it.

use std::{collections::BTreeMap, hash::BuildHasher, num::NonZeroUsize, time::Duration};

use lru::LruCache;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::{Command, LogPosition, Outcome, Refusal, StateRead, StreamName, apply};
use node_raftstore::replication::{Groups, Leader, ProposeError};
use rustc_hash::FxBuildHasher;
use tokio::sync::oneshot;

/// How long an append waits for its predecessor.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How often a waiting append checks the applied state: its predecessor may have come through the log of an earlier leader.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Appends that may wait on a node.
const APPENDS_MAX: usize = 1024;

/// Bytes of them. Like their number far below what one peer may have under way here (`peer::Options`), or predecessors that a
/// follower forwards could not get in.
const BYTES_MAX: u64 = 16 << 20;

/// Producers whose last append is remembered, which saves a look at the index with each append.
const PRODUCERS: NonZeroUsize = NonZeroUsize::new(16 * 1024).expect("not zero");

/// A producer of a stream, as a hash, which spares every append two copies of both names. A collision changes only how
/// long an append waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Producer(u64);

impl Producer {
    fn of(stream: &StreamName, id: &str) -> Self {
        Self(FxBuildHasher.hash_one((stream, id)))
    }
}

/// What a producer numbers its appends with: `Producer-Epoch` and `Producer-Seq`, which begins at 0 in each epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct AppendNumber {
    epoch: u64,
    seq: u64,
}

impl AppendNumber {
    /// The last one that need not wait once this one is in the log.
    fn successor(self) -> Self {
        Self {
            seq: self.seq.saturating_add(1),
            ..self
        }
    }
}

/// The appends of a node that wait for their predecessors.
pub(crate) struct EarlyAppends {
    state: Mutex<State>,
    bytes_max: u64,
}

struct State {
    /// The last append of a producer that the log was handed.
    handed_over: LruCache<Producer, AppendNumber>,
    /// By producer and number; two attempts at one append differ in the last part.
    waiting: BTreeMap<(Producer, AppendNumber, u64), oneshot::Sender<()>>,
    waiting_bytes: u64,
    attempts: u64,
}

/// A producer's append on its way into the log.
pub(crate) struct Numbered<'a> {
    early: &'a EarlyAppends,
    producer: Producer,
    number: AppendNumber,
}

/// A place among the waiting appends, given back when this is dropped.
struct Place<'a> {
    early: &'a EarlyAppends,
    key: (Producer, AppendNumber, u64),
    bytes: u64,
    /// Answers when the predecessor has been handed to the log.
    predecessor: oneshot::Receiver<()>,
}

impl EarlyAppends {
    /// None yet, where requests may hold `inflight_max` bytes of bodies.
    pub(super) fn new(inflight_max: u64) -> Self {
        Self {
            state: Mutex::new(State {
                handed_over: LruCache::new(PRODUCERS),
                waiting: BTreeMap::new(),
                waiting_bytes: 0,
                attempts: 0,
            }),
            bytes_max: BYTES_MAX.min(inflight_max / 4),
        }
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.acquire()
    }

    /// How many wait.
    pub(super) fn count(&self) -> u64 {
        let state = self.state();
        // Neither may be left without the other.
        (state.waiting.len() as u64).max(state.waiting_bytes)
    }

    /// An append that a producer numbered.
    fn numbered(&self, command: &Command) -> Option<Numbered<'_>> {
        let tuple = command.producer()?;
        Some(Numbered {
            early: self,
            producer: Producer::of(&command.stream, &tuple.id),
            number: AppendNumber {
                epoch: tuple.epoch,
                seq: tuple.seq,
            },
        })
    }
}

impl<'a> Numbered<'a> {
    /// A place to wait in, unless the predecessor is known to be in the log, or there is no room.
    fn place(&self, bytes: u64) -> Option<Place<'a>> {
        if self.number.seq == 0 {
            return None;
        }
        let mut state = self.early.state();
        let last = state.handed_over.get(&self.producer);
        if last.is_some_and(|last| self.number <= last.successor()) {
            return None;
        }
        if state.waiting.len() >= APPENDS_MAX || state.waiting_bytes.saturating_add(bytes) > self.early.bytes_max {
            return None;
        }
        state.waiting_bytes += bytes;
        state.attempts += 1;
        let key = (self.producer, self.number, state.attempts);
        let (sender, predecessor) = oneshot::channel();
        state.waiting.insert(key, sender);
        Some(Place {
            early: self.early,
            key,
            bytes,
            predecessor,
        })
    }

    /// The log was handed this append: whatever waits for it may follow.
    pub(crate) fn handed_over(&self) {
        let mut state = self.early.state();
        match state.handed_over.get_mut(&self.producer) {
            // With 0 a producer may begin anew on a new stream of that name.
            Some(last) if self.number.seq == 0 || *last < self.number => *last = self.number,
            Some(_) => {}
            None => {
                state.handed_over.put(self.producer, self.number);
            }
        }
        if state.waiting.is_empty() {
            return;
        }
        let from = (self.producer, AppendNumber { epoch: 0, seq: 0 }, 0);
        let to = (self.producer, self.number.successor(), u64::MAX);
        let ready: Vec<_> = state.waiting.range(from..=to).map(|(key, _)| *key).collect();
        debug_assert!(
            ready.iter().all(|(_, number, _)| number.epoch < self.number.epoch
                || number.epoch == self.number.epoch && number.seq.saturating_sub(1) <= self.number.seq),
            "an append is released before its predecessor is in the log"
        );
        for key in ready {
            if let Some(waiting) = state.waiting.remove(&key) {
                // A client that hung up doesn't receive it.
                let _heard = waiting.send(());
            }
        }
    }

    /// The append has its answer. Where it was not stored, the next one has no predecessor in the log.
    pub(crate) fn answered(self, answer: &Result<Outcome, ProposeError>) {
        if matches!(answer, Ok(Outcome::Appended { .. } | Outcome::Duplicate { .. })) {
            return;
        }
        let mut state = self.early.state();
        let last = state.handed_over.peek(&self.producer);
        if last.is_some_and(|last| *last >= self.number) {
            state.handed_over.pop(&self.producer);
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = self.early.state();
        state.waiting.remove(&self.key);
        state.waiting_bytes -= self.bytes;
    }
}

impl EarlyAppends {
    /// Lets an append of a producer wait for its predecessor, if that has not come yet. `None` for all other commands.
    pub(crate) async fn in_order(
        &self,
        groups: &Groups,
        group: GroupId,
        command: &Command,
        deadline: Instant,
    ) -> Option<Numbered<'_>> {
        let numbered = self.numbered(command)?;
        if let Some(place) = numbered.place(command.body.len() as u64) {
            // Boxed: few appends wait, and all would carry the room for it.
            Box::pin(place.predecessor(groups, group, command, deadline)).await;
        }
        Some(numbered)
    }
}

impl Place<'_> {
    /// Waits until the predecessor has been handed to the log, or for as long as it may.
    async fn predecessor(mut self, groups: &Groups, group: GroupId, command: &Command, deadline: Instant) {
        let now = Instant::now();
        // The log needs some of the time, too.
        let until = now + WAIT_MAX.min(deadline.saturating_duration_since(now) / 2);
        while lacks_predecessor(groups, group, command) {
            let look = until.min(Instant::now() + CHECK_EVERY);
            let came = rt::timeout_at(look, &mut self.predecessor).await.is_ok();
            if came || Instant::now() >= until {
                return;
            }
        }
    }
}

/// Whether this node leads the group, and the state machine would refuse the append now for want of its predecessor.
fn lacks_predecessor(groups: &Groups, group: GroupId, command: &Command) -> bool {
    if groups.leader(group) != Leader::ThisNode {
        return false;
    }
    let (view, Some(tuple)) = (groups.view(group), command.producer()) else {
        return false;
    };
    // Where the index fails the group ends, and says why.
    let Ok(Some((row, producer_state))) = view.producer(&command.stream, &tuple.id) else {
        return false;
    };
    let loaded = StateRead {
        row: Some(&row),
        producer_state: producer_state.as_ref(),
        restores: view.restores(),
        ..StateRead::default()
    };
    let log_position = LogPosition {
        index: view.applied_next(),
        last_now_ms: view.now_ms(),
    };
    matches!(
        apply(loaded, command, log_position).outcome,
        Outcome::Refused(Refusal::Gap { .. } | Refusal::MustStartAtZero { .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::{LastAccepted, Offset, StreamPosition};

    fn numbered<'a>(early: &'a EarlyAppends, id: &str, epoch: u64, seq: u64) -> Numbered<'a> {
        Numbered {
            early,
            producer: Producer::of(&StreamName::from_parts("b", "s"), id),
            number: AppendNumber { epoch, seq },
        }
    }

    fn place<'a>(early: &'a EarlyAppends, id: &str, epoch: u64, seq: u64) -> Option<Place<'a>> {
        numbered(early, id, epoch, seq).place(10)
    }

    fn may_go(place: &mut Place<'_>) -> bool {
        place.predecessor.try_recv().is_ok()
    }

    #[test]
    fn an_append_waits_until_its_own_predecessor_is_handed_over() {
        let early = EarlyAppends::new(400);
        assert!(place(&early, "p", 0, 0).is_none(), "the first one has no predecessor");
        let [mut one, mut two, mut other, mut next_epoch] = [("p", 0, 1), ("p", 0, 2), ("q", 0, 1), ("p", 1, 1)]
            .map(|(id, epoch, seq)| place(&early, id, epoch, seq).expect("a place"));
        numbered(&early, "p", 0, 0).handed_over();
        assert!(may_go(&mut one));
        assert!(!may_go(&mut two) && !may_go(&mut other) && !may_go(&mut next_epoch));
        numbered(&early, "p", 0, 1).handed_over();
        assert!(may_go(&mut two) && !may_go(&mut next_epoch));
        numbered(&early, "p", 1, 0).handed_over();
        assert!(may_go(&mut next_epoch) && !may_go(&mut other));
        assert!(place(&early, "p", 1, 1).is_none(), "its predecessor is in the log");
        assert!(place(&early, "p", 1, 2).is_some());
    }

    #[test]
    fn what_follows_an_append_waits_again_only_if_that_was_not_stored() {
        let early = EarlyAppends::new(400);
        let position = StreamPosition {
            incarnation: 1,
            earliest: Offset(0),
            tail: Offset(1),
            closed: false,
            token: None,
            close_reason: None,
            idle_timeout_s: None,
        };
        let producer = LastAccepted { epoch: 0, seq: 0 };
        let table = [
            (Err(ProposeError::NotLeader), true),
            (Ok(Outcome::Refused(Refusal::EmptyAppend)), true),
            (
                Ok(Outcome::Appended {
                    position,
                    producer: None,
                }),
                false,
            ),
            (Ok(Outcome::Duplicate { position, producer }), false),
        ];
        for (answer, waits) in table {
            let first = numbered(&early, "p", 0, 0);
            first.handed_over();
            assert!(place(&early, "p", 0, 1).is_none());
            first.answered(&answer);
            assert_eq!(place(&early, "p", 0, 1).is_some(), waits, "{answer:?}");
        }
    }

    #[test]
    fn a_producer_may_begin_anew() {
        let early = EarlyAppends::new(400);
        numbered(&early, "p", 0, 57).handed_over();
        numbered(&early, "p", 0, 0).handed_over();
        assert!(place(&early, "p", 0, 2).is_some());
    }

    #[test]
    fn waiting_appends_are_bounded_in_number_and_bytes_and_give_their_place_back() {
        let early = EarlyAppends::new(400);
        let mut places: Vec<_> = (1..=10).filter_map(|seq| place(&early, "p", 0, seq)).collect();
        assert_eq!(places.len(), 10);
        assert!(place(&early, "q", 0, 1).is_none(), "100 bytes wait");
        places.pop();
        assert!(place(&early, "q", 0, 1).is_some());
        drop(places);

        let empty = |seq| numbered(&early, "p", 0, seq).place(0);
        let places: Vec<_> = (1..).map_while(empty).collect();
        assert_eq!(places.len(), APPENDS_MAX);
        drop(places);
        let state = early.state();
        assert_eq!((state.waiting.len(), state.waiting_bytes), (0, 0));
    }
}
