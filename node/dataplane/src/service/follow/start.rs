//! The start of a follower: resolves start offsets, a checkpoint or the positions of a client to a position in every stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use net::rt::{Instant, Quantum};

use super::{Checkpoint, Claims, Deleted, FollowError, Follower, Position, Progress, Selection, live_row};
use crate::{
    ids::GroupId,
    service::{
        error::{Bound, ReadError},
        mirror::Mirrors,
        read::{Identity, MESSAGE_END, Reading},
        reader::{Query, Reader, Window},
        view::View,
    },
    stream::{IncarnationToken, Offset, ReadPosition, StreamName, StreamRow},
};

/// Streams that are resolved at once. Each may read a window of data, from the object store if it is cold.
const CONCURRENCY: Quantum = Quantum::new(1..=16);

/// A start offset, and the incarnation that it belongs to if it is qualified.
pub type StartOffset = (ReadPosition, Option<IncarnationToken>);

/// Where a follower starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// One offset for all streams, or one per listed stream. The window applies to those that are [`ReadPosition::Start`].
    Offsets(Vec<StartOffset>, Window),
    /// After the event with this id.
    Resume(Checkpoint),
    /// Where a client says that it is.
    Positions(Positions),
}

/// The start of a client that tracks its positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Positions {
    pub tracked: BTreeMap<StreamName, Tracked>,
    /// The start in all other streams. The window applies if it is [`ReadPosition::Start`].
    pub others: (ReadPosition, Window),
    /// Whether a stream that is read from its beginning, or was trimmed, continues at its snapshot.
    pub from_snapshot: bool,
}

/// What a client knows of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracked {
    /// It continues here.
    At(StartOffset),
    /// It has read this closed incarnation to its end.
    Finished(IncarnationToken),
}

impl Tracked {
    fn token(self) -> Option<IncarnationToken> {
        match self {
            Self::At((_, token)) => token,
            Self::Finished(token) => Some(token),
        }
    }
}

/// A request to follow streams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowQuery {
    pub selection: Selection,
    pub start: Start,
    /// Whether this node's own state will do.
    pub local: bool,
}

/// A selected stream, and where the client starts in it.
struct Selected {
    stream: StreamName,
    view: View,
    found: Option<(Arc<StreamRow>, Identity)>,
    from: StartOffset,
    /// Applies if `from` is the beginning.
    window: Window,
    /// What the client has already been told.
    reported: Option<Progress>,
}

/// Where a follower starts in a stream.
#[derive(Default)]
struct Resolved {
    /// A row that reaches the position. `None`: the stream is looked up again.
    row: Option<Arc<StreamRow>>,
    /// `None`: the stream is read from its beginning.
    position: Option<Position>,
}

impl Start {
    /// The start in the stream at `index` of the selection, whose current incarnation has this token.
    fn of(
        &self,
        index: usize,
        stream: &StreamName,
        current: Option<IncarnationToken>,
    ) -> (StartOffset, Window, Option<Progress>) {
        let at = |offset| (offset, Window::default(), None);
        match self {
            Self::Offsets(offsets, window) => {
                let offset = offsets.get(index).or(offsets.first());
                (offset.copied().unwrap_or((ReadPosition::Start, None)), *window, None)
            }
            Self::Resume(checkpoint) => match current.and_then(|token| checkpoint.0.get(&token)) {
                Some((next, progress)) => ((ReadPosition::At(*next), current), Window::default(), Some(*progress)),
                None => at((ReadPosition::Start, None)),
            },
            Self::Positions(Positions { tracked, others, .. }) => match tracked.get(stream) {
                Some(Tracked::At(offset)) => at(*offset),
                Some(Tracked::Finished(token)) => at((ReadPosition::Now, Some(*token))),
                None => ((others.0, None), others.1, None),
            },
        }
    }

    /// Whether the client has read this closed stream to its end.
    fn is_finished(&self, stream: &StreamName, row: &StreamRow, token: IncarnationToken) -> bool {
        let Self::Positions(positions) = self else { return false };
        row.closed.is_some() && positions.tracked.get(stream) == Some(&Tracked::Finished(token))
    }

    /// Whether the client may have followed these streams before.
    #[must_use]
    pub fn may_resume(&self) -> bool {
        !matches!(self, Self::Offsets(..))
    }

