//! Plans reads with a [`Window`]: `before` sets the end, and `since` and `tail` select the start.

mod backward;
mod since;

use std::sync::Arc;

use node_model::stream::{IncarnationToken, Offset, ReadPlan, ReadPosition, StreamRow, plan};
use node_raftstore::replication;

use super::{
    error::{Bound, ReadError, ReadFailure},
    fork_chain::ForkChain,
    read::{MESSAGE_END, Reading},
    reader::{Query, Reader, Window},
    view::{Handler, Held, View},
};
use backward::{Page, Selection};
pub(super) use since::wait_for_history;

pub(super) const QUERIES: &[Handler] = &[Handler::of::<since::FirstSince>()];

impl Reader {
    /// Plans a read of a row that was looked up.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub(super) async fn plan_window(
        &self,
        query: &Query,
        view: View,
        row: Arc<StreamRow>,
        token: IncarnationToken,
    ) -> Result<Reading, ReadError> {
        let (config, stream, deadline) = (&self.leaders.config, &query.stream, query.deadline);
        let (before, token) = (query.window.before, token);
        let selecting = query.selects_start().then_some(query.window);
        let Window {
            tail,
            since_ms,
            max_bytes,
            ..
        } = selecting.unwrap_or_default();
        if since_ms.is_some() {
            wait_for_history(&view, deadline).await?;
        }
        let Held { view, row, holds } = match selecting {
            Some(_) => retained(&view, query, &row).await?,
            None => Held {
                view,
                row,
                holds: Vec::new(),
            },
        };
        let (mut start, end) = bounds(&row, query.read_from, before, token)?;
        let mut chain = ForkChain::own(view, &row);
        if let Some(since_ms) = since_ms {
            chain
                .extend(&self.leaders, &self.views, stream, start, deadline)
                .await?;
            start = since::first_record(&chain, start, end, since_ms).await?;
        }
        let max_read = config.http.max_read;
        let mut page = None;
        if let Some(count) = tail {
            let selection = Selection::new(start, end, count, max_read.min(max_bytes.unwrap_or(u64::MAX)));
            page = Some(self.last_records(query, &mut chain, selection, row.is_json()).await?);
        } else {
            // One byte more: a read of whole messages looks at the byte before the first.
            let from = Offset(start.0.saturating_sub(1));
            chain.extend(&self.leaders, &self.views, stream, from, deadline).await?;
        }
        if row.is_json() && row.earliest < end && end < row.tail {
            let last_byte = page.as_ref().and_then(|page| page.last_byte);
            let ends_message = match last_byte {
                Some(byte) => byte == MESSAGE_END,
                None => chain.ends_message(end, MESSAGE_END).await?,
            };
            if !ends_message {
                let bound = Bound::Before;
                return Err(ReadError::InsideMessage { bound, token });
            }
        }
        let plan = match &page {
            Some(page) => ReadPlan::of(&row, page.start, end),
            None => ReadPlan::of(&row, start, Offset(start.0.saturating_add(max_read)).min(end)),
        };
        let mut reading = Reading::of(chain, row, plan, config.cache.read_piece, token).ending_before(before);
        // A trim would abort the response. A long one is left to that risk, or a slow client could keep space from being freed.
        let is_short = (1..=config.cache.read_piece).contains(&plan.len());
        if let Some(hold) = holds.into_iter().next().filter(|_| is_short) {
            reading = reading.holding(Some(hold));
        }
        Ok(match page {
            Some(Page { first_bytes, .. }) => reading.into_page(first_bytes),
            None => reading,
        })
    }
}

/// The current row of the same incarnation, held so that no trim deletes its chunks.
pub(super) async fn retained(view: &View, query: &Query, row: &StreamRow) -> Result<Held, ReadFailure> {
    let held = view.hold(&query.stream, query.deadline).await?;
    let held = held.filter(|held| held.row.incarnation == row.incarnation && !held.row.is_tombstone);
    held.ok_or_else(|| replication::ReadError::Gone.into())
}

/// The start and the end that a query allows.
fn bounds(
    row: &StreamRow,
    read_from: ReadPosition,
    before: Option<Offset>,
    token: IncarnationToken,
) -> Result<(Offset, Offset), ReadError> {
    let resolve = |position, bound| {
        let planned = plan(row, position, 0).map_err(|refusal| ReadError::Refused { refusal, bound, token });
        planned.map(|plan| plan.start)
    };
    let start = resolve(read_from, Bound::Offset)?;
    let end = resolve(before.map_or(ReadPosition::Now, ReadPosition::At), Bound::Before)?;
    if end < start {
        return Err(ReadError::BeforeBelowOffset { token });
    }
    Ok((start, end))
}
