//! Pipeline of AppendEntries to one follower: the next batch travels while the one before is synced.
//!
//! Requests leave in log order on one connection, and the receiver processes them in that order (see [`Handler`](node_membership::peer::Handler)).
//! openraft gets the answers in the order of the requests. The first one that is not a plain success ends the stream, and openraft starts
//! the next one after the last acknowledged entry.
//!
//! **Leases.** A request without entries, which only carries the committed index, ends at the same entry as the one
//! before. openraft attributes a response to the earliest request that ends at its entry, so an old response never
//! renews the lease from the time of a later request.
//!
//! **Fewer answers.** An answer without news is not passed on: it would cost openraft two turns of the task that handles all writes of a
//! group. That applies to the committed index of entries that the follower has acknowledged.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use futures_util::stream::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::AppendResult;

use crate::replication::{
    adapter::types::{Entry, LogId, Payload, Types},
    transport::wire::{AppendRequest, AppendResponse},
};

/// With fewer bytes in flight, a pipeline ignores the backlog of its link. Small appends then pay nothing for the check.
const SMALL_BYTES: usize = 64 << 10;

/// How much may be under way to one follower of one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    /// Requests without an answer, at least 1.
    pub(crate) requests: usize,
    /// Bytes of entries in them beyond which no further request is added.
    pub(crate) bytes: usize,
}

/// The result of one request, for openraft.
pub(crate) type ReplicationResult = Result<AppendResult<Types>, RPCError<Types>>;

/// Sends the requests of `input`, and yields their results. `send` also gets the bytes of earlier requests that are under way.
pub(crate) struct Pipeline<S, F, B = fn() -> bool> {
    /// `None` once it has ended.
    input: Option<S>,
    send: F,
    /// Whether the link is slower than the groups that share it.
    is_backlogged: B,
    window: Window,
    /// There are few, and all are polled each time: that costs less than to find out which one was woken.
    under_way: VecDeque<MaybeDone<BoxFuture<'static, FollowerAnswer>>>,
    bytes: usize,
    /// The last entry sent here that openraft knows to be acknowledged.
    acknowledged: Option<LogId>,
    /// No request has succeeded yet.
    is_first: bool,
    has_ended: bool,
}

struct FollowerAnswer {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    answer: Result<AppendResponse, RPCError<Types>>,
}

