//! Followers: one reader of a list of streams, or of all streams with a prefix.
//!
//! | file | contents |
//! |---|---|
//! | `query` | the streams and starts that a client asks for |
//! | `start`, `resolve` | resolves start offsets, a checkpoint or positions; the same for one stream |
//! | `barriers`, `deferred` | groups without a quorum; streams whose start is not known yet |
//! | `planned`, `background` | the next read of a stream; work that must not delay other streams |
//! | `prefix`, `discovery` | finds the streams of a prefix, within its limits; the state of that |
//! | `checkpoint` | the positions in all streams, as an event id |
//! | `claims` | reader slots and memory |
//! | `ready` | the queue of streams that have changed |
//!
//! An idle stream costs a [`Watch`], its row and a position. A change enqueues its stream, and only queued streams are looked up. No data is
//! buffered: a slow follower falls behind in its streams. As for any live read, only the start needs a majority,
//! and the response ends when a group that it has reached goes out of reach.

mod background;
mod barriers;
mod checkpoint;
mod claims;
mod deferred;
mod discovery;
mod planned;
mod prefix;
mod query;
mod ready;
mod resolve;
mod start;

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use net::rt::Instant;
use node_model::ids::GroupId;
use node_model::stream::{IncarnationToken, Offset, ReadPlan, StreamName, StreamRow, group_of};
use node_policy::budget::Claim;

pub use background::{Background, retry_pause};
pub use checkpoint::{Checkpoint, Progress};
pub use discovery::{POSITIONS_BYTES_MAX, position_bytes};
pub use planned::PlannedRead;
pub use query::{FollowQuery, Positions, Start, StartOffset, Tracked};
pub use ready::Key;

use super::{
    error::ReadError,
    mirror::{Known, Mirrors, Watch},
    reader::Reader,
    renewals::KeepAlive,
};
use discovery::Discovery;
use ready::ReadyQueue;

/// How long a step of the start waits for a group or a stream without which the others can be served.
const START_WAIT: Duration = Duration::from_secs(1);

/// Which streams are followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// At least one stream, each once. They need not exist.
    Streams(Arc<[StreamName]>),
    /// The streams of a bucket whose names start with a prefix.
    Prefix { bucket: String, prefix: String },
}

