//! Followers: one reader of a list of streams, or of all streams with a prefix.
//!
//! | file | contents |
//! |---|---|
//! | `start` | resolves start offsets or a checkpoint |
//! | `checkpoint` | the positions in all streams, as an event id |
//! | `ready` | the queue of streams that have changed |
//!
//! An idle stream costs a [`Waiter`] and a position. A change enqueues its stream, and only queued streams are looked up. No data is
//! buffered: a slow follower falls behind in its streams. As for any live read, only the start needs a majority.

mod checkpoint;
mod ready;
mod start;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures_util::future::join_all;
use net::rt::{self, Instant};

pub(crate) use checkpoint::{Checkpoint, Progress};
pub(crate) use ready::Key;
pub(crate) use start::{FollowQuery, Start, StartOffset};

use super::{
    error::{Broken, ReadError},
    fork_chain::ForkChain,
    keep_alive::KeepAlive,
    listing::{self, Listing},
    read::{Identity, Reading},
    reader::Reader,
    waiters::{Created, PrefixWaiter, TooMany, Waiter, Waiters},
};
use crate::{
    ids::GroupId,
    replication::GroupView,
    stream::{IncarnationToken, Offset, ReadPlan, StreamName, StreamRow, group_of},
};
use ready::ReadyQueue;

/// Which streams are followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selection {
    /// At least one stream, each once. They need not exist.
    Streams(Arc<[StreamName]>),
    /// The streams of a bucket whose names start with a prefix.
    Prefix { bucket: String, prefix: String },
}

