//! Quotas: room for new streams and bytes, over all nodes.
//!
//! Each node counts the streams in one replica of every group. Between two counts it adds no more than its share of a tenth of the
//! limit, so all nodes together exceed the limit by no more than that tenth, without log entries of their own.

mod at_limit;
mod count;
mod tally;

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::{Command, Op, Refusal, StateRead};
use node_policy::access::Quota;
use tokio::sync::Notify;

pub use tally::{Amount, QuotaFull, Resource};

use super::{
    error::{ReadError, ReadFailure},
    leaders::Leaders,
    reader::Reader,
    view::Handler,
};
use at_limit::Verdict;
use count::Count;
use tally::{Step, Tally};

pub(super) const QUERIES: &[Handler] = &[Handler::of::<Count>()];

/// The pause between counts that only look for deletions, and for writes with other tokens.
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// That pause is at least so many times as long as a count.
const PAUSE_FACTOR: u32 = 50;

/// How long a count waits for a group to catch up. One that is out of reach must not hold up writes to the others for long.
const CATCH_UP: Duration = Duration::from_millis(500);

/// How long a quota is remembered without writes: JSON Web Tokens can make any number of them.
const REMEMBERED: Duration = Duration::from_secs(60);

/// The quotas that are in use on this node.
pub struct Quotas {
    leaders: Arc<Leaders>,
    reader: Arc<Reader>,
    used: Mutex<BTreeMap<Quota, Arc<UsedQuota>>>,
}

#[derive(Default)]
struct UsedQuota {
    tally: Mutex<Tally>,
    /// Writes are admitted in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
    /// The last count of each group. Held during a count, so that none replaces a later one.
    counting: tokio::sync::Mutex<BTreeMap<GroupId, GroupCount>>,
    write_ended: Notify,
}

/// The last count of one group.
#[derive(Clone, Copy)]
struct GroupCount {
    amount: Amount,
    /// How long the replica was busy with it; zero if an earlier count was kept.
    busy: Duration,
    /// How long the next count waits for a remote replica.
    timeout: Duration,
}

impl UsedQuota {
    #[track_caller]
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.acquire()
    }
}

/// The room of a write under way. Drop it when the write has ended.
pub struct Room {
    write: Amount,
    taken_from: Vec<Arc<UsedQuota>>,
}

impl Drop for Room {
    fn drop(&mut self) {
        for used in &self.taken_from {
            used.tally().finish(self.write);
            used.write_ended.notify_waiters();
        }
    }
}

/// A write that its quotas do not reject.
pub enum Admission {
    /// It may be executed. One that does not increase the usage needs no reservation.
    Execute(Option<Room>),
    /// It fails for another reason, and must not be executed.
    Fail(Refusal),
}

/// Why a write gets no room.
#[derive(Debug)]
pub enum NoRoom {
    Full(QuotaFull),
    /// Other writes were ahead of it until its deadline.
    Busy,
    /// The streams can't be counted, because the index can't be read.
    Uncounted(ReadFailure),
    /// A group is unavailable that has never been counted, or that decides whether a write at a full quota would increase its usage.
    Lookup(ReadError),
}

/// What a count must include.
#[derive(PartialEq)]
enum Including {
    Applied,
    Committed,
}

impl Quotas {
    pub(super) fn new(leaders: Arc<Leaders>, reader: Arc<Reader>) -> Self {
        let used = Mutex::default();
        Self { leaders, reader, used }
    }

