//! Reads and writes of subscriptions, in any group.
//!
//! Writes go to the leader of their group. Reads are linearizable by default, and run on any replica. Apart from the tasks of a group's
//! leader, which read that group here, nothing else in this module depends on where replicas are.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Instant, Quantum};
use node_dataplane::expect_outcome;
use node_dataplane::service::{
    ReadError, ReadFailure, WriteError,
    leaders::Leaders,
    view::{Query, View, Views},
    write::Writer,
};
use node_model::ids::GroupId;
use node_model::stream::{
    Command, IncarnationToken, Offset, Outcome, StreamName, StreamRow, group_of,
    subscription::{
        Action, Link, Observation, PoolAction, SnapshotEntry, StreamTail, Subscription, SubscriptionId, SubscriptionOp,
        SubscriptionOutcome, SubscriptionRefusal,
    },
};
use node_policy::config::WriteRouting;
use tokio::sync::Semaphore;

use super::{
    error::SubscriptionError,
    queries::{Detail, OfSubscription, Row},
};

/// The most commands in flight to one group: a burst of wakes must not crowd out appends.
const WRITES_MAX: Quantum = Quantum::new(4..=128);

/// How long a wake waits for the present tails of its streams. Without them it lists the tails that were notified.
const OBSERVE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a wake waits for the incarnation token of a stream that the nearest replica does not know yet.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// A stream that exists.
#[derive(Clone)]
pub struct Found {
    pub row: Arc<StreamRow>,
    pub token: IncarnationToken,
}

impl Found {
    /// What the state machine needs to know of it.
    pub fn tail(&self) -> StreamTail {
        StreamTail {
            incarnation: self.row.incarnation,
            tail: self.row.tail,
        }
    }
}

/// Which writes a read observes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// All that were committed before it.
    Linearizable,
    /// Those that earlier reads of this node have observed. It needs no leader.
    Monotonic,
}

/// Routes the reads and writes of subscriptions.
pub(super) struct Router {
    leaders: Arc<Leaders>,
    views: Arc<Views>,
    writer: Arc<Writer>,
    /// By group, so that an unavailable group delays no other.
    writes: Vec<Semaphore>,
}

/// Sorts items into batches by their group, keeping their order.
pub(super) fn by_group<T>(
    items: impl IntoIterator<Item = T>,
    group_of: impl Fn(&T) -> GroupId,
) -> BTreeMap<GroupId, Vec<T>> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for item in items {
        batches.entry(group_of(&item)).or_default().push(item);
    }
    batches
}

/// The error of a failed read of the index.
pub(super) fn failure(error: impl ToString) -> ReadError {
    ReadFailure::of(error).into()
}

impl Router {
    pub(super) fn new(leaders: Arc<Leaders>, views: Arc<Views>, writer: Arc<Writer>) -> Self {
        Self {
            writes: leaders.groups.ids().map(|_| Semaphore::new(WRITES_MAX.get())).collect(),
            leaders,
            views,
            writer,
        }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        self.leaders.groups.ids()
    }

    pub(super) fn group_of(&self, stream: &StreamName) -> GroupId {
        group_of(stream, self.leaders.groups.count())
    }

    /// The group of a subscription.
    pub(super) fn home_of(&self, id: &SubscriptionId) -> GroupId {
        id.group(self.leaders.groups.count())
    }

