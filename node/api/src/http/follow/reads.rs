//! The reads of a follower, of which a slow or failing one must not delay the other streams.
//!
//! An event waits for its reads only up to a deadline. A read that takes longer continues in the background, and its data goes into a
//! later event. One that fails is repeated there after a pause. The position of a stream moves only when its data is in an event, so
//! neither case can skip data.

use std::collections::{BTreeMap, VecDeque};

use net::rt::{self, Instant, Quantum};
use node_dataplane::service::{
    ReadError,
    follow::{Background, Follower, Key, PlannedRead, retry_pause},
};
use node_model::stream::{IncarnationToken, Offset};
use node_policy::config::Config;

use super::item::{Data, Encoding};

/// The size of a read that starts in the background. It is small, because every stream may have one.
const BACKGROUND_BYTES: Quantum = Quantum::new(64..=16 * 1024);

/// The approximate memory of a read as a multiple of its size: the fetched bytes, and their encoding.
const MEMORY_FACTOR: usize = 3;

pub(super) struct Reads {
    encoding: Encoding,
    /// `cache.read_piece`
    piece_bytes: usize,
    delayed: BTreeMap<Key, Delayed>,
    /// The number of streams in [`State::Running`], and its limit. Only the closed streams of a prefix can be more.
    running: usize,
    running_max: usize,
    /// The streams in [`State::Queued`], in the order of their turns.
    queue: VecDeque<Key>,
}

/// A stream whose next data has missed an event.
struct Delayed {
    /// Where that data starts.
    start: (IncarnationToken, Offset),
    failures: u32,
    is_reported: bool,
    state: State,
}

enum State {
    /// It is read at its next visit.
    Due,
    /// It waits until fewer reads are running.
    Queued,
    Running {
        read: Background<Result<Data, ReadError>>,
        claimed_bytes: usize,
    },
    /// It waits to be repeated.
    Paused(Background<()>),
}

/// What an event gets of a stream. Without data, the stream is enqueued again later.
pub(super) enum Outcome {
    Data(Box<Data>),
    Pending,
    /// The stream cannot be read. Returned once until it has been read again.
    Failed(ReadError),
}

impl Reads {
    pub(super) fn new(encoding: Encoding, config: &Config) -> Self {
        Self {
            encoding,
            piece_bytes: config.cache.read_piece as usize,
            delayed: BTreeMap::new(),
            running: 0,
            running_max: config.http.follow_streams as usize,
            queue: VecDeque::new(),
        }
    }

    /// Whether a read in the background has yet to deliver its result.
    pub(super) fn is_running(&self) -> bool {
        self.running > 0
    }

    /// The number of streams that are known to be unreadable.
    pub(super) fn failed_count(&self) -> usize {
        self.delayed.values().filter(|delayed| delayed.is_reported).count()
    }

    /// Reads about `want_bytes` of a stream, or takes the result of its read in the background. Waits at most until `deadline`.
    pub(super) async fn read(
        &mut self,
        follower: &mut Follower,
        key: Key,
        planned: PlannedRead,
        want_bytes: usize,
        deadline: Instant,
    ) -> Outcome {
        let start = planned.start();
        if self.delayed.get(&key).is_some_and(|delayed| delayed.start != start) {
            self.cancel(follower, key);
        }
        let new = Delayed {
            start,
            failures: 0,
            is_reported: false,
            state: State::Due,
        };
        let mut delayed = self.delayed.remove(&key).unwrap_or(new);
        if let State::Paused(pause) = &mut delayed.state
            && pause.take().is_some()
        {
            delayed.state = State::Due;
        }
        let result = match &mut delayed.state {
            State::Queued | State::Paused(_) => None,
            State::Running { read, claimed_bytes } => read.take().map(|result| {
                self.end_running(follower, *claimed_bytes);
                // The stream may have grown since this read was planned, so only another visit can find it up to date.
                follower.enqueue(key);
                result.map(|mut data| {
                    data.plan.at_tail = data.plan.closed;
                    data
                })
            }),
            State::Due if self.running >= self.running_max && !planned.is_cached() => {
                self.queue.push_back(key);
                delayed.state = State::Queued;
                None
            }
            State::Due => {
                let now = Instant::now();
                let (until, buffer_bytes) = match delayed.failures == 0 && now < deadline {
                    true => (deadline, self.piece_bytes),
                    false => (now, self.piece_bytes.min(BACKGROUND_BYTES.get())),
                };
                let mut read = Box::pin(
                    self.encoding
                        .encode(planned, want_bytes.min(buffer_bytes), buffer_bytes),
                );
                // This polls the read even if the time is over, so cached data is never late.
                let result = rt::timeout_at(until, &mut read).await.ok();
                if result.is_none() {
                    let claimed_bytes = MEMORY_FACTOR * buffer_bytes;
                    if follower.claim_read(claimed_bytes).await {
                        self.running += 1;
                        delayed.state = State::Running {
                            read: follower.in_background(key, read),
                            claimed_bytes,
                        };
                    } else {
                        delayed.pause(follower, key);
                    }
                }
                result
            }
        };
        let outcome = match result {
            Some(Ok(data)) => return Outcome::Data(Box::new(data)),
            Some(Err(error)) => delayed.fail(follower, key, error),
            None => Outcome::Pending,
        };
        self.delayed.insert(key, delayed);
        outcome
    }

    /// Abandons the delayed read of a stream, if it has one.
    pub(super) fn cancel(&mut self, follower: &mut Follower, key: Key) {
        match self.delayed.remove(&key).map(|delayed| delayed.state) {
            Some(State::Running { claimed_bytes, .. }) => self.end_running(follower, claimed_bytes),
            Some(State::Queued) => self.queue.retain(|queued| *queued != key),
            Some(State::Due | State::Paused(_)) | None => {}
        }
    }

    /// Enqueues as many queued streams as may start a read.
    pub(super) fn admit_queued(&mut self, follower: &Follower) {
        let count = self.running_max.saturating_sub(self.running).min(self.queue.len());
        for key in self.queue.drain(..count) {
            if let Some(delayed) = self.delayed.get_mut(&key) {
                debug_assert!(matches!(delayed.state, State::Queued), "a stream has two reads");
                delayed.state = State::Due;
                follower.enqueue(key);
            }
        }
    }

    fn end_running(&mut self, follower: &mut Follower, claimed_bytes: usize) {
        self.running -= 1;
        follower.end_read(claimed_bytes);
    }
}

impl Delayed {
    fn pause(&mut self, follower: &Follower, key: Key) {
        self.state = State::Paused(follower.in_background(key, rt::sleep(retry_pause(self.failures))));
        self.failures += 1;
    }

    fn fail(&mut self, follower: &Follower, key: Key, error: ReadError) -> Outcome {
        // A deletion or a trim that overtakes a read is no outage. It enqueues the stream, whose next update reports it.
        let is_race = self.failures == 0 && error.may_be_outdated();
        self.pause(follower, key);
        if is_race || std::mem::replace(&mut self.is_reported, true) {
            return Outcome::Pending;
        }
        Outcome::Failed(error)
    }
}