    #[track_caller]
    fn used(&self) -> MutexGuard<'_, BTreeMap<Quota, Arc<UsedQuota>>> {
        self.used.acquire()
    }

    /// Admits a create or an append to these quotas.
    ///
    /// # Errors
    /// See [`NoRoom`].
    pub async fn admit(&self, quotas: &[Quota], command: &Command, deadline: Instant) -> Result<Admission, NoRoom> {
        let write = Amount {
            streams: matches!(command.op, Op::Create(_) | Op::SequencedCreate(_)).into(),
            stored: command.body_len(),
        };
        if write == Amount::default() {
            return Ok(Admission::Execute(None));
        }
        let full = match self.reserve(quotas, write, deadline).await {
            Err(NoRoom::Full(full)) => full,
            reserved => return reserved.map(|room| Admission::Execute(Some(room))),
        };
        match self.decide_at_limit(command, deadline).await.map_err(NoRoom::Lookup)? {
            Verdict::Admit => Ok(Admission::Execute(None)),
            Verdict::Fail(refusal) => Ok(Admission::Fail(refusal)),
            Verdict::Reject => Err(NoRoom::Full(full)),
        }
    }

    /// The lookup is linearizable: the first attempt of a retried append may have gone through another node.
    async fn decide_at_limit(&self, command: &Command, deadline: Instant) -> Result<Verdict, ReadError> {
        let (view, row, now_ms) = match self.reader.row(&command.stream, false, deadline).await {
            Ok(found) => found,
            Err(ReadError::NotFound) => return Ok(at_limit::decide(StateRead::default(), command, 0)),
            Err(ReadError::Gone) => return Ok(Verdict::Fail(Refusal::Gone)),
            Err(error) => return Err(error),
        };
        let with_producer = match command.producer() {
            Some(tuple) => view.until(deadline).producer(&command.stream, &tuple.id).await?,
            None => None,
        };
        let (row, producer_state) = with_producer.unwrap_or((row, None));
        let state = StateRead {
            row: Some(&row),
            producer_state: producer_state.as_ref(),
            restores: view.restores(),
            ..StateRead::default()
        };
        Ok(at_limit::decide(state, command, now_ms))
    }

    /// Reserves room in all of these quotas. They are sorted and differ, so that no two writes wait for each other.
    ///
    /// # Errors
    /// See [`NoRoom`].
    pub async fn reserve(&self, quotas: &[Quota], write: Amount, deadline: Instant) -> Result<Room, NoRoom> {
        debug_assert!(
            quotas.is_sorted_by(|a, b| a < b),
            "quotas are reserved out of order, which can deadlock"
        );
        let reserving = async {
            let taken_from = Vec::with_capacity(quotas.len());
            let mut room = Room { write, taken_from };
            for quota in quotas {
                let known = self.used().get(quota).cloned();
                let used = known.unwrap_or_else(|| self.used().entry(quota.clone()).or_default().clone());
                self.count_if_due(quota, &used).await?;
                self.take_turn(quota, &used, write).await?;
                room.taken_from.push(used);
            }
            Ok(room)
        };
        rt::timeout_at(deadline, reserving).await.unwrap_or(Err(NoRoom::Busy))
    }

    /// One write counts. The others go on with the former count, if there is one.
    async fn count_if_due(&self, quota: &Quota, used: &UsedQuota) -> Result<(), NoRoom> {
        let due = used.tally().due;
        let counting = match due {
            Some(due) if Instant::now() < due => None,
            Some(_) => used.counting.try_lock().ok(),
            None => Some(used.counting.lock().await),
        };
        if let Some(mut by_group) = counting.filter(|_| used.tally().due == due) {
            self.count(quota, used, &mut by_group, Including::Applied).await?;
        }
        Ok(())
    }

    async fn take_turn(&self, quota: &Quota, used: &UsedQuota, write: Amount) -> Result<(), NoRoom> {
        let _turn = used.turn.lock().await;
        let nodes = self.leaders.peers.count() as u64 + 1;
        loop {
            let mut write_ended = pin!(used.write_ended.notified());
            write_ended.as_mut().enable();
            debug_assert!(used.turn.try_lock().is_err(), "a write is admitted out of turn");
            let step = used.tally().next(quota, nodes, write, Instant::now());
            match step {
                Step::Begin => return Ok(()),
                Step::Refuse(reached) => return Err(NoRoom::Full(reached)),
                Step::Wait => write_ended.await,
                Step::Count => {
                    let mut by_group = used.counting.lock().await;
                    self.count(quota, used, &mut by_group, Including::Committed).await?;
                }
            }
        }
    }

    /// A count that fails or is dropped leaves the tally as it is.
    async fn count(
        &self,
        quota: &Quota,
        used: &UsedQuota,
        by_group: &mut BTreeMap<GroupId, GroupCount>,
        including: Including,
    ) -> Result<(), NoRoom> {
        let (leaders, groups) = (&self.leaders, &self.leaders.groups);
        let mut includes = Amount::default();
        if including == Including::Committed {
            includes = used.tally().finished;
            let deadline = Instant::now() + CATCH_UP;
            // Of a group that fails or is out of reach, a replica counts as it is.
            let within_reach = groups.ids().filter(|group| !leaders.is_out_of_reach(*group));
            join_all(within_reach.map(|group| leaders.barrier(group, deadline))).await;
        }
        let query = Count::of(quota);
        let mut counting = Vec::new();
        for group in groups.ids() {
            counting.push(self.count_group(group, query.clone(), by_group.get(&group).copied()));
        }
        for (group, counted) in groups.ids().zip(join_all(counting).await) {
            by_group.insert(group, counted?);
        }
        let counted = by_group
            .values()
            .fold(Amount::default(), |all, count| all + count.amount);
        let took: Duration = by_group.values().map(|count| count.busy).sum();
        let due = Instant::now() + COUNT_EVERY.max(took * PAUSE_FACTOR);
        debug_assert!(
            used.counting.try_lock().is_err(),
            "a count without the lock may replace a later one"
        );
        used.tally().note_count(counted, includes, due);
        Ok(())
    }

    /// Counts one group. If no replica responds in time, the `last` count stands: writes to other groups are waiting.
    async fn count_group(&self, group: GroupId, query: Count, last: Option<GroupCount>) -> Result<GroupCount, NoRoom> {
        let mut view = self.reader.views.of(group);
        let timeout = last.filter(|_| !self.leaders.is_out_of_reach(group));
        let timeout = timeout.map_or(CATCH_UP, |last| last.timeout);
        if last.is_some() {
            view = view.until(Instant::now() + timeout);
        }
        match view.query(query).await.map_err(ReadError::from) {
            Ok((amount, busy)) => Ok(GroupCount {
                amount,
                busy,
                timeout: CATCH_UP + 2 * busy,
            }),
            Err(ReadError::Failed(failure)) => Err(NoRoom::Uncounted(failure)),
            Err(error) => Ok(GroupCount {
                amount: last.ok_or(NoRoom::Lookup(error))?.amount,
                busy: Duration::ZERO,
                // The group may have outgrown the timeout, and would never be counted again.
                timeout: timeout + CATCH_UP,
            }),
        }
    }

    /// Forgets quotas without writes, again and again.
    pub(crate) async fn forget_idle(self: Arc<Self>) {
        loop {
            rt::sleep(REMEMBERED).await;
            let now = Instant::now();
            self.used().retain(|_, used| {
                Arc::strong_count(used) > 1 || used.tally().due.is_some_and(|due| now < due + REMEMBERED)
            });
        }
    }

    /// The streams and bytes that writes under way have reserved.
    pub(super) fn reserved(&self) -> u64 {
        let used: Vec<_> = self.used().values().cloned().collect();
        let under_way = used.iter().map(|used| used.tally().under_way);
        under_way.map(|write| write.streams + write.stored).sum()
    }
}
