//! Fork chains: where the bytes of a stream are. A fork has its own, and reads the others from the streams it is based on.
//!
//! A fork may be in another group than its source, and this node may have applied more of the one than of the other. So a read of the
//! source's bytes is answered by a replica that has applied the reference that the fork holds, which came after those bytes. They
//! never change, and stay as long as the fork does.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Instant;
use node_model::stream::{ForkBase, Offset, StreamName, StreamRow, group_of};

use super::{
    error::{ReadError, ReadFailure},
    leaders::Leaders,
    view::{TimedRun, View, Views},
};

/// A stream, and the sources that its bytes are read from. Never empty: first the stream itself, then one source after the other.
#[derive(Clone)]
pub(super) struct ForkChain(Vec<Link>);

/// One stream of the chain, with the bytes that are read from it.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) view: View,
    pub(super) incarnation: u64,
    /// One past the last byte that is read from it: where the next younger one begins.
    pub(super) until: Offset,
    /// When it was last written.
    pub(super) written_ms: u64,
    /// Its source, if it is a fork.
    base: Option<Box<ForkBase>>,
}

impl Link {
    fn new(view: View, row: &StreamRow, until: Offset) -> Self {
        Self {
            view,
            incarnation: row.incarnation,
            until,
            written_ms: row.written_ms,
            base: row.base.clone(),
        }
    }

    /// The first byte that is read from it. Equal to `until` if a fork inherits none of its own bytes.
    pub(super) fn start(&self) -> Offset {
        self.base.as_ref().map_or(Offset(0), |base| base.offset.min(self.until))
    }

    /// Limits the ends of appends, and the offset up to which they are known, to the bytes that are read from it.
    fn own_ends(&self, (mut ends, known): (Vec<Offset>, Offset)) -> (Vec<Offset>, Offset) {
        ends.retain(|end| *end < self.until);
        if known >= self.until {
            ends.push(self.until);
        }
        (ends, known.min(self.until))
    }
}

impl ForkChain {
    /// Extends the chain of a stream back to the source that has the byte at `from`.
    ///
    /// # Errors
    /// When this node has not caught up in time, or the stream was deleted.
    pub(super) async fn extend(
        &mut self,
        leaders: &Leaders,
        views: &Views,
        stream: &StreamName,
        from: Offset,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        while let Some(oldest) = self.0.last().filter(|oldest| from < oldest.start())
            && let Some(base) = &oldest.base
        {
            let until = oldest.start();
            // Boxed: few streams are forks.
            let Some((view, source)) = Box::pin(Self::source(leaders, views, base, deadline)).await? else {
                return Err(Box::pin(lost(leaders, &self.0[0], stream, deadline)).await);
            };
            self.0.push(Link::new(view, &source, until));
        }
        Ok(())
    }

    /// What a fork is based on, with all bytes it may need.
    pub(super) async fn source(
        leaders: &Leaders,
        views: &Views,
        base: &ForkBase,
        deadline: Instant,
    ) -> Result<Option<(View, Arc<StreamRow>)>, ReadError> {
        let group = group_of(&base.source, leaders.groups.count());
        leaders
            .wait_applied(group, base.reference_index, Instant::now(), deadline)
            .await?;
        let view = views.of(group);
        debug_assert!(
            !leaders.groups.may_miss(group, base.reference_index),
            "the source of a fork is read before its reference {} is applied",
            base.reference_index
        );
        let row = view.until(deadline).row(&base.source).await?;
        let row = row.filter(|row| row.incarnation == base.incarnation);
        Ok(row.map(|row| (view, row)))
    }
}

/// A source stays as long as its fork does: if it is missing, the fork was deleted since it was looked up, or the index is wrong.
///
/// A fork is deleted before its reference is released, but a replica of its group may lag. So this comes after a barrier.
async fn lost(leaders: &Leaders, fork: &Link, stream: &StreamName, deadline: Instant) -> ReadError {
    let group = group_of(stream, leaders.groups.count());
    if let Err(error) = leaders.barrier(group, deadline).await {
        return error;
    }
    match fork.view.until(deadline).row(stream).await {
        Ok(Some(now)) if now.incarnation == fork.incarnation => {
            tracing::error!(%stream, "fork source is missing from the index");
            ReadFailure::of("the source of this fork is missing from the index").into()
        }
        Ok(_) => ReadError::NotFound,
        Err(failure) => failure.into(),
    }
}

