//! Reads of streams: looks up the stream as of now, and plans which bytes answer.
//!
//! Unless the client asked for this node's own state, a [barrier](Leaders::barrier) comes first. It brings the leader's time: a stream
//! that has expired by then isn't simply taken for gone, but expired through the log, so that no later leader with another clock sees
//! it again. Then the state machine plans the read, and a [`Reading`] fetches the bytes.

use std::sync::Arc;

use net::rt::Instant;

use super::{
    error::{Broken, ReadError},
    keep_alive::KeepAlives,
    leaders::Leaders,
    read::Reading,
    write::Writer,
};
use crate::{
    replication::GroupView,
    stream::{Offset, ReadPlan, ReadPosition, StreamName, StreamRow, group_of, plan},
};

/// How often a read is planned if its data is trimmed or deleted while it is fetched from the object store.
const ATTEMPTS_MAX: u32 = 3;

/// A read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// The stream.
    pub stream: StreamName,
    /// From where on.
    pub read_from: ReadPosition,
    /// Whether this node's own state will do, which is a true prefix but may be old.
    pub local: bool,
    /// Until when the answer must begin.
    pub deadline: Instant,
}

/// Decides which part of a planned read a response contains.
pub(crate) trait Framing: Sync {
    /// Moves the end of the read to a boundary at which a response may end. Returns `false` if its start is not such a boundary.
    fn limit(&self, reading: &mut Reading) -> impl Future<Output = Result<bool, Broken>> + Send;

    /// Whether the response contains the data. That to a conditional request may not.
    fn sends_data(&self, plan: &ReadPlan) -> bool;
}

/// Looks up and reads streams.
pub(crate) struct Reader {
    pub(super) leaders: Arc<Leaders>,
    pub(super) writer: Arc<Writer>,
    pub(super) keep_alives: KeepAlives,
    has_object_store: bool,
}

impl Reader {
    /// What reads hold that prolong lifetimes.
    pub(super) fn reservations(&self) -> [(&'static str, u64); 2] {
        self.keep_alives.reservations()
    }

    pub(super) fn new(leaders: Arc<Leaders>, writer: Arc<Writer>, has_object_store: bool) -> Self {
        Self {
            leaders,
            writer,
            keep_alives: KeepAlives::default(),
            has_object_store,
        }
    }

    /// Plans a read of a stream, as of now; it may prolong the stream's lifetime.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub(crate) async fn read(self: &Arc<Self>, query: Query) -> Result<Reading, ReadError> {
        self.lookup_and_plan(&query).await
    }

    /// Plans a read, limits it by `framing`, and prefetches its first data if that may be in the object store: once a response has
    /// begun, an error can only abort it. Returns `None` if the read does not start at a boundary.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub(crate) async fn begin(
        self: &Arc<Self>,
        query: &Query,
        framing: &impl Framing,
    ) -> Result<Option<Reading>, ReadError> {
        let mut attempts = 1;
        loop {
            let mut reading = self.lookup_and_plan(query).await?;
            let begun = match framing.limit(&mut reading).await {
                Ok(true) if self.has_object_store && framing.sends_data(reading.plan()) => {
                    reading.begin().await.map(|()| true)
                }
                limited => limited,
            };
            match begun {
                // The next attempt reports whether the data was trimmed or the stream was deleted.
                Err(broken) if broken.gone && attempts < ATTEMPTS_MAX => attempts += 1,
                begun => return Ok(begun?.then_some(reading)),
            }
        }
    }

    async fn lookup_and_plan(self: &Arc<Self>, query: &Query) -> Result<Reading, ReadError> {
        let mut used = self.used(&query.stream, query.local, query.deadline).await;
        if let ReadPosition::At(offset) = query.read_from
            && query.local
        {
            let is_behind = match &used {
                Ok((_, row)) => offset > row.tail,
                Err(error) => offset > Offset(0) && *error == ReadError::NotFound,
            };
            if is_behind {
                // The client has this offset from another node that was ahead. This one catches up first, or it would say that nothing
                // was ever written there.
                used = self.used(&query.stream, false, query.deadline).await;
            }
        }
        let (view, row) = used?;
        self.plan(query, view, row).await
    }

    /// Plans a read of a row that was looked up.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub(super) async fn plan(&self, query: &Query, view: GroupView, row: Arc<StreamRow>) -> Result<Reading, ReadError> {
        let config = &self.leaders.config;
        let plan = plan(&row, query.read_from, config.http.max_read).map_err(ReadError::Refused)?;
        // One byte more: a read of whole messages looks at what stands before the first.
        let from = Offset(plan.start.0.saturating_sub(1));
        let chain = self
            .fork_chain(&view, &query.stream, &row, from, query.deadline)
            .await?;
        Ok(Reading::of(chain, row, plan, config.cache.read_piece))
    }

    /// Looks up a stream to read it, which may prolong its lifetime.
    ///
    /// # Errors
    /// When there is none; see [`ReadError`].
    pub(super) async fn used(
        self: &Arc<Self>,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<(GroupView, Arc<StreamRow>), ReadError> {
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
    pub(crate) async fn look(
        &self,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<Arc<StreamRow>, ReadError> {
        let (_, row, _) = self.row(stream, local, deadline).await?;
        Ok(row)
    }

    /// The row of a stream, and the leader's time as of which it holds; for a local read, this node's.
    ///
    /// # Errors
    /// When there is none; see [`ReadError`].
    pub(crate) async fn row(
        &self,
        stream: &StreamName,
        local: bool,
        deadline: Instant,
    ) -> Result<(GroupView, Arc<StreamRow>, u64), ReadError> {
        let group = group_of(stream, self.leaders.groups.count());
        let view = self.leaders.groups.view(group);
        let local = local && self.leaders.groups.serves_local_reads(group);
        loop {
            let leaders_ms = match local {
                true => 0,
                false => self.leaders.barrier(group, deadline).await?,
            };
            // The time first: a use that comes between makes the row newer, never the time. And never before this node's own, by which
            // a local read may have found the stream gone already.
            let now_ms = leaders_ms.max(view.now_ms());
            let Some(row) = view.row(stream).map_err(Broken::of)? else {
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
