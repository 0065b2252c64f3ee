//! Events: one round over the queued streams, and the checkpoint after it.
//!
//! An event is built in memory, about `cache.read_piece` bytes of it. Only its last item may be longer, because of a large JSON message
//! or of envelopes; that item is encoded while it is sent. If it fails, the event stays incomplete and clients ignore it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    future::poll_fn,
    time::Duration,
};

use bytes::Bytes;
use net::rt::{self, Instant};
use node_dataplane::service::{
    ReadError, ReadFailure,
    follow::{FollowError, Follower, Key, POSITIONS_BYTES_MAX, Progress, Update},
};
use node_model::stream::StreamName;
use node_policy::config::Config;

use super::{
    item::{Data, Format, Messages},
    reads::{Outcome, Reads},
};
use crate::http::{
    live::event::{begin_data, end_event},
    request::FollowMode,
    usage::FollowUsage,
};

/// The least that is read of a stream: the longest UTF-8 character, so that a text makes progress.
const READ_BYTES_MIN: usize = 4;

/// How long an event waits for its reads in all. An object store that works responds sooner.
const READ_WAIT: Duration = Duration::from_millis(500);

/// Produces the events of a follower.
pub(super) struct Events {
    pub(super) follower: Follower,
    format: Format,
    reads: Reads,
    /// Failures that the next event reports. In the first event they would mean that the start of the stream is unknown.
    unreported: BTreeMap<Key, ReadError>,
    mode: FollowMode,
    usage: Option<Box<FollowUsage>>,
    event_bytes: usize,
    limit: u64,
    /// The rest of the last item of the current event.
    unfinished: Option<(Key, Messages)>,
    /// The length of the last id.
    pub(super) id_bytes: usize,
    /// Whether the first event was built.
    pub(super) has_started: bool,
    /// Whether the last event was full.
    pub(super) has_backlog: bool,
    /// Whether the response ends after the current event.
    pub(super) is_over: bool,
    /// The time until all buckets that were charged have bytes again.
    pub(super) throttle: Option<Duration>,
}

/// An event that is being built.
struct Round {
    /// Complete items, each followed by a comma.
    items: Vec<u8>,
    /// The beginning of the unfinished item.
    last: Vec<u8>,
    /// Bytes that the event may still take.
    budget: usize,
    /// Whether an item does more than confirm a position of the client.
    has_news: bool,
    /// Whether an item has data.
    has_data: bool,
    is_first: bool,
    /// Until when it waits for reads.
    deadline: Instant,
    /// The streams of the first event whose data is delayed, and which still need an item.
    delayed: BTreeSet<Key>,
}

impl Events {
    pub(super) fn new(
        follower: Follower,
        format: Format,
        mode: FollowMode,
        usage: Option<Box<FollowUsage>>,
        config: &Config,
    ) -> Self {
        Self {
            follower,
            reads: Reads::new(format.encoding, config),
            unreported: BTreeMap::new(),
            format,
            mode,
            usage,
            event_bytes: config.cache.read_piece as usize,
            limit: config.http.follow_streams,
            unfinished: None,
            id_bytes: 0,
            has_started: false,
            has_backlog: false,
            is_over: false,
            throttle: None,
        }
    }

    /// Whether an event is incomplete.
    pub(super) fn is_inside_event(&self) -> bool {
        self.unfinished.is_some()
    }

    /// The next part of an incomplete event; `None` if it cannot be read.
    pub(super) async fn continue_event(&mut self) -> Option<Bytes> {
        let (key, mut messages) = self.unfinished.take()?;
        let mut out = Vec::new();
        let written = messages.write_next(&mut out).await;
        let is_complete = written.inspect_err(|failure| self.fail(failure)).ok()?;
        self.charge(key, out.len());
        if is_complete {
            out.push(b'}');
            self.end(&mut out);
        } else {
            self.unfinished = Some((key, messages));
        }
        Some(out.into())
    }

