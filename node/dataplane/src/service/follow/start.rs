//! The start of a follower: resolves start offsets, a checkpoint or the positions of a client to a position in every stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{Offset, ReadPosition, StreamName, StreamRow};

use super::{
    Claims, Deleted, FollowError, FollowQuery, Follower, Progress, Resolved, START_WAIT, Selection, Start, Tracked,
    barriers::Required,
    deferred::is_outage,
    resolve::{CONCURRENCY, Resolver, Selected},
};
use crate::service::{
    error::{ReadError, ReadFailure},
    mirror::Mirrors,
    reader::{Reader, Window},
};

/// The streams of a selection.
#[derive(Default)]
struct Lookup {
    selected: Vec<Selected>,
    /// The streams to defer, with the cause.
    unavailable: Vec<(StreamName, ReadError)>,
    /// The groups whose streams were looked up although their barrier has not passed.
    unconfirmed: BTreeSet<GroupId>,
}

impl Start {
    /// Whether the client has a position in some incarnation, and so has certainly followed it before.
    fn has_incarnations(&self) -> bool {
        match self {
            Self::Offsets(..) => false,
            Self::Resume(checkpoint) => !checkpoint.0.is_empty(),
            Self::Positions(positions) => positions.tracked.values().any(|tracked| tracked.token().is_some()),
        }
    }

    /// Whether a stale row of a stream will do, because it shows what the client knows already.
    fn is_confirmed_by(&self, selected: &Selected) -> bool {
        match (selected.from, &selected.found) {
            ((_, token), _) if token != selected.token() => false,
            ((ReadPosition::At(offset), _), Some((row, _))) => offset <= row.tail,
            (_, Some(_)) => selected.reported == Some(Progress::Closed),
            // The client waits for its creation.
            ((ReadPosition::Start, _), None) => match self {
                Self::Positions(positions) => positions.tracked.contains_key(&selected.stream),
                Self::Offsets(..) | Self::Resume(_) => self.may_resume(),
            },
            (_, None) => false,
        }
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
            mut start,
            mut local,
            may_defer,
        } = query;
        let mut follower = Self {
            reader,
            mirrors,
            selection,
            local,
            from_snapshot: matches!(&start, Start::Positions(positions) if positions.from_snapshot),
            unconfirmed: BTreeMap::new(),
            deferred: BTreeMap::new(),
            streams: BTreeMap::new(),
            next_key: 0,
            read_bytes: 0,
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
        let mut lookup = follower.select(&start, local, may_defer, deadline).await?;
        if local && start.may_be_ahead_of(&lookup.selected) {
            local = false;
            lookup = follower.select(&start, local, may_defer, deadline).await?;
        }
        let Lookup {
            mut selected,
            mut unavailable,
            mut unconfirmed,
        } = lookup;
        // A client that tracks its positions takes another token for a deletion, so it converts them itself.
        if let Start::Offsets(offsets, _) = &mut start {
            for (offset, selected) in offsets.iter_mut().zip(&mut selected) {
                follower.resolver().adopt_inherited(selected, deadline).await?;
                *offset = selected.from;
            }
        }
        if local && start.may_resume() {
            unconfirmed = follower.groups();
        }
        follower.unconfirmed = unconfirmed.into_iter().map(|group| (group, None)).collect();
        follower.deleted = start.unmatched(&selected);
        // A stream that was not looked up may still exist.
        follower
            .deleted
            .retain(|(_, name)| !unavailable.iter().any(|(stream, _)| Some(stream) == name.as_ref()));
        selected.retain(
            |Selected { stream, found, .. }| match (found, &mut follower.discovery) {
                (Some((row, token)), Some(discovery)) if start.is_finished(stream, row, *token) => {
                    discovery.insert_finished(stream.name(), row.incarnation, *token);
                    false
                }
                _ => true,
            },
        );
        follower.claim_slots(selected.len() + unavailable.len()).await?;
        unavailable.extend(follower.add_selected(&selected, may_defer, deadline).await?);
        if !unavailable.is_empty() {
            follower.defer(start, unavailable);
        }
        Ok(follower)
    }

    pub(super) fn resolver(&self) -> Resolver {
        Resolver {
            reader: self.reader.clone(),
            renews: self.discovery.is_none(),
        }
    }

