//! An idempotent producer that pipelines appends, and adapts their size to the server's limits.
//!
//! Only first attempts run concurrently. A failed append is retried once all before it are stored, so retries do not compete for a
//! rate limit. An append that is larger than any accepted so far has no successors in flight: if it is rejected as too large, it
//! can be split, and its parts take the next sequence numbers.

use std::{cell::Cell, collections::VecDeque};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream::FuturesOrdered};
use http::{Request, Response, StatusCode, Uri};
use net::rt::{self, Either};

use super::{
    IoStreams,
    client::{Server, header},
    failure::Failure,
    input::{Chunk, Size, Split},
    progress::Progress,
    retry::Retry,
};

/// Below this size, an append that is rejected without a stated limit is not halved again.
const HALVED_BYTES_MIN: usize = 1 << 10;

pub(super) struct Producer<'a> {
    pub(super) server: &'a Server,
    pub(super) target: &'a Uri,
    pub(super) id: String,
    /// Whether an earlier run may have used this id and epoch.
    pub(super) resumes: bool,
    pub(super) epoch: Cell<u64>,
    pub(super) content_type: &'a str,
    pub(super) split: Split,
    pub(super) in_flight_max: usize,
}

struct Append {
    seq: u64,
    chunk: Chunk,
    size: Size,
}

type Attempt = Result<Response<Bytes>, Failure>;

impl Producer<'_> {
    /// Stores the input, in order and exactly once.
    pub(super) async fn append_all(
        &self,
        mut input: impl Stream<Item = Result<Chunk, Failure>> + Unpin,
        progress: &mut Progress,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let mut queued = VecDeque::<Chunk>::new();
        let mut in_flight = FuturesOrdered::new();
        let mut window = self.in_flight_max;
        // A rate limit lowers it for good: the successors of a rejected append use up the limit in vain.
        let mut window_max = self.in_flight_max;
        // While set, nothing new is sent until `in_flight` is empty.
        let mut is_draining = false;
        let mut next_seq = 0;
        let mut limit = Size::UNLIMITED;
        // Zero at first, so the first append travels alone, as the start of an epoch must.
        let mut accepted = Size::default();
        // A sequence number under which an append may have been stored before it was split.
        let mut doubtful_seq = None;
        let mut input_end = None;
        loop {
            is_draining &= !in_flight.is_empty();
            let has_room = !is_draining && in_flight.len() < window;
            if has_room && let Some(chunk) = queued.pop_front() {
                let size = self.split.size(&chunk.body);
                is_draining = !size.fits(accepted);
                let append = Append {
                    seq: next_seq,
                    chunk,
                    size,
                };
                next_seq += 1;
                in_flight.push_back(async move {
                    let attempt = self.send(&append).await;
                    (append, attempt)
                });
                continue;
            }
            let wants_input = has_room && input_end.is_none();
            let event = match (wants_input, in_flight.is_empty()) {
                (true, true) => Either::Right(input.next().await),
                (true, false) => rt::race(in_flight.next(), input.next()).await,
                (false, _) => Either::Left(in_flight.next().await),
            };
            match event {
                Either::Right(Some(Ok(chunk))) => {
                    // What cannot be split is sent whole, for the server's error.
                    queued.extend(chunk.cut(self.split, limit).unwrap_or_else(|| vec![chunk]));
                }
                Either::Right(Some(Err(failure))) => input_end = Some(Err(failure)),
                Either::Right(None) => input_end = Some(Ok(())),
                Either::Left(None) => return input_end.unwrap_or(Ok(())),
                Either::Left(Some((append, attempt))) => {
                    if !is_draining && attempt.as_ref().is_err_and(Failure::is_rate_limited) {
                        window_max = (window_max / 4).max(1);
                    }
                    is_draining |= attempt.is_err();
                    window = if attempt.is_ok() { window + 1 } else { window / 2 }.clamp(1, window_max);
                    let (attempt, may_be_stored) = self.complete(&append, attempt, io).await;
                    match attempt {
                        Ok(response)
                            if doubtful_seq == Some(append.seq) && response.status() == StatusCode::NO_CONTENT =>
                        {
                            progress.failed = Some(append.chunk);
                            return Err(Failure::unknown("an append may have been stored before it was split"));
                        }
                        Ok(response) => {
                            accepted = accepted.max(append.size);
                            // A retry also finds a duplicate if this run's own attempt was stored.
                            let is_skipped = self.resumes
                                && duplicate_up_to(&response)
                                    .is_some_and(|highest| !may_be_stored || highest >= next_seq);
                            progress.add(&append.chunk, append.size.messages, is_skipped, io);
                            progress.last = response.into_parts().0.headers;
                        }
                        Err(failure) => {
                            let lowered = lowered_limit(limit, append.size, &failure).filter(|_| in_flight.is_empty());
                            let parts = lowered.and_then(|lowered| append.chunk.cut(self.split, lowered));
                            let (Some(lowered), Some(parts)) = (lowered, parts) else {
                                progress.failed = Some(append.chunk);
                                return Err(failure);
                            };
                            let rest = queued.iter().flat_map(|chunk| {
                                chunk.cut(self.split, lowered).unwrap_or_else(|| vec![chunk.clone()])
                            });
                            queued = parts.into_iter().chain(rest).collect();
                            limit = lowered;
                            next_seq = append.seq;
                            doubtful_seq = failure.is_unknown().then_some(append.seq).or(doubtful_seq);
                        }
                    }
                }
            }
        }
    }

    async fn send(&self, append: &Append) -> Attempt {
        let request = Request::post(self.target)
            .header("content-type", self.content_type)
            // An id may be any UTF-8, which `http` accepts only as bytes.
            .header("producer-id", self.id.as_bytes())
            .header("producer-epoch", self.epoch.get())
            .header("producer-seq", append.seq);
        self.server.call(request, append.chunk.body.clone()).await
    }

    /// Retries the oldest unacknowledged append until it is stored or has failed for good. Also returns whether an attempt had an
    /// unknown outcome.
    async fn complete(&self, append: &Append, first: Attempt, io: &mut IoStreams) -> (Attempt, bool) {
        let mut attempt = match first {
            // It overtook its predecessor, which is stored by now.
            Err(failure) if failure.is_gap() => self.send(append).await,
            first => first,
        };
        let mut retry = Retry::new(self.server);
        let mut may_be_stored = false;
        loop {
            let Err(failure) = attempt else {
                return (attempt, may_be_stored);
            };
            may_be_stored |= failure.is_unknown();
            // An earlier run had a later clock, or chose its epoch. Nothing of this run is stored yet.
            if let Some(current) = fencing_epoch(&failure).filter(|current| *current > self.epoch.get())
                && append.seq == 0
                && !self.resumes
                && !may_be_stored
            {
                self.epoch.set(current.saturating_add(1));
                attempt = self.send(append).await;
                continue;
            }
            match retry.after(failure, io).await {
                Ok(()) => attempt = self.send(append).await,
                Err(failure) if may_be_stored => return (Err(failure.after_unknown_attempt()), true),
                Err(failure) => return (Err(failure), false),
            }
        }
    }
}

