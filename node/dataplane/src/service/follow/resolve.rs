//! Resolves the start of a follower in one stream.

use std::sync::Arc;

use net::rt::{Instant, Quantum};
use node_model::stream::{IncarnationToken, ReadPosition, StreamName, StreamRow, group_of};

use super::{Position, Progress, Resolved, Start, StartOffset};
use crate::service::{
    Expected,
    error::{Bound, ReadError, ReadFailure},
    read::{MESSAGE_END, Reading},
    reader::{Query, Reader, Window},
    view::View,
};

/// Streams that are resolved at once. Each may read a window of data, from the object store if it is cold.
pub(super) const CONCURRENCY: Quantum = Quantum::new(1..=16);

/// A selected stream, and where the client starts in it.
pub(super) struct Selected {
    pub(super) stream: StreamName,
    pub(super) view: View,
    pub(super) found: Option<(Arc<StreamRow>, IncarnationToken)>,
    pub(super) from: StartOffset,
    /// Applies if `from` is the beginning.
    pub(super) window: Window,
    /// What the client has already been told.
    pub(super) reported: Option<Progress>,
}

impl Selected {
    /// The stream at `index` of the selection, with its row if it exists.
    pub(super) fn new(
        start: &Start,
        index: usize,
        stream: StreamName,
        view: View,
        row: Option<Arc<StreamRow>>,
    ) -> Self {
        let found = row.map(|row| {
            let token = view.token(&stream, &row);
            (row, token)
        });
        let (from, window, reported) = start.of(index, &stream, found.as_ref().map(|(_, token)| *token));
        let is_finished = found
            .as_ref()
            .is_some_and(|(row, token)| start.is_finished(&stream, row, *token));
        let reported = reported.or(is_finished.then_some(Progress::Closed));
        Self {
            stream,
            view,
            found,
            from,
            window,
            reported,
        }
    }

    pub(super) fn token(&self) -> Option<IncarnationToken> {
        self.found.as_ref().map(|(_, token)| *token)
    }
}

/// Looks up streams, and resolves the starts in them.
pub(super) struct Resolver {
    pub(super) reader: Arc<Reader>,
    /// Whether following renews the TTL of a stream.
    pub(super) renews: bool,
}

impl Resolver {
    /// Looks up one stream of a client that tracks its positions, after a barrier.
    pub(super) async fn select_alone(
        &self,
        start: &Start,
        stream: &StreamName,
        deadline: Instant,
    ) -> Result<Selected, ReadError> {
        let group = group_of(stream, self.reader.leaders.groups.count());
        let row = match self.reader.row_to_read(stream, false, deadline).await {
            Err(ReadError::NotFound | ReadError::Gone) => None,
            found => Some(found?.1),
        };
        Ok(Selected::new(
            start,
            0,
            stream.clone(),
            self.reader.views.of(group),
            row,
        ))
    }