    /// Resolves the starts in these streams, and follows them. Returns those to defer.
    async fn add_selected(
        &mut self,
        selected: &[Selected],
        may_defer: bool,
        deadline: Instant,
    ) -> Result<Vec<(StreamName, ReadError)>, FollowError> {
        let (resolver, mut unavailable) = (&self.resolver(), Vec::new());
        let defer_at = may_defer.then(|| Instant::now() + START_WAIT);
        for batch in selected.chunks(CONCURRENCY.get()) {
            let mut resolving = Vec::new();
            for selected in batch {
                resolving.push(limited(defer_at, resolver.resolve(selected, deadline)));
            }
            for (Selected { stream, .. }, resolved) in batch.iter().zip(join_all(resolving).await) {
                match resolved {
                    Ok(Resolved { row, position }) => self.add(stream, row, position),
                    Err(error) if may_defer && is_outage(&error) => unavailable.push((stream.clone(), error)),
                    Err(error) => return Err(FollowError::Stream(stream.clone(), error)),
                }
            }
        }
        Ok(unavailable)
    }

    /// Looks up the streams of the selection. Waits for a group without a quorum only if the first event could otherwise be wrong.
    async fn select(
        &mut self,
        start: &Start,
        local: bool,
        may_defer: bool,
        deadline: Instant,
    ) -> Result<Lookup, FollowError> {
        let mut required = if may_defer || start.has_incarnations() {
            Required::Any
        } else {
            Required::All
        };
        loop {
            let barriers = self.barriers(local, required, deadline).await?;
            let mut lookup = Lookup::default();
            let mut streams = self.names().await?;
            if may_defer {
                streams.retain(|stream| {
                    let error = barriers[&self.group(stream)].as_ref().err();
                    lookup
                        .unavailable
                        .extend(error.map(|error| (stream.clone(), error.clone())));
                    error.is_none()
                });
            } else {
                let failed = barriers.iter().filter(|(_, result)| result.is_err());
                lookup.unconfirmed = failed.map(|(group, _)| *group).collect();
            }
            let (resolver, mut looking_up) = (self.resolver(), Vec::new());
            for (stream, row) in streams.iter().zip(self.live_rows(&streams, deadline).await?) {
                let now_ms = *barriers[&self.group(stream)].as_ref().unwrap_or(&0);
                looking_up.push(resolver.look_up(stream, row, now_ms, deadline));
            }
            let rows = join_all(looking_up).await;
            for (index, (stream, row)) in streams.into_iter().zip(rows).enumerate() {
                let view = self.reader.views.of(self.group(&stream)).until(deadline);
                lookup.selected.push(Selected::new(start, index, stream, view, row?));
            }
            if lookup.unconfirmed.is_empty() || self.can_resume_unconfirmed(start, &lookup) {
                return Ok(lookup);
            }
            debug_assert!(required == Required::Any, "a required group is unconfirmed");
            required = Required::All;
        }
    }

    /// Whether the first event would tell the client nothing that depends on the barriers of the unconfirmed groups.
    fn can_resume_unconfirmed(&self, start: &Start, lookup: &Lookup) -> bool {
        let is_confirmed = |stream: &StreamName| !lookup.unconfirmed.contains(&self.group(stream));
        // A stream that a stale listing lacks is found later, and then read from its beginning.
        let skips_data = matches!(start, Start::Positions(positions) if positions.others != (ReadPosition::Start, Window::default()));
        !(skips_data && self.discovery.is_some())
            && lookup
                .unconfirmed
                .iter()
                .all(|group| self.reader.leaders.groups.admits_local_read(*group))
            && lookup
                .selected
                .iter()
                .all(|one| is_confirmed(&one.stream) || start.is_confirmed_by(one))
            && start
                .unmatched(&lookup.selected)
                .iter()
                .all(|(_, stream)| stream.as_ref().is_some_and(is_confirmed))
    }

    /// The listed streams, or those that have the prefix.
    async fn names(&mut self) -> Result<Vec<StreamName>, FollowError> {
        Ok(match self.selection.clone() {
            Selection::Streams(streams) => streams.to_vec(),
            Selection::Prefix { bucket, prefix } => {
                let names = self.list(&bucket, &prefix).await?;
                names.keys().map(|name| StreamName::from_parts(&bucket, name)).collect()
            }
        })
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
}

/// Gives up on the start of a stream at `until`, if that is set.
async fn limited(
    until: Option<Instant>,
    resolving: impl Future<Output = Result<Resolved, ReadError>>,
) -> Result<Resolved, ReadError> {
    let Some(until) = until else { return resolving.await };
    let result = rt::timeout_at(until, resolving).await;
    result.unwrap_or_else(|rt::Elapsed| {
        Err(ReadFailure::of("timed out reading the data that determines the start").into())
    })
}
