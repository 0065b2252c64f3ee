//! Queries for the bytes of a stream, for where its appends end, and for their commit times.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::Quantum;
use node_model::stream::Offset;
use node_raftstore::replication::{GroupView, Layout};
use serde::{Deserialize, Serialize};

use super::{
    handle::View,
    query::{Call, Handler, Query},
    wire::Malformed,
};
use crate::service::error::ReadFailure;

pub(super) const QUERIES: &[Handler] = &[
    Handler::of_call::<Read>(),
    Handler::of::<AppendEnd>(),
    Handler::of::<AppendEnds>(),
    Handler::of::<Times>(),
    Handler::of::<LayoutOf>(),
];

/// Runs that [`View::times`] returns at once.
const RUNS_MAX: Quantum = Quantum::new(1..=4096);

/// Consecutive bytes with the same commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedRun {
    /// One past the last byte.
    pub end: Offset,
    /// `None` for bytes from before the group stored times.
    pub time_ms: Option<u64>,
}

/// The bytes `from..to` of an incarnation.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Span {
    incarnation: u64,
    from: Offset,
    to: Offset,
}

impl View {
    /// As [`GroupView::read`].
    pub(crate) fn read(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> impl Future<Output = Result<Vec<Bytes>, ReadFailure>> + Send {
        self.read_span(Span { incarnation, from, to }, true)
    }

    /// As [`GroupView::read_without_read_ahead`].
    pub(crate) fn read_without_read_ahead(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> impl Future<Output = Result<Vec<Bytes>, ReadFailure>> + Send {
        self.read_span(Span { incarnation, from, to }, false)
    }

    async fn read_span(&self, span: Span, reads_ahead: bool) -> Result<Vec<Bytes>, ReadFailure> {
        // Committed bytes never change, so the tail cache is valid without a replica.
        let cached = self.replicas.local.cached(span.incarnation, span.from.0, span.to.0);
        if !cached.is_empty() {
            return Ok(cached);
        }
        // Boxed: this waits for a disk or a peer, and the futures of its callers are nested deeply.
        let reading: BoxFuture<'_, _> = Box::pin(self.call(Read { span, reads_ahead }));
        reading.await
    }

    /// As [`GroupView::append_end`].
    pub(crate) async fn append_end(&self, incarnation: u64, offset: Offset) -> Result<Option<Offset>, ReadFailure> {
        self.query(AppendEnd { incarnation, offset }).await
    }

    /// As [`GroupView::append_ends`].
    pub(crate) async fn append_ends(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<(Vec<Offset>, Offset), ReadFailure> {
        self.query(AppendEnds(Span { incarnation, from, to })).await
    }

    /// As [`View::append_ends`], from this node's replica. `None` if it has none, or the bytes are gone.
    pub(crate) fn append_ends_at_hand(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Option<(Vec<Offset>, Offset)> {
        let ends = AppendEnds(Span { incarnation, from, to });
        self.locally(|replica| ends.run(replica))?.ok()
    }

    /// The commit times of the bytes from `from` on, at most up to `to`: at least one run.
    pub(crate) async fn times(&self, incarnation: u64, from: Offset, to: Offset) -> Result<Vec<TimedRun>, ReadFailure> {
        let runs = self.times_at_hand(incarnation, from, to);
        if !runs.is_empty() {
            return Ok(runs);
        }
        self.query(Times(Span { incarnation, from, to })).await
    }

    /// As [`View::times`], from this node's tail cache or replica. Empty if they are in neither.
    pub(crate) fn times_at_hand(&self, incarnation: u64, from: Offset, to: Offset) -> Vec<TimedRun> {
        // The cache first: a scan for recent chunks makes the index write out its buffer, under a lock that all groups share.
        let cached = self.replicas.local.recent_times(incarnation, from, to);
        let run = |(end, time_ms)| TimedRun {
            end,
            time_ms: Some(time_ms),
        };
        let runs: Vec<_> = cached.take(RUNS_MAX.get()).map(run).collect();
        if !runs.is_empty() {
            return runs;
        }
        let times = Times(Span { incarnation, from, to });
        self.locally(|replica| times.run(replica))
            .and_then(Result::ok)
            .unwrap_or_default()
    }

    /// The layout of the next part of the bytes `from..to`, and where that part ends.
    pub(crate) async fn layout(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<(Layout, Offset), ReadFailure> {
        self.query(LayoutOf(Span { incarnation, from, to })).await
    }
}

/// Its output is the bytes themselves, so that they are not copied.
#[derive(Serialize, Deserialize)]
struct Read {
    span: Span,
    reads_ahead: bool,
}

impl Call for Read {
    const WIRE_NAME: &'static str = "bytes";
    const IS_SLOW: bool = true;
    type Reply = Vec<Bytes>;

    async fn execute(&self, replica: &GroupView) -> Result<Vec<Bytes>, ReadFailure> {
        let Span { incarnation, from, to } = self.span;
        Ok(match self.reads_ahead {
            true => replica.read(incarnation, from, to).await?,
            false => replica.read_without_read_ahead(incarnation, from, to).await?,
        })
    }

    fn encode(reply: Vec<Bytes>) -> Vec<Bytes> {
        reply
    }

    fn decode(&self, reply: Bytes) -> Result<Vec<Bytes>, Malformed> {
        let requested = self.span.to.0.saturating_sub(self.span.from.0);
        match (1..=requested).contains(&(reply.len() as u64)) {
            true => Ok(vec![reply]),
            false => Err(Malformed),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct AppendEnd {
    incarnation: u64,
    offset: Offset,
}

impl Query for AppendEnd {
    const NAME: &'static str = "append-end";
    type Output = Option<Offset>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.append_end(self.incarnation, self.offset)?)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct AppendEnds(Span);

impl Query for AppendEnds {
    const NAME: &'static str = "append-ends";
    type Output = (Vec<Offset>, Offset);

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let Span { incarnation, from, to } = self.0;
        Ok(replica.append_ends(incarnation, from, to)?)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Times(Span);

impl Query for Times {
    const NAME: &'static str = "times";
    type Output = Vec<TimedRun>;

    fn run(&self, replica: &GroupView) -> Result<Vec<TimedRun>, ReadFailure> {
        let Span { incarnation, from, to } = self.0;
        let (appends, known) = replica.append_times(incarnation, from, to)?;
        let runs_max = RUNS_MAX.get();
        let mut runs: Vec<TimedRun> = Vec::with_capacity(appends.len().min(runs_max));
        for (end, time_ms) in appends {
            let (end, is_full) = (end.min(to), runs.len() == runs_max);
            match runs.last_mut() {
                Some(last) if last.end == to || is_full => break,
                Some(last) if last.time_ms == time_ms => last.end = end,
                _ => runs.push(TimedRun { end, time_ms }),
            }
        }
        if runs.is_empty() {
            // All of these bytes are inside one long append.
            let (end, time_ms) = (known.min(to), replica.time_at(incarnation, from)?);
            runs.push(TimedRun { end, time_ms });
        }
        Ok(runs)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct LayoutOf(Span);

impl Query for LayoutOf {
    const NAME: &'static str = "layout";
    type Output = (Layout, Offset);

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let Span { incarnation, from, to } = self.0;
        let mut layout = Layout::default();
        let known = replica.extend_layout(&mut layout, incarnation, from, to)?;
        Ok((layout, known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_without_bytes_or_with_too_many_is_malformed() {
        let span = Span {
            incarnation: 1,
            from: Offset(5),
            to: Offset(7),
        };
        let read = Read {
            span,
            reads_ahead: false,
        };
        let is_valid = ["", "a", "ab", "abc"].map(|response| read.decode(response.into()).is_ok());
        assert_eq!(is_valid, [false, true, true, false]);
    }
}