    /// A view of a group, and its leader's time if it is linearizable; otherwise 0.
    pub(super) async fn view(
        &self,
        group: GroupId,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(View, u64), ReadError> {
        let leaders_ms = match freshness {
            Freshness::Linearizable => self.leaders.barrier(group, deadline).await?,
            Freshness::Monotonic => 0,
        };
        Ok((self.views.of(group).until(deadline), leaders_ms))
    }

    /// Linearizable views of all groups, in their order.
    pub(super) async fn views(&self, deadline: Instant) -> Result<Vec<(View, u64)>, ReadError> {
        let views = join_all(
            self.groups()
                .map(|group| self.view(group, Freshness::Linearizable, deadline)),
        )
        .await;
        views.into_iter().collect()
    }

    /// Runs a query in a group.
    pub(super) async fn read<Q: Query>(
        &self,
        group: GroupId,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Output, ReadError> {
        let (view, _) = self.view(group, Freshness::Linearizable, deadline).await?;
        Ok(view.query(query).await?)
    }

    /// Reads a detail of a subscription that exists for clients.
    pub(super) async fn read_subscription<D: Detail>(
        &self,
        id: &SubscriptionId,
        detail: D,
        deadline: Instant,
    ) -> Result<D::Output, SubscriptionError> {
        self.read_detail(id, detail, Freshness::Linearizable, deadline).await
    }

    /// The same, with any freshness.
    pub(super) async fn read_detail<D: Detail>(
        &self,
        id: &SubscriptionId,
        detail: D,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<D::Output, SubscriptionError> {
        let (view, now_ms) = self.view(self.home_of(id), freshness, deadline).await?;
        let id = id.clone();
        let found = view.query(OfSubscription { id, now_ms, detail }).await;
        Ok(found.map_err(ReadError::from)?.ok_or(SubscriptionRefusal::NotFound)?)
    }

    /// A subscription that exists for clients.
    pub(super) async fn subscription(
        &self,
        id: &SubscriptionId,
        deadline: Instant,
    ) -> Result<Subscription, SubscriptionError> {
        self.read_subscription(id, Row, deadline).await
    }

    /// The state of streams, in their order. A stream counts until its expiry is applied.
    pub(super) async fn streams(
        &self,
        streams: &[&StreamName],
        freshness: Freshness,
        deadline: Instant,
    ) -> Vec<Result<Option<Found>, ReadError>> {
        let mut groups = Vec::new();
        let mut reads = Vec::new();
        for (group, streams) in by_group(streams.iter().copied().cloned(), |stream| self.group_of(stream)) {
            groups.push(group);
            reads.push(self.streams_in(group, streams, freshness, deadline));
        }
        let found = join_all(reads).await.into_iter().map(|found| found.map(Vec::into_iter));
        let mut found: BTreeMap<_, _> = groups.into_iter().zip(found).collect();
        let next = |stream: &&StreamName| match found.get_mut(&self.group_of(stream)) {
            Some(Err(error)) => Err(error.clone()),
            Some(Ok(found)) => Ok(found.next().flatten()),
            None => Ok(None),
        };
        streams.iter().map(next).collect()
    }

    async fn streams_in(
        &self,
        group: GroupId,
        streams: Vec<StreamName>,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Vec<Option<Found>>, ReadError> {
        let (view, _) = self.view(group, freshness, deadline).await?;
        let (rows, _) = view.timed_rows(&streams).await?;
        let found = |(stream, row): (&StreamName, Option<Arc<StreamRow>>)| {
            let row = row.filter(|row| !row.is_tombstone)?;
            Some(Found {
                token: IncarnationToken::of(stream, &row, view.restores()),
                row,
            })
        };
        Ok(streams.iter().zip(rows).map(found).collect())
    }

    /// Observes the streams of links for the snapshot of a wake, except those whose group is unavailable.
    pub(super) async fn observe(&self, links: &[Link]) -> Vec<Observation> {
        let streams: Vec<_> = links.iter().map(|link| &link.stream).collect();
        let found = self
            .streams(&streams, Freshness::Linearizable, Instant::now() + OBSERVE_TIMEOUT)
            .await;
        let observed = links.iter().zip(found);
        observed
            .filter_map(|(link, found)| Some(Observation::of(link, found.ok()?.as_ref().map(Found::tail))))
            .collect()
    }

    /// The token of the incarnation of each entry. It never changes, so any replica that knows the incarnation will do.
    /// `None` for a link to a missing stream in which nothing has happened, or if no such replica responds.
    pub(super) async fn identify(&self, entries: &[SnapshotEntry]) -> Vec<Option<IncarnationToken>> {
        let mut tokens = vec![None; entries.len()];
        let mut unknown: Vec<usize> = (0..entries.len()).collect();
        for (freshness, timeout) in [
            (Freshness::Monotonic, OBSERVE_TIMEOUT),
            (Freshness::Linearizable, IDENTIFY_TIMEOUT),
        ] {
            let streams: Vec<_> = unknown.iter().map(|at| &entries[*at].stream).collect();
            let found = self.streams(&streams, freshness, Instant::now() + timeout).await;
            for (at, found) in unknown.iter().copied().zip(found) {
                let SnapshotEntry {
                    stream, incarnation, ..
                } = &entries[at];
                tokens[at] = match found {
                    Ok(Some(found)) if found.row.incarnation == *incarnation => Some(found.token),
                    Ok(_) if freshness == Freshness::Linearizable => {
                        Some(IncarnationToken::of_deleted(stream, *incarnation))
                    }
                    _ => None,
                };
            }
            unknown.retain(|at| tokens[*at].is_none() && (entries[*at].is_pending() || entries[*at].tail > Offset(0)));
            if unknown.is_empty() {
                break;
            }
        }
        tokens
    }

    /// [`Router::act`] for a [`PoolAction`].
    pub(super) async fn act_in_pool(
        &self,
        id: &SubscriptionId,
        action: PoolAction,
        deadline: Instant,
    ) -> Result<SubscriptionOutcome, SubscriptionError> {
        self.act(id, Action::Pool(action), deadline).await
    }

    /// Proposes an action once: a repetition might apply to a subscription that another client has created since.
    pub(super) async fn act_once(
        &self,
        id: &SubscriptionId,
        action: Action,
        deadline: Instant,
    ) -> Result<SubscriptionOutcome, SubscriptionError> {
        let command = SubscriptionOp::act(id.clone(), action);
        let writing = self
            .writer
            .write_to(self.home_of(id), command, WriteRouting::Forward, deadline);
        // Boxed to keep the futures of its callers small.
        accepted(Box::pin(writing).await?, false)
    }

    /// Proposes an action until its outcome is known.
    pub(super) async fn act(
        &self,
        id: &SubscriptionId,
        action: Action,
        deadline: Instant,
    ) -> Result<SubscriptionOutcome, SubscriptionError> {
        let op = SubscriptionOp::Act(id.clone(), Box::new(action));
        self.propose(self.home_of(id), op, deadline).await
    }

    /// Proposes a command to a group until its outcome is known.
    pub(super) async fn propose(
        &self,
        group: GroupId,
        op: SubscriptionOp,
        deadline: Instant,
    ) -> Result<SubscriptionOutcome, SubscriptionError> {
        let (outcome, was_unknown) = self.repeat(group, op.into_command(), deadline).await;
        accepted(outcome?, was_unknown)
    }

    /// [`Writer::repeat_in`], within the limit on commands in flight.
    pub(super) async fn repeat(
        &self,
        group: GroupId,
        command: Command,
        deadline: Instant,
    ) -> (Result<Outcome, WriteError>, bool) {
        // The semaphore is never closed.
        let Ok(_permit) = rt::timeout_at(deadline, self.writes[group.index()].acquire()).await else {
            return (Err(WriteError::Overloaded), false);
        };
        // Boxed to keep the futures of its callers small.
        Box::pin(self.writer.repeat_in(group, command, deadline)).await
    }
}

/// Turns a refusal into an error. After an attempt of unknown outcome, that attempt may be the cause of the refusal.
fn accepted(outcome: Outcome, was_unknown: bool) -> Result<SubscriptionOutcome, SubscriptionError> {
    use SubscriptionOutcome::{NoPendingWork, Refused};
    match expect_outcome!(outcome, Outcome::Subscription(outcome) => outcome)? {
        Refused(_) | NoPendingWork if was_unknown => Err(SubscriptionError::unknown(
            "the leader changed, and an earlier attempt may have succeeded",
        )),
        Refused(refusal) => Err(refusal.into()),
        outcome => Ok(outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_definite_only_if_no_earlier_attempt_may_have_succeeded() {
        let fenced = || Outcome::Subscription(SubscriptionOutcome::Refused(SubscriptionRefusal::Fenced));
        assert!(matches!(
            accepted(fenced(), false),
            Err(SubscriptionError::Refused(SubscriptionRefusal::Fenced))
        ));
        assert!(matches!(
            accepted(fenced(), true),
            Err(SubscriptionError::Write(WriteError::Unknown { .. }))
        ));
        assert!(matches!(
            accepted(Outcome::Subscription(SubscriptionOutcome::Done), true),
            Ok(SubscriptionOutcome::Done)
        ));
    }
}