fn fencing_epoch(failure: &Failure) -> Option<u64> {
    let epoch = failure.field("epoch").as_u64();
    epoch.filter(|_| failure.code() == "producer_fenced")
}

/// If the append was a duplicate, the highest sequence number that the stream has of the producer.
fn duplicate_up_to(response: &Response<Bytes>) -> Option<u64> {
    let highest = header(response.headers(), "producer-seq")?.parse().ok();
    highest.filter(|_| response.status() == StatusCode::NO_CONTENT)
}

/// The size limit that follows from the rejection of an append, if smaller appends may succeed.
fn lowered_limit(limit: Size, rejected: Size, failure: &Failure) -> Option<Size> {
    let stated = |name| {
        usize::try_from(failure.field(name).as_u64()?)
            .ok()
            .filter(|max| *max > 0)
    };
    let lowered = match failure.code() {
        _ if failure.status() != Some(413) => return None,
        "body_too_large" => Size {
            bytes: stated("max_bytes")?,
            ..limit
        },
        "json_too_many_messages" => Size {
            messages: stated("max_messages")?,
            ..limit
        },
        // A proxy, or another server, does not state its limit.
        _ if !failure.has_code() && rejected.bytes > HALVED_BYTES_MIN => Size {
            bytes: rejected.bytes / 2,
            ..limit
        },
        _ => return None,
    };
    (!rejected.fits(lowered)).then_some(lowered)
}
