//! Queries for the rows of streams, producers and buckets, and for the members of a group.

use std::{collections::BTreeSet, io, sync::Arc};

use net::rt::Quantum;
use node_model::ids::MemberId;
use node_model::stream::{BucketRow, History, ProducerState, StreamName, StreamRow};
use node_raftstore::replication::GroupView;
use serde::{Deserialize, Serialize};

use super::{
    handle::View,
    query::{Handler, Query},
    wire::WireRow,
};
use crate::service::error::ReadFailure;

/// Streams in one query.
const STREAMS_MAX: Quantum = Quantum::new(1..=256);

pub(super) const QUERIES: &[Handler] = &[
    Handler::of::<Streams>(),
    Handler::of::<Producer>(),
    Handler::of::<Bucket>(),
    Handler::of::<StreamCounts>(),
    Handler::of::<Members>(),
    Handler::of::<GroupHistory>(),
];

/// The row of a stream if it exists, and the group's time in Unix milliseconds when it was read.
type TimedRow = (Option<Arc<StreamRow>>, u64);

/// The sets of voters, which are two in a joint configuration, and all members.
type MemberSets = (Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>);

fn timed_row(replica: &GroupView, stream: &StreamName) -> io::Result<TimedRow> {
    // The time first: a renewal in between makes the row newer, never the time.
    let now_ms = replica.now_ms();
    Ok((replica.row(stream)?, now_ms))
}

/// The rows in a response about `count` streams. With a row more or less, they would be taken for those of other streams.
fn rows_of_batch(
    rows: Vec<Option<WireRow>>,
    count: usize,
) -> Result<impl Iterator<Item = Option<Arc<StreamRow>>>, ReadFailure> {
    if rows.len() != count {
        return Err(ReadFailure::of("a replica returned the wrong number of rows"));
    }
    Ok(rows.into_iter().map(|row| row.map(|row| row.0)))
}

impl View {
    /// The row of a stream if it exists, and the group's time in Unix milliseconds, which is not later than the row.
    pub(crate) async fn timed_row(&self, stream: &StreamName) -> Result<TimedRow, ReadFailure> {
        if let Some(found) = self.locally(|replica| timed_row(replica, stream)) {
            return Ok(found?);
        }
        let (mut rows, now_ms) = Box::pin(self.timed_rows(std::slice::from_ref(stream))).await?;
        Ok((rows.pop().flatten(), now_ms))
    }

    /// The row of a stream, if it exists.
    pub async fn row(&self, stream: &StreamName) -> Result<Option<Arc<StreamRow>>, ReadFailure> {
        Ok(self.timed_row(stream).await?.0)
    }

    /// As [`View::timed_row`] for any number of streams, in their order. Each row is read at a moment of its own.
    pub async fn timed_rows(&self, streams: &[StreamName]) -> Result<(Vec<Option<Arc<StreamRow>>>, u64), ReadFailure> {
        let mut all = Vec::with_capacity(streams.len());
        let mut first_ms = None;
        for batch in streams.chunks(STREAMS_MAX.get()) {
            let (rows, now_ms) = self.query(Streams(batch.to_vec())).await?;
            all.extend(rows_of_batch(rows, batch.len())?);
            first_ms.get_or_insert(now_ms);
        }
        Ok((all, first_ms.unwrap_or(0)))
    }

    /// As [`GroupView::producer`].
    pub async fn producer(
        &self,
        stream: &StreamName,
        id: &str,
    ) -> Result<Option<(Arc<StreamRow>, Option<ProducerState>)>, ReadFailure> {
        let found = self.query(Producer(stream.clone(), id.to_owned())).await?;
        Ok(found.map(|(row, state)| (row.0, state)))
    }

    /// As [`GroupView::bucket`].
    pub(crate) async fn bucket(&self, name: &str) -> Result<(Option<BucketRow>, u64), ReadFailure> {
        self.query(Bucket(name.to_owned())).await
    }

    /// How many stream rows the group holds of each of these buckets.
    pub(crate) async fn streams_in(&self, buckets: &[String]) -> Result<Vec<u64>, ReadFailure> {
        self.query(StreamCounts(buckets.to_vec())).await
    }

    /// The members of the group as applied: the sets of voters, and all members.
    pub async fn members(&self) -> Result<MemberSets, ReadFailure> {
        self.query(Members).await
    }

    /// As [`View::history`], but asks a replica unless the history is known to have started.
    pub(crate) async fn fetch_history(&self) -> Result<Option<History>, ReadFailure> {
        match self.history() {
            Some(history) => Ok(Some(history)),
            None => self.query(GroupHistory).await,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Streams(Vec<StreamName>);

impl Query for Streams {
    const NAME: &'static str = "streams";
    type Output = (Vec<Option<WireRow>>, u64);

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let now_ms = replica.now_ms();
        let mut rows = Vec::new();
        for stream in self.0.iter().take(STREAMS_MAX.get()) {
            rows.push(replica.row(stream)?.map(WireRow));
        }
        Ok((rows, now_ms))
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Producer(StreamName, String);

impl Query for Producer {
    const NAME: &'static str = "producer";
    type Output = Option<(WireRow, Option<ProducerState>)>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let found = replica.producer(&self.0, &self.1)?;
        Ok(found.map(|(row, state)| (WireRow(row), state)))
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Bucket(String);

impl Query for Bucket {
    const NAME: &'static str = "bucket";
    type Output = (Option<BucketRow>, u64);

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.bucket(&self.0)?)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct StreamCounts(Vec<String>);

impl Query for StreamCounts {
    const NAME: &'static str = "stream-counts";
    const SCANS: bool = true;
    type Output = Vec<u64>;

    fn run(&self, replica: &GroupView) -> Result<Vec<u64>, ReadFailure> {
        self.0.iter().map(|bucket| Ok(replica.streams_in(bucket)?)).collect()
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Members;

impl Query for Members {
    const NAME: &'static str = "members";
    type Output = MemberSets;

    fn run(&self, replica: &GroupView) -> Result<MemberSets, ReadFailure> {
        Ok(replica.members())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct GroupHistory;

impl Query for GroupHistory {
    const NAME: &'static str = "history";
    type Output = Option<History>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.history())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_must_have_a_row_for_each_stream() {
        let rows = |count| rows_of_batch(vec![None, None], count).map(Iterator::count).ok();
        assert_eq!([1, 2, 3].map(rows), [None, Some(2), None]);
    }
}
