//! Reads for a copy: the state of a stream with a page of its appends and producers, all as of one moment.
//!
//! Such a read renews no TTL. Its bytes are held, so it completes however fast the stream is trimmed.

use std::{ops::Range, sync::Arc};

use net::rt::Instant;
use node_model::stream::{Offset, ReadPlan, StreamName, StreamRow, group_of};
use node_raftstore::replication::{self, GroupView};
use serde::{Deserialize, Serialize};

use super::{
    error::{ReadError, ReadFailure},
    fork_chain::ForkChain,
    read::Reading,
    reader::{self, Reader, retrying},
    view::{Handler, Held, Query, View, WireRow},
    window::{retained, wait_for_history},
};
use crate::copy_api::{AppendInfo, PAGE_APPENDS_MAX, Page, ProducerPage, StreamState};

pub(super) const QUERIES: &[Handler] = &[Handler::of::<Appends>(), Handler::of::<Producers>()];

/// What a page contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// The data, as far as the stream has it.
    pub range: Range<Offset>,
    /// No append begins after so many bytes.
    pub max_bytes: u64,
    /// The cursor of the producers, if any are wanted.
    pub producers: Option<String>,
    /// Whether the newest snapshot follows the data.
    pub has_snapshot: bool,
}

impl Reader {
    /// A page of the query's stream, and the bytes that follow it in a response.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn page(
        self: &Arc<Self>,
        query: &reader::Query,
        request: &PageRequest,
    ) -> Result<(Page, Vec<Reading>), ReadError> {
        retrying(|| Box::pin(self.attempt_page(query, request))).await
    }

    async fn attempt_page(
        self: &Arc<Self>,
        query: &reader::Query,
        request: &PageRequest,
    ) -> Result<(Page, Vec<Reading>), ReadError> {
        let (config, stream, deadline) = (&self.leaders.config, &query.stream, query.deadline);
        let (view, row, token) = self.find(query, false).await?;
        let Held { view, row, holds } = retained(&view, query, &row).await?;
        let has_producers = row.producers > 0 || row.lifecycle.cohorts.rows > 0;
        let (row, producers) = match &request.producers {
            Some(cursor) if has_producers => with_producers(&view.until(deadline), stream, &row, cursor).await?,
            _ => (row, ProducerPage::default()),
        };
        let start = request.range.start.clamp(row.earliest, row.tail);
        let before = request.range.end.clamp(start, row.tail);
        let chain = self.fork_chain(&view, stream, &row, start, deadline).await?;
        let appends = appends(&chain, start..before, request.max_bytes.min(config.http.max_read)).await?;

        let (piece, mut holds) = (config.cache.read_piece, holds.into_iter());
        let plan = ReadPlan::of(&row, start, Offset(start.0 + AppendInfo::total_len(&appends)));
        let mut readings = vec![Reading::of(chain, row.clone(), plan, piece, token).holding(holds.next())];
        if let Some(newest) = row.snapshot.as_deref().filter(|_| request.has_snapshot) {
            readings.push(Reading::of_snapshot(view.clone(), newest, piece, token).holding(holds.next()));
        }
        // Once the response has begun, an error can only abort it.
        for reading in &mut readings {
            reading.begin().await?;
        }
        let snapshot_lost = row.snapshot.is_none() && self.lacks_beginning(&row, deadline).await?;
        let page = Page {
            stream: StreamState::of(stream, &row, view.restores(), snapshot_lost),
            offset: start.0,
            appends,
            producers,
        };
        Ok((page, readings))
    }

    /// Waits until the group of a stream stores commit times. No append without one may follow an import.
    ///
    /// # Errors
    /// If it does not in time.
    pub async fn require_commit_times(&self, stream: &StreamName, deadline: Instant) -> Result<(), ReadError> {
        let view = self.views.of(group_of(stream, self.leaders.groups.count()));
        wait_for_history(&view, deadline).await
    }
}

/// A page of producers, and the row that they match.
async fn with_producers(
    view: &View,
    stream: &StreamName,
    held: &StreamRow,
    cursor: &str,
) -> Result<(Arc<StreamRow>, ProducerPage), ReadFailure> {
    let found = view.query(Producers(stream.clone(), cursor.to_owned())).await?;
    let found = found.filter(|(row, _)| row.0.incarnation == held.incarnation && !row.0.is_tombstone);
    let (WireRow(row), producers) = found.ok_or(replication::ReadError::Gone)?;
    debug_assert!(held.tail <= row.tail, "successive queries go back");
    // The hold covers later appends, but no later snapshot. That and its trim are left to the next read.
    let mut row = Arc::unwrap_or_clone(row);
    row.earliest = held.earliest;
    row.snapshot.clone_from(&held.snapshot);
    row.lifecycle.had_snapshot = held.lifecycle.had_snapshot;
    Ok((Arc::new(row), producers))
}

/// The first appends of a range, including those that a fork inherits.
async fn appends(chain: &ForkChain, range: Range<Offset>, max_bytes: u64) -> Result<Vec<AppendInfo>, ReadFailure> {
    let enough = Offset(range.start.0.saturating_add(max_bytes)).min(range.end);
    let (mut all, mut from) = (Vec::new(), range.start);
    while from < enough && all.len() < PAGE_APPENDS_MAX {
        let link = chain.of(from);
        let to = range.end.min(link.until);
        let query = Appends {
            incarnation: link.incarnation,
            from,
            to,
            enough,
            written_ms: link.written_ms,
        };
        let found = link.view.query(query).await?;
        let len = AppendInfo::total_len(&found);
        if !(1..=to.0 - from.0).contains(&len) {
            return Err(ReadFailure::of("a replica returned the appends of another range"));
        }
        from.0 += len;
        all.extend(found);
    }
    all.truncate(PAGE_APPENDS_MAX);
    Ok(all)
}

/// As [`GroupView::appends_before`].
#[derive(Clone, Serialize, Deserialize)]
struct Appends {
    incarnation: u64,
    from: Offset,
    to: Offset,
    enough: Offset,
    written_ms: u64,
}

impl Query for Appends {
    const NAME: &'static str = "copy-appends";
    const SCANS: bool = true;
    type Output = Vec<AppendInfo>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.appends_before(self.enough, self.incarnation, self.from, self.to, self.written_ms)?)
    }
}

/// As [`GroupView::producers`].
#[derive(Clone, Serialize, Deserialize)]
struct Producers(StreamName, String);

impl Query for Producers {
    const NAME: &'static str = "copy-producers";
    const SCANS: bool = true;
    type Output = Option<(WireRow, ProducerPage)>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let found = replica.producers(&self.0, &self.1)?;
        Ok(found.map(|(row, page)| (WireRow(row), page)))
    }
}
