//! Finds the names of deleted streams in a wake stream. Its events are live data, so an erasure only reports them.

use std::{collections::BTreeSet, time::Duration};

use net::rt::{self, Instant};
use node_model::stream::{Offset, ReadPosition, StreamName, group_of};
use serde::Deserialize;

use super::{
    error::ReadError,
    reader::{Query, Reader, retrying},
};

/// How long the lookups for one page may take.
const EFFORT: Duration = Duration::from_secs(10);

/// A longer message is no wake event, and is not kept in memory.
const EVENT_BYTES_MAX: usize = 16 << 10;

/// Names that are remembered as those of live streams.
const LIVE_NAMES_MAX: usize = 10_000;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Event {
    Wake { stream: String },
}

impl Reader {
    /// Whether an event in a wake stream names a stream that does not exist. It renews no TTL.
    ///
    /// # Errors
    /// If a group is unavailable, or the wake stream cannot be read.
    pub async fn names_deleted_stream(&self, wake_stream: &StreamName) -> Result<bool, ReadError> {
        let groups = &self.leaders.groups;
        // Once, instead of for each name: earlier deletions are visible afterwards.
        for group in groups.ids() {
            self.leaders.barrier(group, Instant::now() + EFFORT).await?;
        }
        let (mut at, mut end, mut line, mut live) = (Offset(0), None, Vec::new(), BTreeSet::new());
        loop {
            let (bytes, next, tail) = match retrying(|| self.page_of_events(wake_stream, at)).await {
                Err(ReadError::NotFound | ReadError::Gone) => return Ok(false),
                page => page?,
            };
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend(piece.iter().take(EVENT_BYTES_MAX - line.len()));
                if !piece.ends_with(b"\n") {
                    continue;
                }
                let Some(name) = named_stream(&std::mem::take(&mut line)).filter(|name| !live.contains(name)) else {
                    continue;
                };
                let deadline = Instant::now() + EFFORT;
                let view = self.views.of(group_of(&name, groups.count())).until(deadline);
                let is_missing = view.row(&name).await?.is_none_or(|row| row.is_tombstone);
                // The stream may be newer than the barrier.
                if is_missing && !self.exists(&name, deadline).await? {
                    return Ok(true);
                }
                if live.len() == LIVE_NAMES_MAX {
                    live.clear();
                }
                live.insert(name);
            }
            // Later events were appended after the deletions in question.
            if next >= tail.min(*end.get_or_insert(tail)) {
                return Ok(false);
            }
            at = next;
            rt::yield_now().await;
        }
    }

    async fn exists(&self, stream: &StreamName, deadline: Instant) -> Result<bool, ReadError> {
        match self.current_row(stream, false, deadline).await {
            Err(ReadError::NotFound | ReadError::Gone) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// The next bytes of a stream that are not trimmed, the offset after them, and its tail.
    async fn page_of_events(&self, stream: &StreamName, at: Offset) -> Result<(Vec<u8>, Offset, Offset), ReadError> {
        let deadline = Instant::now() + EFFORT;
        let (view, row, _) = self.row(stream, false, deadline).await?;
        let (at, tail) = (at.max(row.earliest), row.tail);
        if at >= tail || !row.is_json() {
            return Ok((Vec::new(), tail, tail));
        }
        let query = Query::new(stream.clone(), ReadPosition::At(at), false, deadline);
        let reading = self.plan(&query, view, row).await?;
        let bytes = reading.fetch(at, tail).await?.concat();
        let next = Offset(at.0 + bytes.len() as u64);
        Ok((bytes, next, tail))
    }
}

/// The stream of a message, if that is a wake event.
fn named_stream(message: &[u8]) -> Option<StreamName> {
    let Event::Wake { stream } = serde_json::from_slice(message).ok()?;
    StreamName::flat(&stream).ok()
}
