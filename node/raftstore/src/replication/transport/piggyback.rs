//! Piggybacking of commits: a follower without readers learns of a commit with the next entries, not by a request of its own.
//!
//! openraft produces an AppendEntries without entries whenever the commit index advances, which would double the number of requests.
//! So openraft's stream of requests is not polled unless
//!
//! - the log has new entries;
//! - the follower has not permitted the delay in its last response, because it has readers;
//! - [a request may wait](LogNews::announce_commits) for a commit: a read index was requested, or a command other than an append applied;
//! - or [`COMMIT_DELAY_MAX`] has passed since the last commit was piggybacked.
//!
//! Such a follower also applies in batches: for [`BATCH_TIME`] or [`BATCH_BYTES`] after a commit was piggybacked, requests with entries
//! repeat that commit instead of the latest one. openraft does not know this, so this module announces the withheld commit when it is due.
//!
//! A commit that is still withheld when openraft ends its stream is dropped, because this node may no longer lead. If it does, the next
//! request carries the commit, and so does every heartbeat.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{Stream, StreamExt};
use net::rt::{self, Instant, Quantum, Sleep};

use super::wire::AppendRequest;
use crate::replication::{
    adapter::types::LogId,
    log::{
        codec::{body_len, next_index},
        news::{LogNews, News},
    },
};

/// How much later a follower may learn of a commit.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);

/// The limits of a follower's batch. The bytes are those of bodies, which should still be in the CPU's caches when they are applied.
const BATCH_TIME: Duration = Duration::from_millis(25);
const BATCH_BYTES: Quantum = Quantum::new(256..=256 << 10);

/// The requests for one follower, without the unnecessary ones.
pub(crate) struct Piggybacked<S> {
    requests: S,
    news: Arc<LogNews>,
    /// Updated from each response of the follower.
    may_delay: Arc<AtomicBool>,
    /// One past the last entry that was sent.
    sent: u64,
    /// The last commit that was sent.
    committed: Option<LogId>,
    /// The request that announces a later commit, which was removed from the last request.
    withheld: Option<AppendRequest>,
    /// When the follower's batch ends, and the bytes of its bodies so far.
    batch_ends: Instant,
    batch_bytes: u64,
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
            committed: None,
            withheld: None,
            batch_ends: Instant::now(),
            batch_bytes: 0,
            delay: rt::sleep(Duration::ZERO),
        }
    }

    /// What the follower must be sent now, if anything.
    fn due(&mut self, cx: &mut Context<'_>) -> Option<News> {
        if !self.may_delay.load(Ordering::Relaxed) || Pin::new(&mut self.delay).poll(cx).is_ready() {
            return Some(News::Commit);
        }
        self.news.after(self.sent, next_index(self.committed), cx.waker())
    }

    /// Records a request that is about to be sent, and withholds its commit while the follower's batch lasts.
    fn sending(&mut self, mut request: AppendRequest, due: News) -> AppendRequest {
        self.sent = next_index(request.prev_log_id) + request.entries.len() as u64;
        self.withheld = None;
        if let Some(last) = request.entries.last() {
            let now = Instant::now();
            self.batch_bytes += request
                .entries
                .iter()
                .map(|entry| u64::from(body_len(entry)))
                .sum::<u64>();
            if due == News::Entries && now < self.batch_ends && self.batch_bytes < BATCH_BYTES.get_u64() {
                if request.leader_commit > self.committed {
                    self.withheld = Some(AppendRequest {
                        vote: request.vote,
                        prev_log_id: Some(last.log_id),
                        entries: Vec::new(),
                        leader_commit: request.leader_commit,
                    });
                }
                request.leader_commit = self.committed;
            } else {
                (self.batch_ends, self.batch_bytes) = (now + BATCH_TIME, 0);
                self.delay.reset(now + COMMIT_DELAY_MAX);
            }
        }
        self.committed = request.leader_commit;
        request
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for Piggybacked<S> {
    type Item = AppendRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        let Some(due) = self.due(cx) else { return Poll::Pending };
        let next = match self.requests.poll_next_unpin(cx) {
            Poll::Pending if due == News::Commit && self.withheld.is_some() => self.withheld.take(),
            Poll::Pending => return Poll::Pending,
            Poll::Ready(next) => next,
        };
        Poll::Ready(next.map(|request| self.sending(request, due)))
    }
}

#[cfg(test)]
mod tests {
    use std::future::Ready;
    use std::task::Waker;

    use futures_util::FutureExt;
    use futures_util::stream::{self, BoxStream};
    use node_model::ids::MemberId;
    use openraft::entry::RaftEntry;
    use tokio::sync::mpsc;