    /// The incarnations that the client has, and that these streams do not have.
    fn unmatched(&self, selected: &[Selected]) -> Vec<Deleted> {
        let known: BTreeSet<_> = match self {
            Self::Offsets(offsets, _) => offsets.iter().filter_map(|(_, token)| *token).collect(),
            Self::Resume(checkpoint) => checkpoint.0.keys().copied().collect(),
            Self::Positions(positions) => {
                let current: BTreeMap<_, _> = selected.iter().map(|one| (&one.stream, one.token())).collect();
                let gone = |(stream, tracked): (&StreamName, &Tracked)| {
                    let token = tracked.token()?;
                    (current.get(stream) != Some(&Some(token))).then(|| (token, Some(stream.clone())))
                };
                return positions.tracked.iter().filter_map(gone).collect();
            }
        };
        let current: BTreeSet<_> = selected.iter().filter_map(Selected::token).collect();
        known.difference(&current).map(|token| (*token, None)).collect()
    }

    /// Whether the client may have seen a later state than this one.
    fn may_be_ahead_of(&self, selected: &[Selected]) -> bool {
        let is_ahead = |selected: &Selected| match (selected.from, &selected.found) {
            ((ReadPosition::At(offset), _), Some((row, _))) => offset > row.tail,
            ((ReadPosition::At(offset), _), None) => offset > Offset(0),
            // The client may have seen the deletion of a stream in which it has no position.
            ((ReadPosition::Start, _), Some(_)) => self.may_resume() && selected.window == Window::default(),
            // Or the end of a stream that is still open here.
            ((ReadPosition::Now, token), Some((row, _))) => {
                self.may_resume() && token.is_some() && row.closed.is_none()
            }
            (_, None) => false,
        };
        selected.iter().any(is_ahead) || !self.unmatched(selected).is_empty()
    }
}

impl Selected {
    fn token(&self) -> Option<IncarnationToken> {
        self.found.as_ref().map(|(_, identity)| identity.token)
    }
}

impl Follower {
    /// Starts to follow streams. All of them are queued.
    ///
    /// # Errors
    /// If there are too many streams or waiters, an offset is invalid, or the streams cannot be read.
    pub async fn start(
        reader: Arc<Reader>,
        mirrors: Arc<Mirrors>,
        query: FollowQuery,
        claims: Claims,
        deadline: Instant,
    ) -> Result<Self, FollowError> {
        let FollowQuery {
            selection,
            start,
            mut local,
        } = query;
        let mut follower = Self {
            reader,
            mirrors,
            selection,
            local,
            from_snapshot: matches!(&start, Start::Positions(positions) if positions.from_snapshot),
            needs_barrier: false,
            streams: BTreeMap::new(),
            next_key: 0,
            ready: Arc::default(),
            discovery: None,
            deleted: Vec::new(),
            claims,
        };
        if let Start::Positions(positions) = &start {
            follower.claim_memory(positions.tracked.len(), 0).await?;
        }
        // Before the listing, so that every stream is listed or reported as created.
        follower.watch_prefix(matches!(start, Start::Positions(_))).await?;
        let mut selected = follower.select(&start, local, deadline).await?;
        if local && start.may_be_ahead_of(&selected) {
            local = false;
            selected = follower.select(&start, local, deadline).await?;
        }
        follower.needs_barrier = local && start.may_resume();
        follower.deleted = start.unmatched(&selected);
        selected.retain(
            |Selected { stream, found, .. }| match (found, &mut follower.discovery) {
                (Some((row, identity)), Some(discovery)) if start.is_finished(stream, row, identity.token) => {
                    discovery.insert_finished(stream.name(), row.incarnation, identity.token);
                    false
                }
                _ => true,
            },
        );
        follower.claim_slots(selected.len()).await?;
        for batch in selected.chunks(CONCURRENCY.get()) {
            let mut resolving = Vec::new();
            for selected in batch {
                resolving.push(follower.resolve(selected, deadline));
            }
            for (Selected { stream, .. }, resolved) in batch.iter().zip(join_all(resolving).await) {
                let Resolved { row, position } =
                    resolved.map_err(|error| FollowError::Stream(stream.clone(), error))?;
                follower.add(stream, row, position);
            }
        }
        Ok(follower)
    }

