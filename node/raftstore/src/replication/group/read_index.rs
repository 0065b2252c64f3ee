//! Read-index batcher: one quorum round confirms the leader for all reads that wait (Raft dissertation, 6.4).
//!
//! If a quorum answered the leader within its lease, no round is needed. Reads that arrive during a round wait for the next one: a round
//! that began before a read proves nothing for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt::{self, Instant, MutexGuard};
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::oneshot;

use super::{Group, waiting_reads::ReadIndexBatcher};
use crate::replication::error::{GroupError, ReadIndexError};

/// Reads that may wait for one round.
const WAITING_MAX: usize = 65_536;

impl Group {
    #[track_caller]
    fn batcher(&self) -> MutexGuard<'_, ReadIndexBatcher> {
        self.read_index.acquire()
    }

    /// In which term this node was last confirmed as the leader, and when the reads had asked for that.
    pub(crate) fn last_confirmed(&self) -> Option<(u64, Instant)> {
        self.batcher().confirmed
    }

    /// How many reads wait for the next round.
    pub(crate) fn waiting_reads(&self) -> usize {
        self.batcher().waiting.len()
    }

    /// Whether a task is confirming the leadership for reads.
    pub(crate) fn is_confirming(&self) -> bool {
        self.batcher().is_running
    }

    /// The index that must be applied before a read that began before this call is answered.
    pub(crate) async fn read_index(self: &Arc<Self>, deadline: Instant) -> Result<u64, ReadIndexError> {
        let (sender, receiver) = oneshot::channel();
        let was_running = {
            let mut batcher = self.batcher();
            if batcher.waiting.len() >= WAITING_MAX {
                return Err(ReadIndexError::Overloaded);
            }
            batcher.waiting.push(sender);
            std::mem::replace(&mut batcher.is_running, true)
        };
        if !was_running {
            let group = self.clone();
            // A task of its own, so that the round goes on if this read is cancelled.
            drop(rt::spawn(
                "raft: read index",
                async move { group.confirm_batches().await },
            ));
        }
        match rt::timeout_at(deadline, receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(GroupError::Stopped.into()),
            Err(rt::Elapsed) => Err(ReadIndexError::NoQuorum),
        }
    }

    async fn confirm_batches(&self) {
        loop {
            let waiting = {
                let mut batcher = self.batcher();
                if batcher.waiting.is_empty() {
                    batcher.is_running = false;
                    return;
                }
                std::mem::take(&mut batcher.waiting)
            };
            let asked = Instant::now();
            let applied_next = self.machine.applied_lower_bound();
            let answer = self.confirm_leadership().await;
            // Everything that this node had applied may have been acknowledged before the reads began.
            debug_assert!(
                !matches!(answer, Ok(index) if index + 1 < applied_next),
                "the read index {answer:?} omits entries below {applied_next}"
            );
            if answer.is_ok() {
                // The reads may be on followers, and may go on to wait for the entries that are not committed yet.
                self.machine.log.shared.news.announce_commits();
                let term = self.raft.metrics().borrow_watched().current_term;
                self.batcher().confirmed = Some((term, asked));
            }
            for reader in waiting {
                // The read may have been cancelled.
                drop(reader.send(answer.clone()));
            }
        }
    }

    async fn confirm_leadership(&self) -> Result<u64, ReadIndexError> {
        let cluster = &self.machine.cluster;
        let lease = self.lease.min(cluster.lease_limit());
        let index = self.confirm_with_lease(lease).await?;
        if cluster.lease_limit() < lease {
            // A member with a shorter election timeout has connected meanwhile, and its response may have counted.
            return self.confirm_with_lease(Duration::ZERO).await;
        }
        Ok(index)
    }

    async fn confirm_with_lease(&self, lease: Duration) -> Result<u64, ReadIndexError> {
        let may_send_heartbeats = !self.pauses_heartbeats.load(Ordering::Relaxed);
        let option = LinearizerOption::new(Some(lease), may_send_heartbeats).with_wait_timeout(Duration::from_secs(2));
        match self.raft.get_read_log_id(option).await {
            Ok((read, _)) => Ok(read.log_id().index),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(ReadIndexError::NotLeader),
            Err(RaftError::APIError(_)) => Err(ReadIndexError::NoQuorum),
            Err(RaftError::Fatal(error)) => Err(self.failed(error).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;
    use node_model::ids::GroupId;

    use super::*;
    use crate::replication::tests::{one_node::single_node, run, soon};

    #[test]
    fn a_read_fails_if_too_many_wait_or_its_round_is_dropped() {
        run(async {
            let (_node, groups) = single_node().await;
            let group = groups.group(GroupId(0));
            // A round that never ends.
            group.batcher().is_running = true;
            group
                .batcher()
                .waiting
                .resize_with(WAITING_MAX - 1, || oneshot::channel().0);
            let (last, ()) = join(group.read_index(soon()), async {
                assert_eq!(group.read_index(soon()).await, Err(ReadIndexError::Overloaded));
                group.batcher().waiting.clear();
            })
            .await;
            assert_eq!(last, Err(GroupError::Stopped.into()));
            groups.shutdown().await;
        });
    }
}
