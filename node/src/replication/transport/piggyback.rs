//! Piggybacking of commits: a follower without readers learns of a commit with the next entries, not by a request of its own.
//!
//! openraft produces an AppendEntries without entries whenever the commit index advances, which would double the number of requests.
//! Such a request cannot be dropped once it exists, because openraft would count earlier responses towards its lease (see `pipeline`).
//! So openraft's stream of requests is not polled unless
//!
//! - the log has new entries;
//! - the follower has not permitted the delay in its last response: it has readers, or runs an earlier version;
//! - [a request may wait](LogNews::announce_commits) for a commit: a read index was requested, or a command other than an append applied;
//! - or [`COMMIT_DELAY_MAX`] has passed since the last entries.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{Stream, StreamExt};
use net::rt::{self, Instant, Sleep};

use super::wire::AppendRequest;
use crate::replication::log::{codec::next_index, news::LogNews};

/// How much later a follower may learn of a commit.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);

/// The requests for one follower, without the unnecessary ones.
pub(crate) struct Piggybacked<S> {
    requests: S,
    news: Arc<LogNews>,
    /// Updated from each response of the follower.
    may_delay: Arc<AtomicBool>,
    /// One past the last entry that was sent, and one past the last commit.
    sent: u64,
    committed: u64,
    /// When the delay ends.
    delay: Sleep,
}

impl<S> Piggybacked<S> {
    pub(crate) fn new(requests: S, news: Arc<LogNews>, may_delay: Arc<AtomicBool>) -> Self {
        Self {
            requests,
            news,
            may_delay,
            sent: 0,
            committed: 0,
            delay: rt::sleep(Duration::ZERO),
        }
    }

    fn is_delayed(&mut self, cx: &mut Context<'_>) -> bool {
        self.may_delay.load(Ordering::Relaxed)
            && !self.news.has_news(self.sent, self.committed, cx.waker())
            && Pin::new(&mut self.delay).poll(cx).is_pending()
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for Piggybacked<S> {
    type Item = AppendRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        if self.is_delayed(cx) {
            return Poll::Pending;
        }
        let request = ready!(self.requests.poll_next_unpin(cx));
        if let Some(request) = &request {
            self.sent = next_index(request.prev_log_id) + request.entries.len() as u64;
            self.committed = next_index(request.leader_commit);
            if !request.entries.is_empty() {
                self.delay.reset(Instant::now() + COMMIT_DELAY_MAX);
            }
        }
        Poll::Ready(request)
    }
}