    /// Looks up the streams of the selection.
    async fn select(&mut self, start: &Start, local: bool, deadline: Instant) -> Result<Vec<Selected>, FollowError> {
        let leaders_ms = self.prepare_read(local, deadline).await?;
        let streams: Vec<StreamName> = match self.selection.clone() {
            Selection::Streams(streams) => streams.to_vec(),
            Selection::Prefix { bucket, prefix } => {
                let names = self.list(&bucket, &prefix).await?;
                names.keys().map(|name| StreamName::from_parts(&bucket, name)).collect()
            }
        };
        let mut looking_up = Vec::new();
        for (stream, row) in streams.iter().zip(self.live_rows(&streams, deadline).await?) {
            let now_ms = leaders_ms.get(&self.group(stream)).copied().unwrap_or(0);
            looking_up.push(self.look_up(stream, row, now_ms, deadline));
        }
        let rows = join_all(looking_up).await;
        let mut selected = Vec::with_capacity(streams.len());
        for (index, (stream, row)) in streams.into_iter().zip(rows).enumerate() {
            let view = self.reader.views.of(self.group(&stream)).until(deadline);
            let found = row?.map(|row| {
                let identity = Identity::of(&view, &stream, &row);
                (row, identity)
            });
            let (from, window, reported) = start.of(index, &stream, found.as_ref().map(|(_, identity)| identity.token));
            let is_finished = found
                .as_ref()
                .is_some_and(|(row, identity)| start.is_finished(&stream, row, identity.token));
            let reported = reported.or(is_finished.then_some(Progress::Closed));
            selected.push(Selected {
                stream,
                view,
                found,
                from,
                window,
                reported,
            });
        }
        Ok(selected)
    }

    /// The rows of the streams that exist as of the read floors, with few queries per group.
    async fn live_rows(
        &self,
        streams: &[StreamName],
        deadline: Instant,
    ) -> Result<Vec<Option<Arc<StreamRow>>>, ReadError> {
        let mut by_group: BTreeMap<GroupId, (Vec<usize>, Vec<StreamName>)> = BTreeMap::new();
        for (index, stream) in streams.iter().enumerate() {
            let (indexes, names) = by_group.entry(self.group(stream)).or_default();
            indexes.push(index);
            names.push(stream.clone());
        }
        let mut queries = Vec::new();
        for (group, (indexes, names)) in by_group {
            let view = self.reader.views.of(group).until(deadline);
            queries.push(async move { (indexes, view.timed_rows(&names).await) });
        }
        let mut live = vec![None; streams.len()];
        for (indexes, found) in join_all(queries).await {
            let (rows, now_ms) = found?;
            for (index, row) in indexes.into_iter().zip(rows) {
                live[index] = row.filter(|row| !row.is_tombstone && !row.is_expired(now_ms));
            }
        }
        Ok(live)
    }

    /// The row of a stream at the leader's time, which is 0 for a local read. A listed stream has its TTL renewed.
    async fn look_up(
        &self,
        stream: &StreamName,
        row: Option<Arc<StreamRow>>,
        leaders_ms: u64,
        deadline: Instant,
    ) -> Result<Option<Arc<StreamRow>>, ReadError> {
        let Some(row) = row else {
            return Ok(None);
        };
        let renews = self.discovery.is_none();
        // Both go through the log. Boxed, because few streams need them.
        let found = if renews && row.needs_ttl_renewal(leaders_ms) {
            let used = Box::pin(self.reader.used(stream, false, deadline)).await;
            used.map(|(_, row)| row)
        } else if row.is_expired(leaders_ms) {
            Box::pin(self.reader.look(stream, false, deadline)).await
        } else {
            if renews && leaders_ms == 0 && row.lifetime.ttl_ms().is_some() {
                self.reader.renew_later(stream);
            }
            Ok(row)
        };
        match found {
            Err(ReadError::NotFound | ReadError::Gone) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Resolves the start in a stream.
    async fn resolve(&self, selected: &Selected, deadline: Instant) -> Result<Resolved, ReadError> {
        let (stream, (read_from, expected)) = (&selected.stream, selected.from);
        let Some((row, identity)) = &selected.found else {
            return Ok(Resolved::default());
        };
        let beginning = || Resolved {
            row: Some(row.clone()),
            position: None,
        };
        if expected.is_some_and(|expected| expected != identity.token) {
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
        let renews = self.discovery.is_none();
        let keep_alive = renews.then(|| self.reader.keep_alive(stream, row.lifetime)).flatten();
        let mut position = Position::new(row, *identity, next, keep_alive);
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
    let is_gone = matches!(error, ReadError::NotFound) || matches!(error, ReadError::Failed(failure) if failure.gone);
    let is_same = |now: Arc<StreamRow>| (now.incarnation, now.earliest) == (row.incarnation, row.earliest);
    is_gone
        && live_row(&selected.view, &selected.stream)
            .await
            .is_ok_and(|now| !now.is_some_and(is_same))
}
