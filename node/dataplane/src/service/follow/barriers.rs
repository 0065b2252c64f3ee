//! The barriers of a follower: one per group, so that a group without a quorum delays no other.
//!
//! A group is *unconfirmed* if the follower has resumed without its barrier. The incarnations that the client knows continue from a
//! replica that may be stale. Any other waits for the barrier, because the client may already have seen its deletion.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use net::rt::{self, Instant};
use node_model::ids::GroupId;

use super::{Follower, Key, START_WAIT, Selection, retry_pause};
use crate::service::error::ReadError;

/// The result of the barrier of each group: its leader's time, which is 0 for a local read.
pub(super) type Barriers = BTreeMap<GroupId, Result<u64, ReadError>>;

/// For which groups the start of a follower waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Required {
    All,
    /// One group; the others have [`START_WAIT`] more. A node that reaches no group fails the request, so that the client tries another.
    Any,
}

impl Follower {
    /// The groups of the selection.
    pub(super) fn groups(&self) -> BTreeSet<GroupId> {
        match &self.selection {
            Selection::Streams(streams) => streams.iter().map(|stream| self.group(stream)).collect(),
            Selection::Prefix { .. } => self.reader.leaders.groups.ids().collect(),
        }
    }

    /// Whether this node has lost a group that the follower had reached. Another node may have its data, so the response must end.
    pub fn has_lost_a_group(&self) -> bool {
        let leaders = &self.reader.leaders;
        if self.local || leaders.outages.is_empty() {
            return false;
        }
        let is_deferred = |group| self.deferred.values().any(|it| self.group(&it.stream) == group);
        let was_reached = |group| !self.unconfirmed.contains_key(&group) && !is_deferred(group);
        let mut groups = self.groups().into_iter();
        groups.any(|group| leaders.is_out_of_reach(group) && was_reached(group))
    }

    /// Waits until this node can serve the required groups.
    pub(super) async fn barriers(
        &self,
        local: bool,
        required: Required,
        deadline: Instant,
    ) -> Result<Barriers, ReadError> {
        let (leaders, groups) = (&self.reader.leaders, self.groups());
        // If the replica here merely lags, another node can serve the whole request.
        let is_required = |group: GroupId| {
            let all = &leaders.groups;
            required == Required::All
                || all.is_local(group) && all.committed_entries(group) > all.view(group).applied_next()
        };
        let mut pending = FuturesUnordered::new();
        for &group in &groups {
            pending.push(async move { (group, leaders.prepare_read(group, local, deadline).await) });
        }
        let (mut barriers, mut wait_until) = (Barriers::new(), None);
        loop {
            let next = match wait_until {
                Some(until) => rt::timeout_at(until, pending.next()).await,
                None => Ok(pending.next().await),
            };
            match next {
                Ok(Some((group, Err(error)))) if is_required(group) || wait_until.is_none() && pending.is_empty() => {
                    return Err(error);
                }
                Ok(Some((group, result))) => {
                    wait_until = wait_until.or_else(|| result.is_ok().then(|| Instant::now() + START_WAIT));
                    barriers.insert(group, result);
                }
                Err(rt::Elapsed)
                    if groups
                        .iter()
                        .any(|group| !barriers.contains_key(group) && is_required(*group)) =>
                {
                    wait_until = Some(Instant::now() + START_WAIT);
                }
                Ok(None) | Err(rt::Elapsed) => break,
            }
        }
        for group in groups {
            barriers.entry(group).or_insert_with(|| {
                let because = format!("no quorum of group {group} has responded");
                Err(ReadError::Unavailable { because })
            });
        }
        Ok(barriers)
    }

    /// Whether a stream must wait for the barrier of its group. Starts that barrier when it is needed.
    pub(super) fn awaits_barrier(&mut self, key: Key) -> bool {
        let Some(stream) = self.streams.get(&key) else {
            return false;
        };
        let group = stream.waiter.group();
        let Some(barrier) = self.unconfirmed.get(&group) else {
            return false;
        };
        let is_new = stream.position.is_none() && stream.row.is_some();
        // A linearizable follower also needs it to report a stream as up to date.
        if barrier.is_none() && (is_new || !self.local) {
            let leaders = self.reader.leaders.clone();
            let barrier = self.in_background(key, async move {
                let mut failures = 0;
                let timeout = leaders.config.http.request_deadline;
                while leaders.barrier(group, Instant::now() + timeout).await.is_err() {
                    rt::sleep(retry_pause(failures)).await;
                    failures += 1;
                }
            });
            self.unconfirmed.insert(group, Some(barrier));
        }
        is_new
    }

    /// Confirms the groups whose barrier has passed, and enqueues their streams.
    pub(super) fn confirm_groups(&mut self) {
        self.unconfirmed.retain(|group, barrier| {
            if barrier.as_mut().is_none_or(|barrier| barrier.take().is_none()) {
                return true;
            }
            for (key, stream) in self
                .streams
                .iter_mut()
                .filter(|(_, stream)| stream.waiter.group() == *group)
            {
                // What was seen before the barrier may be outdated.
                stream.known = stream.known.not_before(self.mirrors.floor(*group));
                stream.is_outdated = true;
                self.ready.push(*key);
            }
            false
        });
    }
}