    /// The row of a stream at the leader's time, which is 0 for a local read. A listed stream has its TTL renewed.
    pub(super) async fn look_up(
        &self,
        stream: &StreamName,
        row: Option<Arc<StreamRow>>,
        leaders_ms: u64,
        deadline: Instant,
    ) -> Result<Option<Arc<StreamRow>>, ReadError> {
        let Some(row) = row else {
            return Ok(None);
        };
        // Both go through the log. Boxed, because few streams need them.
        let found = if self.renews && row.needs_ttl_renewal(leaders_ms) {
            let used = Box::pin(self.reader.row_to_read(stream, false, deadline)).await;
            used.map(|(_, row)| row)
        } else if row.is_expired(leaders_ms) {
            Box::pin(self.reader.current_row(stream, false, deadline)).await
        } else {
            if self.renews && leaders_ms == 0 && row.lifetime.ttl_ms().is_some() {
                self.reader.renew_later(stream);
            }
            Ok(row)
        };
        match found {
            Err(ReadError::NotFound | ReadError::Gone) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Gives a start offset the token of its stream, if that has inherited it as a fork or a copy.
    pub(super) async fn adopt_inherited(&self, selected: &mut Selected, deadline: Instant) -> Result<(), ReadError> {
        let (Some((row, current)), (position, token @ Some(_))) = (&selected.found, selected.from) else {
            return Ok(());
        };
        let expected = Expected::default().at(position, token);
        match self.reader.check(expected, row, *current, deadline).await {
            Ok(()) => selected.from.1 = Some(*current),
            Err(ReadError::IncarnationMismatch { .. } | ReadError::NotFound) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Resolves the start in a stream.
    pub(super) async fn resolve(&self, selected: &Selected, deadline: Instant) -> Result<Resolved, ReadError> {
        let (stream, (read_from, expected)) = (&selected.stream, selected.from);
        let Some((row, token)) = &selected.found else {
            return Ok(Resolved::default());
        };
        let beginning = || Resolved {
            row: Some(row.clone()),
            position: None,
        };
        if expected.is_some_and(|expected| expected != *token) {
            return Ok(beginning());
        }
        let query = Query {
            window: selected.window,
            ..Query::new(stream.clone(), read_from, true, deadline)
        };
        let mut newest = row.clone();
        let next = match read_from {
            ReadPosition::Start if !query.selects_start() => return Ok(beginning()),
            ReadPosition::Now => row.tail,
            // A trimmed offset is reported in an event.
            ReadPosition::At(offset) if offset <= row.earliest || offset == row.tail => offset,
            ReadPosition::Start | ReadPosition::At(_) => match self.plan_start(&query, selected, row).await {
                Ok(reading) => {
                    // A window is resolved on the current row. A mirror may not have that yet.
                    newest = Arc::new(reading.row().clone());
                    reading.plan().start
                }
                // The stream was deleted or trimmed meanwhile. The first update reports that.
                Err(error) => match (is_overtaken(&error, selected, row).await, read_from) {
                    (true, ReadPosition::At(offset)) => offset,
                    // With the outdated row, a node without the replica would send cached data from before the window.
                    (true, _) => return Ok(Resolved::default()),
                    (false, _) => return Err(error),
                },
            },
        };
        let keep_alive = self
            .renews
            .then(|| self.reader.keep_alive(stream, row.lifetime))
            .flatten();
        let mut position = Position::new(row, *token, next, keep_alive);
        (position.reported, position.is_known) = (selected.reported, expected.is_some());
        Ok(Resolved {
            row: Some(newest),
            position: Some(position),
        })
    }

    /// An empty reading at the start of a query, validated as for a read of one stream.
    async fn plan_start(&self, query: &Query, selected: &Selected, row: &Arc<StreamRow>) -> Result<Reading, ReadError> {
        let mut reading = self.reader.plan(query, selected.view.clone(), row.clone()).await?;
        reading.limit(0);
        if !query.selects_start() && row.is_json() && !reading.align(MESSAGE_END).await? {
            let (bound, token) = (Bound::Offset, reading.token());
            return Err(ReadError::InsideMessage { bound, token });
        }
        Ok(reading)
    }
}

/// Whether a read failed because its stream was deleted or trimmed since it had this row.
async fn is_overtaken(error: &ReadError, selected: &Selected, row: &StreamRow) -> bool {
    let is_same = |now: Arc<StreamRow>| (now.incarnation, now.earliest) == (row.incarnation, row.earliest);
    error.may_be_outdated()
        && live_row(&selected.view, &selected.stream)
            .await
            .is_ok_and(|now| !now.is_some_and(is_same))
}

/// The row of a stream that exists as of the read floor.
async fn live_row(view: &View, stream: &StreamName) -> Result<Option<Arc<StreamRow>>, ReadFailure> {
    let (row, now_ms) = view.timed_row(stream).await?;
    Ok(row.filter(|row| !row.is_tombstone && !row.is_expired(now_ms)))
}
