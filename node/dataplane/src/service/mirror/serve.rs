//! The replica's side of a mirror. A held request counts as one waiting reader.
//!
//! A replica that cannot hold a request, because it is stale, full or shutting down, still responds with any news. Otherwise it
//! rejects the request, and the caller tries another.

use std::{future::poll_fn, io, sync::Arc};

use bytes::Bytes;
use net::rt::{self, Either, Instant, Quantum};
use node_membership::peer::NotExecuted;
use node_model::ids::GroupId;
use node_model::stream::{Offset, StreamName, StreamPosition, StreamRow, group_of};
use node_policy::budget::{Claim, ClientId, Holder};
use node_raftstore::replication::GroupView;

use super::{
    HOLD, Mirrors, STALE_TIMEOUT,
    wire::{Malformed, PrefixNews, Request, Run, StreamNews, Subject},
};

/// The most stream data in a response. Readers fetch more than this by queries.
const DATA_BYTES_MAX: Quantum = Quantum::new(128..=512 * 1024);

/// The most names in a response.
const NAMES_MAX: Quantum = Quantum::new(1..=1024);

/// Rows that are listed at once.
const ROWS: Quantum = Quantum::new(1..=256);

/// Why a request is rejected.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("the stream belongs to another group")]
    WrongGroup,
    #[error("this node has no replica of the group")]
    NoReplica,
    #[error("the replica on this node is stale")]
    Stale,
    #[error("too many waiting readers (http.max_waiters)")]
    TooManyWaiters,
    #[error("this node is shutting down")]
    ShuttingDown,
    #[error("read failed: {0}")]
    Io(#[from] io::Error),
}

impl Mirrors {
    /// Handles [`Message::Wait`](node_membership::peer::Message::Wait).
    pub async fn answer(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        // Boxed to keep the futures of other peer requests small.
        let response = Box::pin(self.respond(group, payload)).await;
        response.map_err(|rejection| NotExecuted(rejection.to_string()))
    }

    async fn respond(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, Rejection> {
        let Request { minimum, subject } = Request::decode(&payload)?;
        // It shares the connection's read buffer.
        drop(payload);
        self.wait_for_minimum(group, minimum).await?;
        match subject {
            Subject::Stream { stream, .. } if group_of(&stream, self.leaders.groups.count()) != group => {
                Err(Rejection::WrongGroup)
            }
            Subject::Stream { stream, known, holds } => {
                Ok(self.stream_news(group, &stream, known, holds).await?.encode())
            }
            Subject::Prefix { bucket, prefix, since } => {
                Ok(self.prefix_news(group, &bucket, &prefix, since).await?.encode())
            }
        }
    }

    async fn wait_for_minimum(&self, group: GroupId, minimum: u64) -> Result<(), Rejection> {
        let groups = &self.leaders.groups;
        if !groups.is_local(group) || !groups.serves_local_reads(group) {
            return Err(Rejection::NoReplica);
        }
        if groups.view(group).applied_next() >= minimum {
            return Ok(());
        }
        match rt::timeout(STALE_TIMEOUT, groups.wait_applied(group, minimum - 1)).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Rejection::Stale),
        }
    }

    /// The slot of a held request, if there is one.
    async fn claim_slot(&self, holder: &Arc<Holder>) -> Option<Claim> {
        let mut slot = self.waiters.slots.claim(ClientId::PEERS).held_by(holder);
        slot.resize(1).await.is_ok().then_some(slot)
    }

    /// Waits for a notification, for at most [`STALE_TIMEOUT`]. Fails if none came and none may come.
    async fn hold(&self, group: GroupId, holder: &Holder, notified: impl Future<Output = ()>) -> Result<(), Rejection> {
        if self.waiters.is_over() {
            return Err(Rejection::ShuttingDown);
        }
        match rt::timeout(STALE_TIMEOUT, rt::race(notified, holder.revoked())).await {
            Ok(Either::Right(())) => Err(Rejection::TooManyWaiters),
            Err(rt::Elapsed) if self.leaders.is_group_stale(group) => Err(Rejection::Stale),
            _ => Ok(()),
        }
    }

    async fn stream_news(
        &self,
        group: GroupId,
        stream: &StreamName,
        known: Option<StreamPosition>,
        holds: bool,
    ) -> Result<StreamNews, Rejection> {
        let until = Instant::now() + HOLD;
        let holder = Arc::default();
        let slot = self.claim_slot(&holder).await;
        let mut waiter = slot.as_ref().map(|_| self.waiters.wait(group, stream));
        loop {
            if let Some(waiter) = &mut waiter {
                waiter.last_change();
            }
            let observed_row = self.local_row(group, stream, 0)?.ok_or(Rejection::NoReplica)?;
            // The request cannot carry these fields, which never change without the rest of the position.
            let position = observed_row.position().map(|position| StreamPosition {
                close_reason: None,
                idle_timeout_s: None,
                ..position
            });
            if !holds || position != known || Instant::now() >= until {
                let view = self.leaders.groups.view(group);
                let row = observed_row.live_row().filter(|_| holds || known.is_some());
                let runs = row.and_then(|row| new_runs(&view, row, known)).unwrap_or_default();
                return Ok(StreamNews { observed_row, runs });
            }
            let waiter = waiter.as_mut().ok_or(Rejection::TooManyWaiters)?;
            self.hold(group, &holder, waiter.change()).await?;
        }
    }

    async fn prefix_news(
        &self,
        group: GroupId,
        bucket: &str,
        prefix: &str,
        since: u64,
    ) -> Result<PrefixNews, Rejection> {
        let until = Instant::now() + HOLD;
        let holder = Arc::default();
        let slot = self.claim_slot(&holder).await;
        let waiter = slot
            .as_ref()
            .map(|_| self.waiters.wait_for_prefix(bucket, prefix, NAMES_MAX.get()));
        let news = self.list_created(group, bucket, prefix, since).await?;
        if news.names.as_ref().is_none_or(|names| !names.is_empty()) {
            return Ok(news);
        }
        let waiter = waiter.ok_or(Rejection::TooManyWaiters)?;
        let groups = self.leaders.groups.count();
        let is_in_group = |name: &str| group_of(&StreamName::from_parts(bucket, name), groups) == group;
        while Instant::now() < until {
            self.hold(group, &holder, poll_fn(|cx| waiter.poll_created(cx.waker())))
                .await?;
            if waiter.take().may_include(is_in_group) {
                return self.list_created(group, bucket, prefix, news.since).await;
            }
        }
        Ok(news)
    }

    async fn list_created(
        &self,
        group: GroupId,
        bucket: &str,
        prefix: &str,
        since: u64,
    ) -> Result<PrefixNews, Rejection> {
        let groups = &self.leaders.groups;
        let local = groups.begin_local_read(group).ok_or(Rejection::NoReplica)?;
        let view = groups.view(group);
        let before = view.applied_next();
        let names = if before > since {
            let (view, bucket, prefix) = (view.clone(), bucket.to_owned(), prefix.to_owned());
            let listing = rt::blocking(move || created_since(&view, &bucket, &prefix, since));
            listing.await.map_err(io::Error::other)??
        } else {
            Some(Vec::new())
        };
        let news = PrefixNews {
            names,
            since: before,
            applied_next: view.applied_next(),
        };
        local.finish(news).ok_or(Rejection::NoReplica)
    }
}

