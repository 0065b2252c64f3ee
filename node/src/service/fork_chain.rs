//! Fork chains: where the bytes of a stream are. A fork has its own, and reads the others from the streams it is based on.
//!
//! A fork may be in another group than its source, and this node may have applied more of the one than of the other. So a read of the
//! source's bytes first waits until this node has applied the reference that the fork holds, which came after those bytes. They never
//! change, and stay as long as the fork does.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Instant;

use super::{
    error::{Broken, ReadError},
    reader::Reader,
};
use crate::{
    replication::GroupView,
    stream::{ForkBase, Offset, StreamName, StreamRow, group_of},
};

/// A stream, and the sources that its bytes are read from. Never empty: first the stream itself, then one source after the other.
#[derive(Clone)]
pub(super) struct ForkChain(Vec<Link>);

/// One stream of the chain, with the bytes that are read from it.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) view: GroupView,
    pub(super) incarnation: u64,
    /// One past the last byte that is read from it: where the next younger one begins.
    pub(super) until: Offset,
    /// When it was last written.
    pub(super) written_ms: u64,
    /// Its source, if it is a fork.
    base: Option<Box<ForkBase>>,
}

/// Consecutive bytes with the same commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimedRun {
    /// One past the last byte.
    pub(crate) end: Offset,
    /// `None` for bytes from before the group stored times.
    pub(crate) time_ms: Option<u64>,
}

/// Runs that [`ForkChain::times`] returns at once.
const RUNS_MAX: usize = 4096;

impl Link {
    fn new(view: GroupView, row: &StreamRow, until: Offset) -> Self {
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
}

impl Reader {
    /// The fork chain of a stream, back to the source that has the byte at `from`.
    ///
    /// # Errors
    /// When this node has not caught up in time, or the stream was deleted.
    pub(super) async fn fork_chain(
        &self,
        view: &GroupView,
        stream: &StreamName,
        row: &StreamRow,
        from: Offset,
        deadline: Instant,
    ) -> Result<ForkChain, ReadError> {
        let mut chain = ForkChain::own(view.clone(), row);
        self.extend_chain(&mut chain, stream, from, deadline).await?;
        Ok(chain)
    }

    /// Extends the chain of a stream back to the source that has the byte at `from`.
    ///
    /// # Errors
    /// When this node has not caught up in time, or the stream was deleted.
    pub(super) async fn extend_chain(
        &self,
        chain: &mut ForkChain,
        stream: &StreamName,
        from: Offset,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        while let Some(oldest) = chain.0.last().filter(|oldest| from < oldest.start())
            && let Some(base) = &oldest.base
        {
            let until = oldest.start();
            let Some((view, source)) = self.source(base, deadline).await? else {
                return Err(lost(&chain.0[0], stream));
            };
            chain.0.push(Link::new(view, &source, until));
        }
        Ok(())
    }

    /// What a fork is based on, with all bytes it may need.
    async fn source(
        &self,
        base: &ForkBase,
        deadline: Instant,
    ) -> Result<Option<(GroupView, Arc<StreamRow>)>, ReadError> {
        let group = group_of(&base.source, self.leaders.groups.count());
        self.leaders
            .wait_applied(group, base.reference_index, Instant::now(), deadline)
            .await?;
        let view = self.leaders.groups.view(group);
        debug_assert!(
            !view.visibly_lacks(base.reference_index),
            "the source of a fork is read before its reference {} is applied",
            base.reference_index
        );
        let row = view.row(&base.source).map_err(Broken::of)?;
        let row = row.filter(|row| row.incarnation == base.incarnation);
        Ok(row.map(|row| (view, row)))
    }
}

/// A source stays as long as its fork does: if it is missing, the fork was deleted since it was looked up, or the index is wrong.
fn lost(fork: &Link, stream: &StreamName) -> ReadError {
    match fork.view.row(stream) {
        Ok(Some(now)) if now.incarnation == fork.incarnation => {
            tracing::error!(%stream, "fork source is missing from the index");
            Broken::of("the source of this fork is missing from the index").into()
        }
        Ok(_) => ReadError::NotFound,
        Err(error) => Broken::of(error).into(),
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
    pub(super) fn own(view: GroupView, row: &StreamRow) -> Self {
        Self(vec![Link::new(view, row, Offset(u64::MAX))])
    }

    /// A chain of one incarnation.
    pub(super) fn alone(view: GroupView, incarnation: u64) -> Self {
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
    pub(super) fn ends(&self, from: Offset, to: Offset) -> Result<(Vec<Offset>, Offset), Broken> {
        let link = self.of(from);
        let found = link.view.append_ends(link.incarnation, from, to.min(link.until));
        let (mut ends, known) = found.map_err(Broken::of)?;
        ends.retain(|end| *end < link.until);
        if known >= link.until {
            ends.push(link.until);
        }
        Ok((ends, known.min(link.until)))
    }

    /// The commit times of the bytes from `from` on, at most up to `to`: at least one run.
    pub(super) fn times(&self, from: Offset, to: Offset) -> Result<Vec<TimedRun>, Broken> {
        let link = self.of(from);
        let to = to.min(link.until);
        let (appends, known) = link.view.append_times(link.incarnation, from, to)?;
        let mut runs: Vec<TimedRun> = Vec::new();
        for (end, time_ms) in appends {
            let (end, is_full) = (end.min(to), runs.len() == RUNS_MAX);
            match runs.last_mut() {
                Some(last) if last.end == to || is_full => break,
                Some(last) if last.time_ms == time_ms => last.end = end,
                _ => runs.push(TimedRun { end, time_ms }),
            }
        }
        if runs.is_empty() {
            // All of these bytes are inside one long append.
            let (end, time_ms) = (known.min(to), link.view.time_at(link.incarnation, from)?);
            runs.push(TimedRun { end, time_ms });
        }
        Ok(runs)
    }

    /// The stream itself.
    pub(super) fn view(&self) -> &GroupView {
        &self.0[0].view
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
    pub(super) async fn read(&self, at: Offset, to: Offset) -> Result<Vec<Bytes>, Broken> {
        let link = self.of(at);
        let pieces = link.view.read(link.incarnation, at, to.min(link.until));
        Ok(pieces.await?)
    }

    /// Whether a message ends at `at`, which is past the beginning. Messages end with the byte `end`.
    pub(super) async fn ends_message(&self, at: Offset, end: u8) -> Result<bool, Broken> {
        let last = Offset(at.0 - 1);
        let pieces = match self.recent(last, at) {
            Some(pieces) => pieces,
            // Where an append ends, a message does, too: the byte itself may be in the object store.
            None if self.ends_append(at)? => return Ok(true),
            None => self.read(last, at).await?,
        };
        Ok(pieces.first().and_then(|piece| piece.first()) == Some(&end))
    }

    /// Whether an append ends at `at`, which is past the beginning.
    fn ends_append(&self, at: Offset) -> Result<bool, Broken> {
        let last = Offset(at.0 - 1);
        let link = self.of(last);
        let end = link.view.append_end(link.incarnation, last);
        Ok(end.map_err(Broken::of)? == Some(at))
    }

    /// Where the append ends that has the byte at `at`, or the part of it that the fork has.
    pub(super) fn append_end(&self, at: Offset) -> Result<Option<Offset>, Broken> {
        let link = self.of(at);
        let end = link.view.append_end(link.incarnation, at);
        let end = end.map_err(Broken::of)?;
        Ok(end.map(|end| end.min(link.until)))
    }
}