    /// The next event, or its beginning; `None` if there is nothing to report.
    ///
    /// The first event is always sent. It visits every stream, even without capacity for data, so that its id has all start offsets.
    pub(super) async fn next_event(&mut self) -> Option<Bytes> {
        let is_first = !std::mem::replace(&mut self.has_started, true);
        if !is_first && let Err(farewell) = self.discover().await {
            self.is_over = true;
            return farewell;
        }
        let mut round = Round {
            items: Vec::new(),
            last: Vec::new(),
            budget: self.event_bytes,
            has_news: false,
            has_data: false,
            is_first,
            deadline: Instant::now() + READ_WAIT,
            delayed: BTreeSet::new(),
        };
        for (token, stream) in self.follower.take_deleted() {
            round.has_news = true;
            self.format.write_deleted(&mut round.items, stream.as_ref(), token);
            round.items.push(b',');
        }
        if let Err(error) = self.fill(&mut round).await {
            self.fail(&error);
            // The client would conclude that the streams without an item do not exist.
            if is_first {
                self.unfinished = None;
                return None;
            }
        }
        self.reads.admit_queued(&self.follower);
        // Deleted streams may have been removed.
        self.is_over |= !self.count_readers();
        self.follower.release_unused();
        self.is_over |= self.mode == FollowMode::Once || self.mode == FollowMode::LongPoll && round.has_news;
        self.has_backlog = round.budget == 0;
        (is_first || !round.items.is_empty() || !round.last.is_empty()).then(|| self.frame(&round))
    }

    /// Visits the queued streams.
    async fn fill(&mut self, round: &mut Round) -> Result<(), ReadError> {
        for _ in 0..self.follower.ready_count() {
            if round.budget == 0 && !round.is_first {
                break;
            }
            let Some(key) = self.follower.pop_ready() else { break };
            self.visit(round, key, round.budget).await?;
        }
        if self.mode == FollowMode::Once {
            self.wait_for_data(round).await?;
        }
        for key in std::mem::take(&mut round.delayed) {
            self.visit(round, key, 0).await?;
        }
        Ok(())
    }

    /// Waits until a delayed read has data, unless the event has some. Otherwise a client that takes only first events would never get slow data.
    async fn wait_for_data(&mut self, round: &mut Round) -> Result<(), ReadError> {
        let deadline = self.follower.deadline();
        while !round.has_data && self.reads.is_running() && Instant::now() < deadline {
            let ready = rt::timeout_at(deadline, poll_fn(|cx| self.follower.poll_ready(cx))).await;
            // If another stream has changed, the client gets that with its next request.
            match ready.ok().and_then(|()| self.follower.pop_ready()) {
                Some(key) if round.delayed.remove(&key) => self.visit(round, key, round.budget).await?,
                _ => break,
            }
        }
        Ok(())
    }

    /// Adds new streams of a prefix. The error is the last event of the response, if it has one.
    async fn discover(&mut self) -> Result<(), Option<Bytes>> {
        let overflow = |field, limit| Some(format!("event: overflow\ndata:{{\"{field}\":{limit}}}\n\n").into());
        match self.follower.discover().await {
            Ok(()) => {}
            Err(FollowError::TooManyStreams) => return Err(overflow("limit", self.limit)),
            Err(FollowError::TooManyPositions) => return Err(overflow("max_bytes", POSITIONS_BYTES_MAX as u64)),
            Err(error) => {
                self.fail(&error);
                return Err(None);
            }
        }
        if self.count_readers() { Ok(()) } else { Err(None) }
    }

    /// Updates the reader counts of the accounts. Returns whether they are within their limits.
    fn count_readers(&mut self) -> bool {
        let (streams, usage) = (self.follower.stream_count(), self.usage.as_mut());
        usage.is_none_or(|usage| usage.set_streams(streams).is_ok())
    }