/// The bytes after a position, if they are few and in memory.
fn new_runs(view: &GroupView, row: &StreamRow, known: Option<StreamPosition>) -> Option<Vec<Run>> {
    let known = known.filter(|known| known.incarnation == row.incarnation);
    let mut from = known.map_or(row.earliest, |known| known.tail.max(row.earliest));
    if row.tail.0.checked_sub(from.0)? > DATA_BYTES_MAX.get_u64() {
        return None;
    }
    let mut pieces = view.recent(row.incarnation, from, row.tail)?;
    let mut data = match pieces.len() {
        1 => pieces.remove(0),
        _ => pieces.concat().into(),
    };
    let mut runs = Vec::new();
    for (end, time_ms) in commit_times(view, row, from)? {
        let bytes = data.split_to((end.0 - from.0) as usize);
        runs.push(Run { from, bytes, time_ms });
        from = end;
    }
    Some(runs)
}

/// Divides the bytes from `from` to the tail by their commit times: the end and the time of each run. Only envelopes need times.
fn commit_times(view: &GroupView, row: &StreamRow, mut from: Offset) -> Option<Vec<(Offset, Option<u64>)>> {
    if from < row.tail && !row.is_json() {
        return Some(vec![(row.tail, None)]);
    }
    let mut runs: Vec<(Offset, Option<u64>)> = Vec::new();
    while from < row.tail {
        let (appends, _) = view.append_times(row.incarnation, from, row.tail).ok()?;
        from = appends.last()?.0;
        // In the object store, a chunk may hold later appends, too.
        for (end, time_ms) in appends.into_iter().filter(|(end, _)| *end <= row.tail) {
            match runs.last_mut() {
                Some(last) if last.1 == time_ms => last.0 = end,
                _ => runs.push((end, time_ms)),
            }
        }
    }
    Some(runs)
}

/// The names with a prefix of the streams that were created at log index `since` or later; `None` if there are too many. Blocks.
fn created_since(view: &GroupView, bucket: &str, prefix: &str, since: u64) -> io::Result<Option<Vec<String>>> {
    let mut names = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let rows = view.list(bucket, prefix, after.as_deref(), ROWS.get())?;
        let is_last = rows.len() < ROWS.get();
        after = rows.last().map(|(name, _)| name.clone());
        // An incarnation is the index of the entry that created the stream.
        let is_new = |(_, row): &(String, StreamRow)| row.incarnation >= since && !row.is_tombstone;
        names.extend(rows.into_iter().filter(is_new).map(|(name, _)| name));
        if names.len() > NAMES_MAX.get() {
            return Ok(None);
        }
        if is_last {
            return Ok(Some(names));
        }
    }
}
