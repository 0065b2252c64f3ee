//! Reads and writes of subscriptions, in any group.
//!
//! Writes go to the leader of their group. Reads are linearizable, and run on any replica. Apart from the tasks of a group's
//! leader, which read that group here, nothing else in this module depends on where replicas are.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Instant, Quantum};
use tokio::sync::Semaphore;

use super::{
    error::SubscriptionError,
    queries::{Detail, OfSubscription, Row, Tails},
};
use crate::expect_outcome;
use crate::{
    config::WriteRouting,
    ids::GroupId,
    service::{
        ReadError, ReadFailure, WriteError,
        leaders::Leaders,
        view::{Query, View, Views},
        write::Writer,
    },
    stream::{
        Command, Outcome, StreamName, group_of,
        subscription::{
            Action, Link, Observation, StreamTail, Subscription, SubscriptionId, SubscriptionOp, SubscriptionOutcome,
            SubscriptionRefusal,
        },
    },
};

/// The most commands in flight to one group: a burst of wakes must not crowd out appends.
const WRITES_MAX: Quantum = Quantum::new(4..=128);

/// How long a wake waits for the present tails of its streams. Without them it lists the tails that were notified.
const OBSERVE_TIMEOUT: Duration = Duration::from_millis(250);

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

    /// A view of a group that shows everything committed before this call, and its leader's time.
    async fn view(&self, group: GroupId, deadline: Instant) -> Result<(View, u64), ReadError> {
        let leaders_ms = self.leaders.barrier(group, deadline).await?;
        Ok((self.views.of(group).until(deadline), leaders_ms))
    }

    /// [`Router::view`] of all groups, in their order.
    pub(super) async fn views(&self, deadline: Instant) -> Result<Vec<(View, u64)>, ReadError> {
        let views = join_all(self.groups().map(|group| self.view(group, deadline))).await;
        views.into_iter().collect()
    }

    /// Runs a query in a group.
    pub(super) async fn read<Q: Query>(
        &self,
        group: GroupId,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Output, ReadError> {
        let (view, _) = self.view(group, deadline).await?;
        Ok(view.query(query).await?)
    }

    /// Reads a detail of a subscription that exists for clients.
    pub(super) async fn read_subscription<D: Detail>(
        &self,
        id: &SubscriptionId,
        detail: D,
        deadline: Instant,
    ) -> Result<D::Output, SubscriptionError> {
        let (view, now_ms) = self.view(self.home_of(id), deadline).await?;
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

    /// The present state of the stream of each of up to [`BATCH_MAX`](crate::stream::subscription::BATCH_MAX) items, in their order.
    pub(super) async fn tails<T>(
        &self,
        items: &[T],
        stream_of: fn(&T) -> &StreamName,
        deadline: Instant,
    ) -> Vec<Result<Option<StreamTail>, ReadError>> {
        let mut groups = Vec::new();
        let mut reads = Vec::new();
        for (group, streams) in by_group(items.iter().map(stream_of).cloned(), |stream| self.group_of(stream)) {
            groups.push(group);
            reads.push(self.read(group, Tails(streams), deadline));
        }
        let tails = join_all(reads).await.into_iter().map(|tails| tails.map(Vec::into_iter));
        let mut tails: BTreeMap<_, _> = groups.into_iter().zip(tails).collect();
        let tail = |stream: &StreamName| {
            let next = match tails.get_mut(&self.group_of(stream)) {
                Some(Err(error)) => return Err(error.clone()),
                Some(Ok(tails)) => tails.next(),
                None => None,
            };
            next.ok_or_else(|| failure("a replica returned too few streams"))
        };
        items.iter().map(stream_of).map(tail).collect()
    }

    /// Observes the streams of links for the snapshot of a wake, except those whose group is unavailable.
    pub(super) async fn observe(&self, links: &[Link]) -> Vec<Observation> {
        let deadline = Instant::now() + OBSERVE_TIMEOUT;
        let tails = self.tails(links, |link| &link.stream, deadline).await;
        let observed = links.iter().zip(tails);
        observed
            .filter_map(|(link, current)| Some(Observation::of(link, current.ok()?)))
            .collect()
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