impl<S, F, B, Sending> Pipeline<S, F, B>
where
    B: Fn() -> bool + Unpin,
    S: Stream<Item = AppendRequest> + Unpin,
    F: FnMut(AppendRequest, usize) -> Sending + Unpin,
    Sending: Future<Output = Result<AppendResponse, RPCError<Types>>> + Send + 'static,
{
    pub(crate) fn new(input: S, window: Window, send: F, is_backlogged: B) -> Self {
        Self {
            input: Some(input),
            send,
            is_backlogged,
            window,
            under_way: VecDeque::new(),
            bytes: 0,
            acknowledged: None,
            is_first: true,
            has_ended: false,
        }
    }

    fn has_room(&self) -> bool {
        let Window { requests, bytes } = self.window;
        self.under_way.is_empty()
            || (self.under_way.len() < requests
                && self.bytes < bytes
                && (self.bytes < SMALL_BYTES || !(self.is_backlogged)()))
    }

    /// Sends requests while the window has room. The next one may have to wait for new entries.
    fn fill(&mut self, cx: &mut Context<'_>) {
        while self.has_room() {
            let Some(input) = &mut self.input else { return };
            match input.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) => {
                    let prev = request.prev_log_id;
                    let last = request.entries.last().map(|entry| entry.log_id).or(prev);
                    let bytes = request.entries.iter().map(size).sum();
                    let sending = (self.send)(request, self.bytes);
                    self.bytes += bytes;
                    self.under_way.push_back(maybe_done(Box::pin(async move {
                        let answer = sending.await;
                        FollowerAnswer {
                            prev,
                            last,
                            bytes,
                            answer,
                        }
                    })));
                }
                Poll::Ready(None) => self.input = None,
                Poll::Pending => return,
            }
        }
    }

    /// The answer to the first request under way, if it is there. Polls the others, too.
    fn first_answer(&mut self, cx: &mut Context<'_>) -> Option<FollowerAnswer> {
        for sending in &mut self.under_way {
            let _done_or_not = sending.poll_unpin(cx);
        }
        let answer = Pin::new(self.under_way.front_mut()?).take_output()?;
        self.under_way.pop_front();
        Some(answer)
    }

    /// Processes an answer. `None`: it is skipped, because an earlier one has said the same.
    fn answered(&mut self, answer: FollowerAnswer) -> Option<ReplicationResult> {
        self.bytes -= answer.bytes;
        let is_complete = match &answer.answer {
            Ok(AppendResponse::Success) => true,
            Ok(AppendResponse::PartialSuccess(upto)) => *upto == answer.last,
            _ => false,
        };
        let has_entries = answer.prev != answer.last;
        if is_complete && !has_entries && self.acknowledged.is_some() && self.acknowledged == answer.last {
            return None;
        }
        if is_complete && has_entries {
            self.acknowledged = answer.last;
        }
        Some(self.pass_on(answer))
    }

    fn pass_on(&mut self, answer: FollowerAnswer) -> ReplicationResult {
        let is_first = std::mem::take(&mut self.is_first);
        let appended = answer.answer.inspect_err(|_| self.has_ended = true)?;
        match &appended {
            AppendResponse::Success => {}
            AppendResponse::PartialSuccess(upto) => self.has_ended |= *upto != answer.last,
            // The entry before this request was just acknowledged. So the follower processed the request out of order, because an earlier
            // one was lost. For openraft, a conflict would mean that the log shrank.
            AppendResponse::Conflict if !is_first => {
                self.has_ended = true;
                let why = std::io::Error::other("the follower processed AppendEntries out of order");
                return Err(RPCError::Network(NetworkError::new(&why)));
            }
            AppendResponse::Conflict | AppendResponse::HigherVote(_) => self.has_ended = true,
        }
        appended.into_result(answer.prev, answer.last)
    }
}

impl<S, F, B, Sending> Stream for Pipeline<S, F, B>
where
    B: Fn() -> bool + Unpin,
    S: Stream<Item = AppendRequest> + Unpin,
    F: FnMut(AppendRequest, usize) -> Sending + Unpin,
    Sending: Future<Output = Result<AppendResponse, RPCError<Types>>> + Send + 'static,
{
    type Item = ReplicationResult;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ReplicationResult>> {
        let this = &mut *self;
        if this.has_ended {
            return Poll::Ready(None);
        }
        loop {
            this.fill(cx);
            match this.first_answer(cx) {
                Some(answer) => {
                    if let Some(result) = this.answered(answer) {
                        return Poll::Ready(Some(result));
                    }
                }
                None if this.input.is_none() && this.under_way.is_empty() => return Poll::Ready(None),
                None => return Poll::Pending,
            }
        }
    }
}