/// Why a follower cannot start or continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FollowError {
    #[error("the prefix matches more streams than http.follow_streams")]
    TooManyStreams,
    #[error("too many waiting readers")]
    TooManyWaiters,
    /// The start of one stream cannot be resolved.
    #[error("{0}: {1}")]
    Stream(StreamName, ReadError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<TooMany> for FollowError {
    fn from(_: TooMany) -> Self {
        Self::TooManyWaiters
    }
}

/// The next thing to report about a stream.
pub(crate) enum Update {
    /// The incarnation was deleted or has expired.
    Deleted(IncarnationToken),
    /// The data from `from` to `earliest` was trimmed, and is skipped.
    Trimmed {
        token: IncarnationToken,
        from: Offset,
        earliest: Offset,
    },
    /// The next data, possibly none. The position moves only with [`Follower::advance`].
    Data(Box<Reading>),
}

/// A reader of many streams.
pub(crate) struct Follower {
    reader: Arc<Reader>,
    tails: Arc<Waiters>,
    selection: Selection,
    local: bool,
    /// The follower resumed without a barrier, so this node may still apply the creation of a stream whose deletion the client has seen.
    needs_barrier: bool,
    streams: BTreeMap<Key, Followed>,
    next_key: Key,
    ready: Arc<ReadyQueue>,
    discovery: Option<Discovery>,
    /// Incarnations that the client knows, and that were gone at the start.
    deleted: Vec<IncarnationToken>,
}

/// The state of following a prefix.
struct Discovery {
    waiter: PrefixWaiter,
    /// The names in [`Follower::streams`].
    names: BTreeSet<String>,
    /// Some new streams had to wait until deleted ones are removed.
    is_incomplete: bool,
}

struct Followed {
    waiter: Waiter,
    /// Enqueues the stream.
    waker: Waker,
    view: GroupView,
    /// `None` until an incarnation is found, which is then read from its beginning.
    position: Option<Position>,
}

/// The position in one incarnation.
struct Position {
    incarnation: u64,
    identity: Identity,
    next: Offset,
    /// What the last item reported. `None` before the first: the incarnation is not in the checkpoint yet.
    reported: Option<Progress>,
    /// Whether the client has the token, and must learn of a deletion.
    is_known: bool,
    _keep_alive: Option<Arc<KeepAlive>>,
}

/// The row of a stream that exists as of this node's state.
fn live_row(view: &GroupView, stream: &StreamName) -> Result<Option<Arc<StreamRow>>, ReadError> {
    // The time first: a renewal in between makes the row newer, never the time.
    let now_ms = view.now_ms();
    let row = view.row(stream).map_err(Broken::of)?;
    Ok(row.filter(|row| !row.is_tombstone && !row.is_expired(now_ms)))
}

impl Follower {
    /// The number of followed streams.
    pub(crate) fn stream_count(&self) -> usize {
        self.streams.len()
    }

    /// The name of a stream, unless it was removed.
    pub(crate) fn name(&self, key: Key) -> Option<&StreamName> {
        self.streams.get(&key).map(|stream| stream.waiter.stream())
    }

    /// Whether the node is shutting down. [`Follower::poll_ready`] wakes its task then.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.tails.is_over()
    }

    /// Ready if a stream may have changed or been created.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let has_new = |found: &Discovery| found.is_incomplete || found.waiter.poll_created(cx.waker()).is_ready();
        if self.discovery.as_ref().is_some_and(has_new) {
            return Poll::Ready(());
        }
        self.ready.poll(cx.waker())
    }

    /// The number of queued streams. That many calls of [`Follower::pop_ready`] return distinct streams.
    pub(crate) fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// The next queued stream, which the caller must pass to [`Follower::update`].
    pub(crate) fn pop_ready(&self) -> Option<Key> {
        self.ready.pop()
    }

    /// Enqueues the streams that were not reported up to date because the replica was stale.
    pub(crate) fn recheck_stale(&self) {
        for (key, stream) in &self.streams {
            let reported = stream.position.as_ref().and_then(|position| position.reported);
            if self.local && reported == Some(Progress::Behind) {
                self.ready.push(*key);
            }
        }
    }

    /// The incarnations that were found deleted at the start. They are not in the checkpoint.
    pub(crate) fn take_deleted(&mut self) -> Vec<IncarnationToken> {
        std::mem::take(&mut self.deleted)
    }

    /// The text of the [`Checkpoint`] after everything that was reported.
    pub(crate) fn checkpoint(&self) -> String {
        let positions = self.streams.values().filter_map(|stream| {
            let position = stream.position.as_ref()?;
            Some((position.identity.token, position.next, position.reported?))
        });
        checkpoint::encode(positions)
    }

    /// Adds the streams that were created with the prefix.
    ///
    /// # Errors
    /// If there are too many, or the index fails.
    pub(crate) async fn discover(&mut self) -> Result<(), FollowError> {
        let (Some(discovery), Selection::Prefix { bucket, prefix }) = (&self.discovery, &self.selection) else {
            return Ok(());
        };
        let capacity = self.limit() - self.streams.len();
        let is_new = |name: &String| !discovery.names.contains(name);
        let names = match discovery.waiter.take() {
            Created::Names(names) if !discovery.is_incomplete && names.len() <= capacity => names,
            // Only a listing shows how many streams exist: some of the created and followed ones may be deleted.
            _ => self.list(bucket, prefix).await?,
        };
        let new = names.into_iter().filter(is_new);
        let new: Vec<_> = new.map(|name| StreamName::from_parts(bucket, &name)).collect();
        let is_incomplete = new.len() > capacity;
        if is_incomplete {
            for key in self.streams.keys() {
                self.ready.push(*key);
            }
        }
        if let Some(discovery) = &mut self.discovery {
            discovery.is_incomplete = is_incomplete;
        }
        for stream in new.iter().take(capacity) {
            self.add(stream, None)?;
        }
        Ok(())
    }

    /// Looks up a stream, and plans at most `want_bytes` of it. `None` if there is nothing to report.
    ///
    /// # Errors
    /// If this node cannot read the stream.
    pub(crate) async fn update(&mut self, key: Key, want_bytes: u64) -> Result<Option<Update>, ReadError> {
        let mut row = self.watch_and_look_up(key)?;
        let is_new = |stream: &Followed| stream.position.is_none();
        if self.needs_barrier && row.is_some() && self.streams.get(&key).is_some_and(is_new) {
            Box::pin(self.prepare_read(false, self.deadline())).await?;
            self.needs_barrier = false;
            row = self.watch_and_look_up(key)?;
        }
        let Some(stream) = self.streams.get_mut(&key) else {
            return Ok(None);
        };
        let current = row.as_ref().map(|row| row.incarnation);
        let gone = stream.position.take_if(|old| Some(old.incarnation) != current);
        if let Some(gone) = gone.filter(|gone| gone.is_known) {
            // The successor, if any, is reported in a later round.
            self.ready.push(key);
            return Ok(Some(Update::Deleted(gone.identity.token)));
        }
        let Some(row) = row else {
            if let Some(discovery) = &mut self.discovery {
                discovery.names.remove(stream.waiter.stream().name());
                self.streams.remove(&key);
            }
            return Ok(None);
        };
        let (name, renews) = (stream.waiter.stream(), self.discovery.is_none());
        let position = stream.position.get_or_insert_with(|| {
            if renews && row.lifetime.ttl_ms().is_some() {
                self.reader.renew_later(name);
            }
            let keep_alive = renews.then(|| self.reader.keep_alive(name, row.lifetime)).flatten();
            Position::new(&row, Identity::of(&stream.view, name, &row), row.earliest, keep_alive)
        });
        let (identity, from) = (position.identity, position.next);
        if from < row.earliest {
            position.report(row.earliest, Progress::Behind);
            self.ready.push(key);
            let (token, earliest) = (identity.token, row.earliest);
            return Ok(Some(Update::Trimmed { token, from, earliest }));
        }
        let config = &self.reader.leaders.config;
        let plan = ReadPlan::of(&row, from, Offset(from.0.saturating_add(want_bytes)).min(row.tail));
        let chain = if plan.is_empty() || row.base.is_none() {
            ForkChain::own(stream.view.clone(), &row)
        } else {
            let deadline = Instant::now() + config.http.request_deadline;
            Box::pin(self.reader.fork_chain(&stream.view, name, &row, from, deadline)).await?
        };
        let reading = Reading::of(chain, row, plan, config.cache.read_piece, identity);
        Ok(Some(Update::Data(Box::new(reading))))
    }

    /// Moves a stream to `next`, after the data of `plan` up to there was encoded. Returns what its item reports; `None` if the item
    /// would have no news.
    pub(crate) fn advance(&mut self, key: Key, plan: &ReadPlan, next: Offset) -> Option<Progress> {
        let stream = self.streams.get_mut(&key)?;
        let position = stream.position.as_mut()?;
        let progress = if plan.closed {
            Progress::Closed
        } else if !plan.at_tail {
            self.ready.push(key);
            Progress::Behind
        } else if self.local && self.reader.leaders.is_stale(stream.waiter.stream()) {
            Progress::Behind
        } else {
            Progress::UpToDate
        };
        let has_news = next > position.next || Some(progress) > position.reported;
        has_news.then(|| {
            position.report(next, progress);
            progress
        })
    }

    /// Whether a stream was deleted or trimmed past its position, which explains a failed read. Its next update reports that.
    pub(crate) fn is_outdated(&self, key: Key) -> bool {
        let stream = self.streams.get(&key);
        let Some((stream, position)) = stream.and_then(|stream| Some((stream, stream.position.as_ref()?))) else {
            return false;
        };
        let is_readable =
            |row: Arc<StreamRow>| row.incarnation == position.incarnation && row.earliest <= position.next;
        live_row(&stream.view, stream.waiter.stream()).is_ok_and(|row| !row.is_some_and(is_readable))
    }

    /// The current row of a stream. Any later change enqueues the stream again.
    fn watch_and_look_up(&mut self, key: Key) -> Result<Option<Arc<StreamRow>>, ReadError> {
        let Some(stream) = self.streams.get_mut(&key) else {
            return Ok(None);
        };
        stream.waiter.last_change();
        let changed = stream.waiter.poll_change(&mut Context::from_waker(&stream.waker));
        if changed.is_ready() {
            self.ready.push(key);
        }
        live_row(&stream.view, stream.waiter.stream())
    }

    /// Starts to follow a stream, and enqueues it.
    fn add(&mut self, stream: &StreamName, position: Option<Position>) -> Result<(), TooMany> {
        let (key, group) = (self.next_key, self.group(stream));
        let followed = Followed {
            waiter: self.tails.wait(group, stream)?,
            waker: self.ready.waker(key),
            view: self.reader.leaders.groups.view(group),
            position,
        };
        if let Some(discovery) = &mut self.discovery {
            discovery.names.insert(stream.name().to_owned());
        }
        self.streams.insert(key, followed);
        self.next_key += 1;
        self.ready.push(key);
        Ok(())
    }

    /// The names with a prefix, as of this node's state.
    async fn list(&self, bucket: &str, prefix: &str) -> Result<BTreeSet<String>, FollowError> {
        let groups = &self.reader.leaders.groups;
        let with_time = |view: GroupView| {
            let now_ms = view.now_ms();
            (view, now_ms)
        };
        let views: Vec<_> = groups.ids().map(|group| with_time(groups.view(group))).collect();
        let listing = Listing {
            prefix: prefix.to_owned(),
            after: None,
            limit: self.limit(),
            local: true,
            only: None,
        };
        let bucket = bucket.to_owned();
        let gathered = rt::blocking(move || listing::gather(&views, &bucket, &listing)).await;
        let page = gathered.map_err(io::Error::other).and_then(|page| page);
        let page = page.map_err(|error| ReadError::from(Broken::of(error)))?;
        if page.has_more {
            return Err(FollowError::TooManyStreams);
        }
        Ok(page.streams.into_keys().collect())
    }

    /// Waits until this node can serve all groups of the selection, with one barrier per group. Returns their leaders' times.
    async fn prepare_read(&self, local: bool, deadline: Instant) -> Result<BTreeMap<GroupId, u64>, ReadError> {
        let leaders = &self.reader.leaders;
        let groups: BTreeSet<GroupId> = match &self.selection {
            Selection::Streams(streams) => streams.iter().map(|stream| self.group(stream)).collect(),
            Selection::Prefix { .. } => leaders.groups.ids().collect(),
        };
        let prepare = async |group| Ok((group, leaders.prepare_read(group, local, deadline).await?));
        join_all(groups.into_iter().map(prepare)).await.into_iter().collect()
    }

    fn group(&self, stream: &StreamName) -> GroupId {
        group_of(stream, self.reader.leaders.groups.count())
    }

    fn limit(&self) -> usize {
        self.reader.leaders.config.http.follow_streams as usize
    }

    /// The deadline of work that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.reader.leaders.config.http.request_deadline
    }
}

impl Position {
    fn new(row: &StreamRow, identity: Identity, next: Offset, keep_alive: Option<Arc<KeepAlive>>) -> Self {
        Self {
            incarnation: row.incarnation,
            identity,
            next,
            reported: None,
            is_known: false,
            _keep_alive: keep_alive,
        }
    }

    fn report(&mut self, next: Offset, progress: Progress) {
        (self.next, self.reported, self.is_known) = (next, Some(progress), true);
    }
}
