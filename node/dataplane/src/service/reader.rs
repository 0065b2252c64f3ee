//! Reads of streams: looks up the stream as of now, and plans which bytes answer.
//!
//! Unless the client asked for this node's own state, a [barrier](Leaders::barrier) comes first. It brings the leader's time: a stream
//! that has expired by then isn't simply taken for gone, but expired through the log, so that no later leader with another clock sees
//! it again. Then the state machine plans the read, and a [`Reading`] fetches the bytes.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use net::rt::Instant;
use node_model::stream::{IncarnationToken, Offset, ReadPosition, StreamName, StreamRow, group_of, plan};

use super::{
    error::{Bound, ReadError, ReadFailure},
    expected::Expected,
    fork_chain::ForkChain,
    leaders::Leaders,
    read::{LargePieces, Reading},
    renewals::KeepAlives,
    view::{View, Views},
    write::Writer,
};

/// How often a read is planned if its data is trimmed or deleted meanwhile.
const ATTEMPTS_MAX: u32 = 3;

/// A read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// The stream.
    pub stream: StreamName,
    /// From where on.
    pub read_from: ReadPosition,
    /// Which part of the stream is read.
    pub window: Window,
    /// The incarnation that the client expects.
    pub expected: Expected,
    /// Whether this node's own state will do, which is a true prefix but may be old.
    pub local: bool,
    /// Until when the answer must begin.
    pub deadline: Instant,
}

/// Narrows a read. `tail` and `since_ms` apply only to a read from [`ReadPosition::Start`]; with both, the later start wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Window {
    /// The read starts this many records before its end.
    pub tail: Option<u64>,
    /// The exclusive end of the read.
    pub before: Option<Offset>,
    /// The read starts at the first record that was committed at this time or later, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// The oldest records of `tail` are omitted beyond this size, and beyond `http.max_read`.
    pub max_bytes: Option<u64>,
}

impl Query {
    /// A read without a window, of any incarnation.
    #[must_use]
    pub fn new(stream: StreamName, read_from: ReadPosition, local: bool, deadline: Instant) -> Self {
        Self {
            stream,
            read_from,
            window: Window::default(),
            expected: Expected::default(),
            local,
            deadline,
        }
    }

    /// Whether the window selects the start of the read.
    pub(super) fn selects_start(&self) -> bool {
        self.read_from == ReadPosition::Start && (self.window.tail.is_some() || self.window.since_ms.is_some())
    }

    /// Whether the query names an offset or an incarnation that a replica with this state may not have applied yet.
    fn may_be_ahead_of(&self, found: &Result<Found, ReadError>) -> bool {
        let offset = match self.read_from {
            ReadPosition::At(offset) => offset,
            ReadPosition::Start | ReadPosition::Now => Offset(0),
        };
        let furthest = offset.max(self.window.before.unwrap_or_default());
        match found {
            Ok((_, row, _)) => furthest > row.tail,
            Err(ReadError::NotFound) => furthest > Offset(0) || self.expected.is_set(),
            Err(ReadError::Gone | ReadError::IncarnationMismatch { .. }) => self.expected.is_set(),
            Err(_) => false,
        }
    }
}

/// A stream that was looked up, and its group.
pub(super) type Found = (View, Arc<StreamRow>, IncarnationToken);

/// The state of a stream, without its bytes.
pub struct Head {
    pub row: Arc<StreamRow>,
    pub token: IncarnationToken,
    /// The start that `tail` or `since` selects.
    pub start: Option<Offset>,
}

/// Repeats an attempt whose data was trimmed or deleted meanwhile. The next lookup reports which.
pub(super) async fn retrying<T, F: Future<Output = Result<T, ReadError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, ReadError> {
    let mut attempts = 1;
    loop {
        match attempt().await {
            Err(ReadError::Failed(failure)) if failure.gone && attempts < ATTEMPTS_MAX => attempts += 1,
            result => return result,
        }
    }
}

/// Decides which part of a planned read a response contains.
pub trait Framing: Sync {
    /// Moves the end of the read to a boundary at which a response may end. Returns `false` if its start is not such a boundary.
    fn limit(&self, reading: &mut Reading) -> impl Future<Output = Result<bool, ReadFailure>> + Send;

    /// Whether the response contains the data. That to a conditional request may not.
    fn sends_data(&self, reading: &Reading) -> bool;
}

/// Leaves the plan as it is, and prefetches nothing.
struct Unframed;

impl Framing for Unframed {
    fn limit(&self, _: &mut Reading) -> impl Future<Output = Result<bool, ReadFailure>> + Send {
        std::future::ready(Ok(true))
    }