    use super::*;
    use crate::replication::adapter::types::{Entry, Envelope, Payload, Vote, log_id};
    use crate::replication::transport::pipeline::{Pipeline, Window};

    /// The previous index of a request, its number of entries, and its commit.
    type Sent = Option<(u64, usize, u64)>;

    struct Follower {
        openraft: mpsc::UnboundedSender<AppendRequest>,
        requests: Piggybacked<BoxStream<'static, AppendRequest>>,
    }

    impl Follower {
        fn new(news: Arc<LogNews>, may_delay: Arc<AtomicBool>) -> Self {
            let (openraft, mut receiver) = mpsc::unbounded_channel();
            let requests = stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed();
            let requests = Piggybacked::new(requests, news, may_delay);
            Self { openraft, requests }
        }

        /// A follower without readers, whose batch began with entry 2 and commit 1. No timer expires during a test.
        fn in_batch() -> Self {
            let mut follower = Self::new(Arc::default(), Arc::new(AtomicBool::new(true)));
            assert_eq!(follower.append(2, 0), Some((1, 1, 1)));
            follower.requests.batch_ends = Instant::now() + Duration::from_hours(1);
            follower.requests.delay.reset(follower.requests.batch_ends);
            follower
        }

        /// Appends an entry when all earlier ones are committed.
        fn append(&mut self, index: u64, bytes: u64) -> Sent {
            let envelope = Envelope {
                meta: Vec::new().into(),
                body: vec![0; bytes as usize].into(),
            };
            let request = AppendRequest {
                vote: Vote::new_committed(1, MemberId(1)),
                prev_log_id: Some(log_id(1, index - 1)),
                entries: vec![Entry::new(log_id(1, index), Payload::Normal(envelope))],
                leader_commit: Some(log_id(1, index - 1)),
            };
            self.openraft.send(request).unwrap();
            self.requests.news.appended(index + 1);
            self.next()
        }

        fn next(&mut self) -> Sent {
            let Poll::Ready(request) = self.requests.poll_next_unpin(&mut Context::from_waker(Waker::noop())) else {
                return None;
            };
            let request = request.unwrap();
            let (prev, commit) = (request.prev_log_id.unwrap(), request.leader_commit.unwrap());
            Some((prev.index, request.entries.len(), commit.index))
        }
    }

    #[test]
    fn a_withheld_commit_is_announced_once_when_it_is_due() {
        let causes: [fn(&mut Follower); 2] = [
            |follower| follower.requests.news.announce_commits(),
            |follower| follower.requests.may_delay.store(false, Ordering::Relaxed),
        ];
        for cause in causes {
            net_testkit::run(async {
                let mut follower = Follower::in_batch();
                assert_eq!(follower.append(3, 10), Some((2, 1, 1)));
                assert_eq!(follower.append(4, 10), Some((3, 1, 1)));
                assert_eq!(follower.next(), None);
                cause(&mut follower);
                assert_eq!(follower.next(), Some((4, 0, 3)));
                assert_eq!(follower.next(), None);
                assert_eq!(follower.append(5, 10), Some((4, 1, 4)));
            });
        }
    }

    #[test]
    fn a_batch_ends_at_either_limit() {
        net_testkit::run(async {
            let mut follower = Follower::in_batch();
            assert_eq!(follower.append(3, BATCH_BYTES.get_u64() - 1), Some((2, 1, 1)));
            assert_eq!(follower.append(4, 1), Some((3, 1, 3)));
            follower.requests.news.announce_commits();
            assert_eq!(follower.next(), None, "nothing is withheld");

            let mut follower = Follower::in_batch();
            follower.requests.batch_ends = Instant::now();
            assert_eq!(follower.append(3, 1), Some((2, 1, 2)));
        });
    }

    #[test]
    fn a_commit_that_is_withheld_when_the_requests_end_is_left_to_the_next_stream() {
        net_testkit::run(async {
            let mut follower = Follower::in_batch();
            assert_eq!(follower.append(3, 10), Some((2, 1, 1)));
            let Follower { openraft, requests } = follower;
            let (news, may_delay) = (requests.news.clone(), requests.may_delay.clone());
            drop(openraft);
            let window = Window {
                requests: 3,
                bytes: 100,
            };
            let send = |request: AppendRequest, _| -> Ready<_> { panic!("{request:?} is sent after the end") };
            let mut pipeline = Pipeline::new(requests, window, send, || false);
            news.announce_commits();
            assert!(matches!(pipeline.next().now_or_never(), Some(None)));

            // A new stream withholds nothing from its first request, even if no reader waits.
            assert_eq!(Follower::new(Arc::default(), may_delay).append(4, 10), Some((3, 1, 3)));
        });
    }
}