/// About the length of an encoded entry.
fn size(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Normal(envelope) => envelope.meta.len() + envelope.body.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::{Arc, Mutex};

    use futures_util::FutureExt;
    use futures_util::stream;
    use node_model::ids::MemberId;
    use openraft::entry::RaftEntry;
    use openraft::raft::AppendError;
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::replication::adapter::types::{Envelope, Vote, log_id};

    const WINDOW: Window = Window {
        requests: 3,
        bytes: 100,
    };

    /// The entry `at`, of `bytes` bytes.
    fn request(at: u64, bytes: usize) -> AppendRequest {
        let envelope = Envelope {
            meta: Vec::new().into(),
            body: vec![0; bytes].into(),
        };
        AppendRequest {
            vote: Vote::new_committed(1, MemberId(1)),
            prev_log_id: Some(log_id(1, at - 1)),
            entries: vec![Entry::new(log_id(1, at), Payload::Normal(envelope))],
            leader_commit: None,
        }
    }

    /// A request without entries: the log is committed up to the entry `at`.
    fn committed(at: u64) -> AppendRequest {
        AppendRequest {
            prev_log_id: Some(log_id(1, at)),
            entries: Vec::new(),
            leader_commit: Some(log_id(1, at)),
            ..request(at, 0)
        }
    }

    /// Added to the number of a request without entries, so that the follower tells it from the one before.
    const COMMITTED: u64 = 100;

    type Follower = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Result<AppendResponse, RPCError<Types>>>>>>;
    type Asking = BoxFuture<'static, Result<AppendResponse, RPCError<Types>>>;

    /// A follower that answers on command, and a pipeline to it.
    fn pipeline<S: Stream<Item = AppendRequest> + Unpin>(
        input: S,
    ) -> (
        Follower,
        Pipeline<S, impl FnMut(AppendRequest, usize) -> Asking + Unpin>,
    ) {
        let follower = Follower::default();
        let requests = follower.clone();
        let send = move |request: AppendRequest, _| {
            let (sender, answer) = oneshot::channel();
            let without = || COMMITTED + request.prev_log_id.expect("there is one").index;
            let at = request.entries.first().map_or_else(without, |entry| entry.log_id.index);
            requests.lock().unwrap().insert(at, sender);
            async move { answer.await.unwrap() }.boxed()
        };
        (follower, Pipeline::new(input, WINDOW, send, || false))
    }

    fn answer(follower: &Follower, at: u64, answer: Result<AppendResponse, RPCError<Types>>) {
        let sender = follower.lock().unwrap().remove(&at).expect("it was sent");
        sender.send(answer).unwrap();
    }

    fn sent(follower: &Follower) -> Vec<u64> {
        follower.lock().unwrap().keys().copied().collect()
    }

    fn lost() -> RPCError<Types> {
        RPCError::Network(NetworkError::new(&std::io::Error::other("lost")))
    }

    #[test]
    fn requests_beyond_the_window_wait() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=5).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        assert_eq!(sent(&follower), [1, 2, 3]);
        answer(&follower, 1, Ok(AppendResponse::Success));
        assert_eq!(
            pipeline.next().now_or_never().unwrap().unwrap().unwrap(),
            Ok(Some(log_id(1, 1)))
        );
        assert!(pipeline.next().now_or_never().is_none());
        assert_eq!(sent(&follower), [2, 3, 4]);
    }

    #[test]
    fn the_window_is_bounded_by_bytes() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=5).map(|at| request(at, 70))));
        assert!(pipeline.next().now_or_never().is_none());
        assert_eq!(sent(&follower), [1, 2]);
    }

    #[test]
    fn only_one_large_request_is_in_flight_on_a_backlogged_link() {
        for (bytes, is_backlogged, expected) in [(SMALL_BYTES, false, 3), (SMALL_BYTES, true, 1), (10, true, 3)] {
            let (follower, mut pipeline) = pipeline(stream::iter((1..=5).map(|at| request(at, bytes))));
            pipeline.window.bytes = usize::MAX;
            if is_backlogged {
                pipeline.is_backlogged = || true;
            }
            assert!(pipeline.next().now_or_never().is_none());
            assert_eq!(sent(&follower).len(), expected);
        }
    }

    #[test]
    fn a_request_larger_than_the_window_is_sent_alone() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=2).map(|at| request(at, 1000))));
        assert!(pipeline.next().now_or_never().is_none());
        assert_eq!(sent(&follower), [1]);
    }

    #[test]
    fn results_come_in_the_order_of_the_requests() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 3, Ok(AppendResponse::Success));
        answer(&follower, 2, Ok(AppendResponse::Success));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::Success));
        for at in 1..=3 {
            let result = pipeline.next().now_or_never().unwrap().unwrap().unwrap();
            assert_eq!(result, Ok(Some(log_id(1, at))));
        }
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn answers_without_news_are_skipped() {
        let (proposed, mut log) = mpsc::unbounded_channel();
        let (follower, mut pipeline) = pipeline(stream::poll_fn(move |cx| log.poll_recv(cx)));
        // The first answer is always passed on: openraft may not know what the follower has.
        for (news, is_passed_on) in [(committed(1), true), (request(2, 10), true), (committed(2), false)] {
            let at = news.entries.first().map_or(COMMITTED + 1, |entry| entry.log_id.index);
            let at = if is_passed_on { at } else { COMMITTED + 2 };
            proposed.send(news).unwrap();
            assert!(pipeline.next().now_or_never().is_none());
            answer(&follower, at, Ok(AppendResponse::Success));
            assert_eq!(pipeline.next().now_or_never().is_some(), is_passed_on, "{at}");
        }
        proposed.send(committed(2)).unwrap();
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, COMMITTED + 2, Err(lost()));
        assert!(pipeline.next().now_or_never().unwrap().unwrap().is_err());
    }

    #[test]
    fn answers_are_passed_on_while_the_log_has_nothing_new() {
        let (proposed, mut log) = mpsc::unbounded_channel();
        let (follower, mut pipeline) = pipeline(stream::poll_fn(move |cx| log.poll_recv(cx)));
        proposed.send(request(1, 10)).unwrap();
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::Success));
        assert!(pipeline.next().now_or_never().is_some());
        assert!(pipeline.next().now_or_never().is_none());
        proposed.send(request(2, 10)).unwrap();
        assert!(pipeline.next().now_or_never().is_none());
        assert_eq!(sent(&follower), [2]);
    }

    #[test]
    fn responses_are_awaited_after_the_requests_have_ended() {
        // Like openraft's stream, this one panics if it is polled after its end.
        let requests = [request(1, 10), committed(1)].into_iter();
        let input = stream::unfold(requests, |mut requests| async { Some((requests.next()?, requests)) });
        let (follower, mut pipeline) = pipeline(input.boxed());
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::Success));
        let result = pipeline.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(result, Ok(Some(log_id(1, 1))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, COMMITTED + 1, Ok(AppendResponse::Success));
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn a_lost_answer_ends_the_stream() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 2, Ok(AppendResponse::Success));
        answer(&follower, 1, Err(lost()));
        assert!(pipeline.next().now_or_never().unwrap().unwrap().is_err());
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn a_conflict_is_passed_on_for_the_first_request() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::Conflict));
        let result = pipeline.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(
            result,
            Err(AppendError::Conflict {
                log_id: log_id(1, 0),
                hint: None
            })
        );
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn a_request_processed_out_of_order_is_a_network_error() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::Success));
        answer(&follower, 2, Ok(AppendResponse::Conflict));
        assert!(pipeline.next().now_or_never().unwrap().unwrap().is_ok());
        assert!(matches!(
            pipeline.next().now_or_never().unwrap().unwrap(),
            Err(RPCError::Network(_))
        ));
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn a_partial_success_ends_the_stream() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::PartialSuccess(Some(log_id(1, 0)))));
        let result = pipeline.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(result, Ok(Some(log_id(1, 0))));
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }

    #[test]
    fn a_higher_vote_ends_the_stream() {
        let (follower, mut pipeline) = pipeline(stream::iter((1..=3).map(|at| request(at, 10))));
        assert!(pipeline.next().now_or_never().is_none());
        answer(&follower, 1, Ok(AppendResponse::HigherVote(Vote::new(9, MemberId(2)))));
        let result = pipeline.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(result, Err(AppendError::HigherVote(Vote::new(9, MemberId(2)))));
        assert!(pipeline.next().now_or_never().unwrap().is_none());
    }
}