    /// Adds the item of a stream to the event, if there is anything to report. On an error the stream keeps its position.
    async fn visit(&mut self, round: &mut Round, key: Key, budget: usize) -> Result<(), ReadError> {
        let update = match self.unreported.get(&key).filter(|_| !round.is_first) {
            Some(_) => {
                // This visit takes the place of one that a change may have asked for.
                self.follower.enqueue(key);
                self.unreported.remove(&key).map(Update::Unavailable)
            }
            None => self.follower.update(key)?,
        };
        let before = round.items.len() + round.last.len();
        if !matches!(update, Some(Update::Data(_) | Update::Unavailable(_))) {
            round.has_news |= update.is_some();
            self.reads.cancel(&mut self.follower, key);
        }
        match update {
            None => return Ok(()),
            Some(Update::Reconnect) => self.is_over = true,
            Some(Update::Unavailable(error)) => {
                debug_assert!(self.format.inline_errors, "the client would take this item for a gap");
                self.format.write_unavailable(&mut round.items, self.name(key)?, error);
                round.items.push(b',');
            }
            Some(Update::Deleted(token)) => {
                self.format
                    .write_deleted(&mut round.items, self.follower.name(key), token);
                round.items.push(b',');
            }
            Some(Update::Trimmed(gap)) => {
                self.format
                    .write_gap(&mut round.items, self.name(key)?, gap, r#""error":"offset_trimmed""#);
                round.items.push(b',');
            }
            Some(Update::Snapshot(gap)) => {
                self.format
                    .write_gap(&mut round.items, self.name(key)?, gap, r#""snapshot":true"#);
                round.items.push(b',');
            }
            Some(Update::Data(planned)) if budget == 0 || planned.is_empty() => {
                // Boxed, as all reads are, to keep the future of an event small.
                let data = Box::pin(self.format.encoding.encode(planned, 0, self.event_bytes)).await?;
                self.add_data(round, key, data)?;
            }
            Some(Update::Data(planned)) => {
                let want_bytes = budget.max(READ_BYTES_MIN);
                let outcome = self
                    .reads
                    .read(&mut self.follower, key, planned, want_bytes, round.deadline)
                    .await;
                if round.is_first && !matches!(outcome, Outcome::Data(_)) {
                    round.delayed.insert(key);
                }
                match outcome {
                    Outcome::Data(data) => self.add_data(round, key, *data)?,
                    Outcome::Pending => {}
                    Outcome::Failed(error) => self.report_failure(key, error),
                }
            }
        }
        self.charge(key, round.items.len() + round.last.len() - before);
        Ok(())
    }

    /// Adds an item with data, and moves its stream past it.
    fn add_data(&mut self, round: &mut Round, key: Key, data: Data) -> Result<(), ReadFailure> {
        let was_known = self.follower.is_known(key);
        let Some(progress) = self.follower.advance(key, &data.plan, data.next) else {
            return Ok(());
        };
        round.has_data |= data.next > data.plan.start;
        round.has_news |= !was_known || round.has_data || progress == Progress::Closed;
        let stream = self.name(key)?;
        let used = data.encoded.len().max(data.plan.len() as usize);
        round.budget = round.budget.saturating_sub(used);
        if data.rest.is_some() {
            debug_assert!(self.unfinished.is_none(), "only the last item may be unfinished");
            round.budget = 0;
            self.format.write_data(&mut round.last, stream, &data, progress);
            self.unfinished = data.rest.map(|rest| (key, rest));
        } else {
            self.format.write_data(&mut round.items, stream, &data, progress);
            round.items.push(b',');
        }
        Ok(())
    }

    /// Lets the client know that a stream cannot be read, as far as that affects no other.
    fn report_failure(&mut self, key: Key, error: ReadError) {
        tracing::debug!(%error, stream = ?self.follower.name(key), "cannot read a followed stream");
        if self.format.inline_errors {
            self.unreported.insert(key, error);
            self.follower.enqueue(key);
        } else if !self.format.paths.is_empty() && self.reads.failed_count() == self.format.paths.len() {
            // No listed stream is readable here, but another node may do better.
            self.is_over = true;
        }
    }

    fn name(&self, key: Key) -> Result<&StreamName, ReadFailure> {
        let name = self.follower.name(key);
        name.ok_or_else(|| ReadFailure::of("a stream with an update is not followed"))
    }

    fn frame(&mut self, round: &Round) -> Bytes {
        let mut out = Vec::with_capacity(round.items.len() + round.last.len() + 32);
        begin_data(&mut out);
        out.push(b'[');
        if self.is_inside_event() {
            out.extend_from_slice(&round.items);
            out.extend_from_slice(&round.last);
        } else {
            out.extend_from_slice(round.items.strip_suffix(b",").unwrap_or_default());
            self.end(&mut out);
        }
        out.into()
    }

    /// Ends the event after its last item.
    fn end(&mut self, out: &mut Vec<u8>) {
        out.push(b']');
        if self.format.has_ids {
            let id = self.follower.checkpoint();
            self.id_bytes = id.len();
            end_event(out, id);
        } else {
            out.extend_from_slice(b"\n\n");
        }
        self.follower.retire_finished();
    }

    /// Charges the bucket of a stream for bytes of the response.
    fn charge(&mut self, key: Key, bytes: usize) {
        if let (Some(usage), Some(stream)) = (&self.usage, self.follower.name(key)) {
            self.throttle = self.throttle.max(usage.take_bytes(stream.bucket(), bytes));
        }
    }

    fn fail(&mut self, error: &impl Display) {
        tracing::debug!(%error, "follow response ended by an error");
        self.is_over = true;
    }
}
