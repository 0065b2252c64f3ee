//! The next read of a followed stream. It does not borrow the follower, so that it can continue in the background.

use std::sync::Arc;

use net::rt::Instant;
use node_model::stream::{IncarnationToken, Offset, ReadPlan, StreamName, StreamRow};

use crate::service::{error::ReadError, fork_chain::ForkChain, read::Reading, reader::Reader, view::View};

/// The data of a stream from the position of its follower on; possibly none.
pub struct PlannedRead {
    pub(super) reader: Arc<Reader>,
    pub(super) view: View,
    /// The name of the stream, if it is a fork.
    pub(super) fork: Option<StreamName>,
    pub(super) row: Arc<StreamRow>,
    pub(super) token: IncarnationToken,
    pub(super) from: Offset,
}

impl PlannedRead {
    /// The incarnation and the offset at which it starts.
    #[must_use]
    pub fn start(&self) -> (IncarnationToken, Offset) {
        (self.token, self.from)
    }

    /// Whether the follower is at the tail.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.from == self.row.tail
    }

    /// Whether all of the data is in the tail cache.
    #[must_use]
    pub fn is_cached(&self) -> bool {
        self.view
            .recent(self.row.incarnation, self.from, self.row.tail)
            .is_some()
    }

    /// A reading of at most `want_bytes`, which holds about `piece_bytes` at a time. An empty one neither waits nor fails.
    ///
    /// # Errors
    /// If the source of a fork cannot be read.
    pub async fn open(self, want_bytes: u64, piece_bytes: u64) -> Result<Reading, ReadError> {
        let Self {
            reader,
            view,
            fork,
            row,
            token,
            from,
        } = self;
        let plan = ReadPlan::of(&row, from, Offset(from.0.saturating_add(want_bytes)).min(row.tail));
        let chain = match fork.filter(|_| !plan.is_empty()) {
            Some(name) => {
                let deadline = Instant::now() + reader.leaders.config.http.request_deadline;
                Box::pin(reader.fork_chain(&view, &name, &row, from, deadline)).await?
            }
            None => ForkChain::own(view, &row),
        };
        Ok(Reading::of(chain, row, plan, piece_bytes, token))
    }
}

impl ReadError {
    /// Whether the stream may have been deleted or trimmed since it was looked up. Another lookup tells.
    #[must_use]
    pub fn may_be_outdated(&self) -> bool {
        matches!(self, Self::NotFound) || matches!(self, Self::Failed(failure) if failure.gone)
    }
}