/// Why a follower cannot start or continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    #[error("the prefix matches more streams than http.follow_streams")]
    TooManyStreams,
    #[error("the positions in the streams of the prefix do not fit into a request")]
    TooManyPositions,
    #[error("too many waiting readers")]
    TooManyWaiters,
    #[error("http.max_read_memory is exhausted")]
    NoMemory,
    /// The start of one stream cannot be resolved.
    #[error("{0}: {1}")]
    Stream(StreamName, ReadError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The claims of a follower, which grow and shrink with it.
pub struct Claims {
    /// On `http.max_waiters`.
    pub slots: Claim,
    /// On `http.max_read_memory`.
    pub memory: Claim,
    /// A turn to list more streams than `http.follow_streams`, which lasts until the next event.
    pub turn: Claim,
}

/// Data that a follower skips.
#[derive(Clone, Copy)]
pub struct Gap {
    pub token: IncarnationToken,
    pub from: Offset,
    pub to: Offset,
    /// The offset of the newest snapshot.
    pub snapshot: Option<Offset>,
}

/// The next thing to report about a stream.
pub enum Update {
    /// The incarnation was deleted or has expired.
    Deleted(IncarnationToken),
    /// This data was trimmed.
    Trimmed(Gap),
    /// The client loads the snapshot instead of this data.
    Snapshot(Gap),
    /// The next data, possibly none. The position moves only with [`Follower::advance`].
    Data(PlannedRead),
    /// The start is not known yet, nor whether the stream exists.
    Unavailable(ReadError),
    /// The client must repeat its request to learn the state of the stream.
    Reconnect,
}

/// A reader of many streams.
pub struct Follower {
    reader: Arc<Reader>,
    mirrors: Arc<Mirrors>,
    selection: Selection,
    local: bool,
    from_snapshot: bool,
    /// The groups in which the follower has resumed without a barrier, with that barrier once it is needed.
    unconfirmed: BTreeMap<GroupId, Option<Background<()>>>,
    deferred: BTreeMap<Key, Deferred>,
    /// The memory of the reads in the background.
    read_bytes: usize,
    streams: BTreeMap<Key, Followed>,
    next_key: Key,
    ready: Arc<ReadyQueue>,
    discovery: Option<Discovery>,
    /// Incarnations that the client knows, that are not followed, and that are gone.
    deleted: Vec<Deleted>,
    /// Last, so that the waiters are dropped before their slots are free.
    claims: Claims,
}

/// An incarnation that is gone, with its stream unless the client has only sent a checkpoint.
pub type Deleted = (IncarnationToken, Option<StreamName>);

struct Followed {
    waiter: Watch,
    /// Enqueues the stream.
    waker: Waker,
    /// The newest row that was seen, unless the stream was absent.
    row: Option<Arc<StreamRow>>,
    /// Whether `row` precedes the barrier of its group.
    is_outdated: bool,
    known: Known,
    /// The read floor when the name was last reported or listed. An absence in an older mirror may precede that creation.
    discovered_at: u64,
    /// `None` until an incarnation is found, which is then read from its beginning.
    position: Option<Position>,
}

/// The position in one incarnation.
struct Position {
    incarnation: u64,
    token: IncarnationToken,
    next: Offset,
    /// What the last item reported. `None` before the first: the incarnation is not in the checkpoint yet.
    reported: Option<Progress>,
    /// Whether the client has the token, and must learn of a deletion.
    is_known: bool,
    /// Whether the client asked for the beginning, and has no item yet.
    is_at_beginning: bool,
    _keep_alive: Option<Arc<KeepAlive>>,
}

/// Where a follower starts in a stream.
#[derive(Default)]
struct Resolved {
    /// A row that reaches the position. `None`: the stream is looked up again.
    row: Option<Arc<StreamRow>>,
    /// `None`: the stream is read from its beginning.
    position: Option<Position>,
}

/// A stream whose start is being resolved in the background.
struct Deferred {
    stream: StreamName,
    /// The incarnation that the client has.
    expected: Option<IncarnationToken>,
    /// Why it is deferred, until that is reported.
    cause: Option<ReadError>,
    /// Yields the current incarnation and the start in it, or why the client's position is invalid.
    resolving: Background<Result<(Option<IncarnationToken>, Resolved), ReadError>>,
}

/// The result of a lookup.
enum Presence {
    Present(Arc<StreamRow>),
    Absent,
    /// No row is known, but the mirror is too old to show an absence. The stream is enqueued when that changes.
    Unknown,
}

impl Follower {
    /// The number of streams that count towards the limits.
    pub fn stream_count(&self) -> usize {
        if !self.discovery.as_ref().is_some_and(Discovery::exempts_closed) {
            return self.streams.len() + self.deferred.len();
        }
        let is_closed = |stream: &&Followed| stream.row.as_ref().is_some_and(|row| row.closed.is_some());
        self.streams.len() - self.streams.values().filter(is_closed).count()
    }

    /// The name of a stream, unless it was removed.
    pub fn name(&self, key: Key) -> Option<&StreamName> {
        let followed = self.streams.get(&key).map(|stream| stream.waiter.stream());
        followed.or_else(|| self.deferred.get(&key).map(|deferred| &deferred.stream))
    }

    /// Whether the client has a position in the current incarnation of a stream.
    pub fn is_known(&self, key: Key) -> bool {
        let position = self.streams.get(&key).and_then(|stream| stream.position.as_ref());
        position.is_some_and(|position| position.is_known)
    }

    /// Whether the node is shutting down. [`Follower::poll_ready`] wakes its task then.
    pub fn is_shutting_down(&self) -> bool {
        self.mirrors.waiters.is_over()
    }

    /// Ready if a stream may have changed or been created.
    pub fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.discovery.as_ref().is_some_and(|found| found.has_new(cx.waker())) {
            return Poll::Ready(());
        }
        self.ready.poll(cx.waker())
    }

    /// The number of queued streams. That many calls of [`Follower::pop_ready`] return distinct streams.
    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// The next queued stream, which the caller must pass to [`Follower::update`].
    pub fn pop_ready(&self) -> Option<Key> {
        self.ready.pop()
    }

    /// Enqueues a stream.
    pub fn enqueue(&self, key: Key) {
        self.ready.push(key);
    }

    /// Runs `work` in the background, and enqueues a stream when it is done.
    pub fn in_background<T: Send + 'static>(
        &self,
        key: Key,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Background<T> {
        Background::spawn(self.ready.waker(key), work)
    }

    /// Enqueues the streams that were not reported up to date because the replica was stale.
    pub fn recheck_stale(&self) {
        for (key, stream) in &self.streams {
            let reported = stream.position.as_ref().and_then(|position| position.reported);
            if self.local && reported == Some(Progress::Behind) {
                self.ready.push(*key);
            }
        }
    }

    /// The incarnations that were found deleted while they were not followed. They are not in the checkpoint.
    pub fn take_deleted(&mut self) -> Vec<Deleted> {
        std::mem::take(&mut self.deleted)
    }

    /// The text of the [`Checkpoint`] after everything that was reported.
    pub fn checkpoint(&self) -> String {
        let positions = self.streams.values().filter_map(|stream| {
            let position = stream.position.as_ref()?;
            Some((position.token, position.next, position.reported?))
        });
        checkpoint::encode(positions)
    }

    /// Looks up a stream, without waiting. `None` if there is nothing to report.
    ///
    /// # Errors
    /// If the index of this node fails.
    pub fn update(&mut self, key: Key) -> Result<Option<Update>, ReadError> {
        self.confirm_groups();
        if self.deferred.contains_key(&key) {
            return Ok(self.update_deferred(key));
        }
        let presence = self.watch_and_look_up(key)?;
        if self.awaits_barrier(key) {
            return Ok(None);
        }
        let Some(stream) = self.streams.get_mut(&key) else {
            return Ok(None);
        };
        let current = stream.row.as_ref().map(|row| row.incarnation);
        let gone = stream.position.take_if(|old| Some(old.incarnation) != current);
        if let Some(gone) = gone.filter(|gone| gone.is_known) {
            // The successor, if any, is reported in a later round.
            self.ready.push(key);
            return Ok(Some(Update::Deleted(gone.token)));
        }
        let Presence::Present(row) = presence else {
            if let (Presence::Absent, Some(discovery)) = (presence, &mut self.discovery) {
                discovery.remove(stream.waiter.stream().name());
                self.streams.remove(&key);
            }
            return Ok(None);
        };
        let (name, renews) = (stream.waiter.stream(), self.discovery.is_none());
        let view = self.reader.views.of(stream.waiter.group());
        let position = stream.position.get_or_insert_with(|| {
            if renews && row.lifetime.ttl_ms().is_some() {
                self.reader.renew_later(name);
            }
            let keep_alive = renews.then(|| self.reader.keep_alive(name, row.lifetime)).flatten();
            // Only what retention has deleted is skipped without an item. The source of a fork may have a snapshot.
            let needs_beginning = self.from_snapshot || row.uses_snapshots() || row.base.is_some();
            let start = if needs_beginning { Offset(0) } else { row.earliest };
            Position {
                is_at_beginning: true,
                ..Position::new(&row, view.token(name, &row), start, keep_alive)
            }
        });
        let (token, from) = (position.token, position.next);
        debug_assert!(from <= row.tail, "a follower stands at {from:?}, beyond the tail");
        let snapshot = row.snapshot.as_ref().map(|snapshot| snapshot.offset);
        let start = snapshot.filter(|_| self.from_snapshot);
        if from < row.earliest || position.is_at_beginning && start.is_some() {
            let to = start.unwrap_or(row.earliest);
            position.report(to, Progress::Behind);
            self.ready.push(key);
            let gap = Gap {
                token,
                from,
                to,
                snapshot,
            };
            return Ok(Some(start.map_or(Update::Trimmed(gap), |_| Update::Snapshot(gap))));
        }
        Ok(Some(Update::Data(PlannedRead {
            reader: self.reader.clone(),
            view,
            fork: row.base.is_some().then(|| name.clone()),
            row,
            token,
            from,
        })))
    }

    /// Moves a stream to `next`, after the data of `plan` up to there was encoded. Returns what its item reports; `None` if the item
    /// would have no news.
    pub fn advance(&mut self, key: Key, plan: &ReadPlan, next: Offset) -> Option<Progress> {
        let stream = self.streams.get_mut(&key)?;
        let position = stream.position.as_mut()?;
        let is_stale = || match self.local {
            true => self.reader.leaders.is_stale(stream.waiter.stream()),
            false => stream.is_outdated || self.unconfirmed.contains_key(&stream.waiter.group()),
        };
        let progress = if plan.closed {
            Progress::Closed
        } else if !plan.at_tail {
            self.ready.push(key);
            Progress::Behind
        } else if is_stale() {
            Progress::Behind
        } else {
            Progress::UpToDate
        };
        if let (Progress::Closed, Some(discovery)) = (progress, &mut self.discovery) {
            discovery.finish(key);
        }
        let has_news = next > position.next || Some(progress) > position.reported;
        has_news.then(|| {
            position.report(next, progress);
            progress
        })
    }

    /// Updates the row of a stream. Any later change enqueues the stream again.
    fn watch_and_look_up(&mut self, key: Key) -> Result<Presence, ReadError> {
        let Some(stream) = self.streams.get_mut(&key) else {
            return Ok(Presence::Absent);
        };
        stream.waiter.last_change();
        let changed = stream.waiter.poll_change(&mut Context::from_waker(&stream.waker));
        if changed.is_ready() {
            self.ready.push(key);
        }
        let Some(observed_row) = stream.waiter.look(stream.known)? else {
            // The first event needs an item for every stream that has a position.
            let is_usable = !stream.is_outdated
                || stream
                    .position
                    .as_ref()
                    .is_some_and(|position| position.reported.is_none());
            let row = stream.row.clone().filter(|_| is_usable);
            return Ok(row.map_or(Presence::Unknown, Presence::Present));
        };
        stream.is_outdated = false;
        stream.row = observed_row.live_row().cloned();
        if let Some(row) = &stream.row {
            stream.known = Known::row(row);
            return Ok(Presence::Present(row.clone()));
        }
        stream.known = Known::as_of(observed_row.applied_next.max(stream.discovered_at));
        if observed_row.applied_next < stream.discovered_at {
            // The next lookup asks for a newer mirror.
            self.ready.push(key);
            return Ok(Presence::Unknown);
        }
        Ok(Presence::Absent)
    }

    /// Starts to follow a stream whose slot is claimed, and enqueues it.
    fn add(&mut self, stream: &StreamName, row: Option<Arc<StreamRow>>, position: Option<Position>) {
        let key = self.new_key();
        self.add_as(key, stream, row, position);
    }

    fn new_key(&mut self) -> Key {
        self.next_key += 1;
        self.next_key
    }

    fn add_as(&mut self, key: Key, stream: &StreamName, row: Option<Arc<StreamRow>>, position: Option<Position>) {
        let floor = self.mirrors.floor(self.group(stream));
        let followed = Followed {
            waiter: self.mirrors.watch(stream),
            waker: self.ready.waker(key),
            known: row.as_deref().map_or(Known::as_of(floor), Known::row),
            row,
            is_outdated: false,
            discovered_at: floor,
            position,
        };
        if let Some(discovery) = &mut self.discovery {
            discovery.insert(stream.name(), key);
        }
        self.streams.insert(key, followed);
        self.ready.push(key);
    }

    fn group(&self, stream: &StreamName) -> GroupId {
        group_of(stream, self.reader.leaders.groups.count())
    }

    fn limit(&self) -> usize {
        self.reader.leaders.config.http.follow_streams as usize
    }

    /// The deadline of work that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.reader.leaders.config.http.request_deadline
    }
}

impl Position {
    fn new(row: &StreamRow, token: IncarnationToken, next: Offset, keep_alive: Option<Arc<KeepAlive>>) -> Self {
        Self {
            incarnation: row.incarnation,
            token,
            next,
            reported: None,
            is_known: false,
            is_at_beginning: false,
            _keep_alive: keep_alive,
        }
    }

    fn is_at_end(&self) -> bool {
        self.reported == Some(Progress::Closed)
    }

    fn report(&mut self, next: Offset, progress: Progress) {
        (self.next, self.reported, self.is_known) = (next, Some(progress), true);
        self.is_at_beginning = false;
    }
}