    fn sends_data(&self, _: &Reading) -> bool {
        false
    }
}

/// Looks up and reads streams.
pub struct Reader {
    pub leaders: Arc<Leaders>,
    pub views: Arc<Views>,
    pub(super) writer: Arc<Writer>,
    pub(super) keep_alives: Arc<KeepAlives>,
    pub large_pieces: LargePieces,
}

impl Reader {
    /// What reads hold that prolong lifetimes.
    pub(super) fn reservations(&self) -> [(&'static str, u64); 2] {
        self.keep_alives.reservations()
    }

    pub(super) fn new(leaders: Arc<Leaders>, views: Arc<Views>, writer: Arc<Writer>) -> Self {
        Self {
            leaders,
            views,
            writer,
            keep_alives: Arc::default(),
            large_pieces: LargePieces::default(),
        }
    }

    /// Plans a read of a stream, as of now; it may prolong the stream's lifetime.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub fn read(self: &Arc<Self>, query: Query) -> BoxFuture<'_, Result<Reading, ReadError>> {
        // Boxed: the futures of its callers would be nested deeper than the compiler's recursion limit.
        Box::pin(async move { self.begin(&query, &Unframed).await })
    }

    /// The last line of an internal stream, each of whose versions trims the earlier ones. `None` if it has none, or does not exist.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn last_line(
        self: &Arc<Self>,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        retrying(|| async move {
            let query = Query::new(stream.clone(), ReadPosition::Start, local, deadline);
            let mut reading = match self.read(query).await {
                Err(ReadError::NotFound) => return Ok(None),
                reading => reading?,
            };
            let mut text = Vec::new();
            while reading.left() > 0 {
                text.extend(reading.next().await?);
            }
            let last = text.split(|byte| *byte == b'\n').rfind(|line| !line.is_empty());
            Ok(last.map(<[u8]>::to_vec))
        })
        .await
    }

    /// Plans a read, limits it by `framing`, and prefetches its first data: once a response has begun, an error can only abort it.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub async fn begin(self: &Arc<Self>, query: &Query, framing: &impl Framing) -> Result<Reading, ReadError> {
        retrying(|| self.attempt(query, framing)).await
    }

    async fn attempt(self: &Arc<Self>, query: &Query, framing: &impl Framing) -> Result<Reading, ReadError> {
        let (view, row, token) = self.lookup(query).await?;
        let mut reading = self.plan_as(query, view, row, token).await?;
        if !framing.limit(&mut reading).await? {
            let (bound, token) = (Bound::Offset, token);
            return Err(ReadError::InsideMessage { bound, token });
        }
        if framing.sends_data(&reading) {
            reading.begin().await?;
        }
        Ok(reading)
    }

    /// The state of a stream as of now, and where the query's window starts. It does not prolong the stream's lifetime.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn head(self: &Arc<Self>, query: &Query) -> Result<Head, ReadError> {
        retrying(|| async {
            let (view, mut row, token) = self.find(query, false).await?;
            let mut start = None;
            if query.selects_start() {
                let reading = self.plan_as(query, view, row, token).await?;
                (row, start) = (Arc::new(reading.row().clone()), Some(reading.plan().start));
            }
            Ok(Head { row, token, start })
        })
        .await
    }

    /// Looks up the stream of a query and checks its token; it may prolong the stream's lifetime.
    ///
    /// # Errors
    /// When there is no such stream or incarnation; see [`ReadError`].
    pub(super) async fn lookup(self: &Arc<Self>, query: &Query) -> Result<Found, ReadError> {
        self.find(query, true).await
    }

    pub(super) async fn find(self: &Arc<Self>, query: &Query, renews: bool) -> Result<Found, ReadError> {
        let mut local = query.local;
        loop {
            let found = if renews {
                self.row_to_read(&query.stream, local, query.deadline).await
            } else {
                let found = self.row(&query.stream, local, query.deadline).await;
                found.map(|(view, row, _)| (view, row))
            };
            let found = match found {
                Ok((view, row)) => {
                    let token = view.token(&query.stream, &row);
                    let checked = self.check(query.expected, &row, token, query.deadline).await;
                    checked.map(|()| (view, row, token))
                }
                Err(error) => Err(error),
            };
            if !local || !query.may_be_ahead_of(&found) {
                return found;
            }
            // The client may have its offset or token from a node that was ahead. This one catches up first, or it would deny what was
            // committed.
            local = false;
        }
    }

    /// Plans a read of a row that was looked up.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub(super) async fn plan(&self, query: &Query, view: View, row: Arc<StreamRow>) -> Result<Reading, ReadError> {
        let token = view.token(&query.stream, &row);
        self.plan_as(query, view, row, token).await
    }

    async fn plan_as(
        &self,
        query: &Query,
        view: View,
        row: Arc<StreamRow>,
        token: IncarnationToken,
    ) -> Result<Reading, ReadError> {
        if query.window.before.is_some() || query.selects_start() {
            // Boxed to keep the future of every read small.
            return Box::pin(self.plan_window(query, view, row, token)).await;
        }
        let config = &self.leaders.config;
        let plan = plan(&row, query.read_from, config.http.max_read);
        let plan = plan.map_err(|refusal| ReadError::of_offset(refusal, token))?;
        // One byte more: a read of whole messages looks at what stands before the first.
        let from = Offset(plan.start.0.saturating_sub(1));
        let chain = self
            .fork_chain(&view, &query.stream, &row, from, query.deadline)
            .await?;
        Ok(Reading::of(chain, row, plan, config.cache.read_piece, token))
    }

    /// The fork chain of a stream, back to the source that has the byte at `from`.
    ///
    /// # Errors
    /// When this node has not caught up in time, or the stream was deleted.
    pub(super) async fn fork_chain(
        &self,
        view: &View,
        stream: &StreamName,
        row: &StreamRow,
        from: Offset,
        deadline: Instant,
    ) -> Result<ForkChain, ReadError> {
        let mut chain = ForkChain::own(view.clone(), row);
        chain.extend(&self.leaders, &self.views, stream, from, deadline).await?;
        Ok(chain)
    }

    /// Whether a stream lacks its first data, and it or one of its sources uses snapshots: the rest is only a part of its state.
    ///
    /// # Errors
    /// If the source of a fork cannot be read.
    pub async fn lacks_beginning(&self, row: &StreamRow, deadline: Instant) -> Result<bool, ReadError> {
        if row.earliest == Offset(0) {
            return Ok(false);
        }
        let (mut uses_snapshots, mut base) = (row.uses_snapshots(), row.base.clone());
        while let Some(fork) = base.filter(|_| !uses_snapshots) {
            let source = Box::pin(ForkChain::source(&self.leaders, &self.views, &fork, deadline)).await?;
            // A source outlives its forks.
            let (_, source) = source.ok_or(ReadError::NotFound)?;
            (uses_snapshots, base) = (source.uses_snapshots(), source.base.clone());
        }
        Ok(uses_snapshots)
    }

    /// Looks up a stream to read it, which may prolong its lifetime.
    ///
    /// # Errors
    /// When there is none; see [`ReadError`].
    pub(super) async fn row_to_read(
        self: &Arc<Self>,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<(View, Arc<StreamRow>), ReadError> {
        let (view, row, now_ms) = self.row(stream, local, deadline).await?;
        if !local {
            self.renew(stream, &row, now_ms, deadline).await?;
        } else if row.lifetime.ttl_ms().is_some() {
            self.renew_later(stream);
        }
        Ok((view, row))
    }

    /// The row of a stream, as of now.
    ///
    /// # Errors
    /// When there is none; see [`ReadError`].
    pub async fn current_row(
        &self,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<Arc<StreamRow>, ReadError> {
        let (_, row, _) = self.row(stream, local, deadline).await?;
        Ok(row)
    }

    /// The row of a stream, and the leader's time as of which it holds; for a local read, the replica's.
    ///
    /// # Errors
    /// When there is none; see [`ReadError`].
    pub async fn row(
        &self,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<(View, Arc<StreamRow>, u64), ReadError> {
        let group = group_of(stream, self.leaders.groups.count());
        let view = self.views.of(group);
        let local = local && self.leaders.groups.admits_local_read(group);
        loop {
            let leaders_ms = match local {
                true => 0,
                false => self.leaders.barrier(group, deadline).await?,
            };
            let (row, replica_ms) = view.until(deadline).timed_row(stream).await?;
            // Never before the replica's time, by which a local read may have found the stream gone already.
            let now_ms = leaders_ms.max(replica_ms);
            let Some(row) = row else {
                return Err(ReadError::NotFound);
            };
            if row.is_tombstone {
                return Err(ReadError::Gone);
            }
            if !row.is_expired(now_ms) {
                return Ok((view, row, now_ms));
            }
            // A local read goes by the log's own time: every later one finds the stream gone, too.
            if local || !Box::pin(self.expire(stream, deadline)).await? {
                return Err(ReadError::of_expired(&row));
            }
        }
    }
}