impl ForkChain {
    /// The link that has this byte.
    pub(super) fn of(&self, at: Offset) -> &Link {
        let oldest = self.0.iter().rev().find(|link| at < link.until);
        oldest.unwrap_or(&self.0[0])
    }

    /// The links, from the oldest source to the stream itself.
    pub(super) fn oldest_first(&self) -> impl Iterator<Item = &Link> {
        self.0.iter().rev()
    }

    /// The chain of a stream without its sources.
    pub(super) fn own(view: View, row: &StreamRow) -> Self {
        Self(vec![Link::new(view, row, Offset(u64::MAX))])
    }

    /// A chain of one incarnation.
    pub(super) fn alone(view: View, incarnation: u64) -> Self {
        Self(vec![Link {
            view,
            incarnation,
            until: Offset(u64::MAX),
            written_ms: 0,
            base: None,
        }])
    }

    /// Where appends end, the next ones from `from` on, and up to where that is all of them. Where a fork begins counts as an end,
    /// also in the middle of an append of its source.
    pub(super) async fn ends(&self, from: Offset, to: Offset) -> Result<(Vec<Offset>, Offset), ReadFailure> {
        let link = self.of(from);
        let found = link.view.append_ends(link.incarnation, from, to.min(link.until));
        Ok(link.own_ends(found.await?))
    }

    /// The same ends without waiting; none if another node would have to be asked, or they are gone.
    pub(super) fn ends_at_hand(&self, from: Offset, to: Offset) -> Vec<Offset> {
        let link = self.of(from);
        let found = link
            .view
            .append_ends_at_hand(link.incarnation, from, to.min(link.until));
        found.map(|found| link.own_ends(found).0).unwrap_or_default()
    }

    /// The commit times of the bytes from `from` on, at most up to `to`: at least one run.
    pub(super) async fn times(&self, from: Offset, to: Offset) -> Result<Vec<TimedRun>, ReadFailure> {
        let link = self.of(from);
        link.view.times(link.incarnation, from, to.min(link.until)).await
    }

    /// The same without waiting; none if another node would have to be asked, or they are gone.
    pub(super) fn times_at_hand(&self, from: Offset, to: Offset) -> Vec<TimedRun> {
        let link = self.of(from);
        link.view.times_at_hand(link.incarnation, from, to.min(link.until))
    }

    /// The bytes from `at` up to `to`, if one stream has all of them, in memory.
    pub(super) fn recent(&self, at: Offset, to: Offset) -> Option<Vec<Bytes>> {
        let link = self.of(at);
        if to > link.until {
            return None;
        }
        link.view.recent(link.incarnation, at, to)
    }

    /// The bytes from `at` on, in pieces: at least one byte, at most up to `to`, and at most about a MiB.
    pub(super) async fn read(&self, at: Offset, to: Offset) -> Result<Vec<Bytes>, ReadFailure> {
        let link = self.of(at);
        link.view.read(link.incarnation, at, to.min(link.until)).await
    }

    /// Whether a message ends at `at`, which is past the beginning. Messages end with the byte `end`.
    pub(super) async fn ends_message(&self, at: Offset, end: u8) -> Result<bool, ReadFailure> {
        let last = Offset(at.0 - 1);
        let pieces = match self.recent(last, at) {
            Some(pieces) => pieces,
            // Where an append ends, a message does, too: the byte itself may be in the object store.
            None if self.ends_append(at).await? => return Ok(true),
            None => self.read(last, at).await?,
        };
        Ok(pieces.first().and_then(|piece| piece.first()) == Some(&end))
    }

    /// Whether an append ends at `at`, which is past the beginning.
    async fn ends_append(&self, at: Offset) -> Result<bool, ReadFailure> {
        let last = Offset(at.0 - 1);
        let link = self.of(last);
        let end = link.view.append_end(link.incarnation, last);
        Ok(end.await? == Some(at))
    }

    /// Where the append ends that has the byte at `at`, or the part of it that the fork has.
    pub(super) async fn append_end(&self, at: Offset) -> Result<Option<Offset>, ReadFailure> {
        let link = self.of(at);
        let end = link.view.append_end(link.incarnation, at).await?;
        Ok(end.map(|end| end.min(link.until)))
    }
}
