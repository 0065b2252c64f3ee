//! Snapshot view: the state of a group at one moment, for a follower that fell behind, or for a backup.
//!
//! Rows are read from a view of the index, page by page, while the group goes on. So memory doesn't grow with the state. Bytes never
//! change where they are, and the segments that hold them are pinned until the view is dropped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use net::rt::{self, Quantum};
use node_model::ids::GroupId;
use node_model::stream::subscription::SubscriptionRow;
use node_model::stream::{
    BlobRow, BucketRow, ForkIntent, History, ImageRow, ObjectId, Offset, ProducerState, Reference, StreamName,
    StreamRow,
};
use storage::index::{Page, View};

use crate::keys::{Key, KeyRange, Location, ObjectRow, number};
use crate::replication::state_machine::{
    StateMachine,
    garbage::garbage_end,
    position::AppliedPosition,
    rows::{LocatedChunk, PAGE, each_row, next_key},
};

/// Rows of subscriptions that are read at once. The snapshot of a wake may take 256 KiB.
const SUBSCRIPTION_PAGE: Quantum = Quantum::new(1..=64);

/// The state of a group at one moment.
pub(crate) struct SnapshotView {
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) position: AppliedPosition,
    index: Box<dyn View>,
    generation: u64,
    /// Rows that are read at once.
    page_rows: usize,
    has_objects: bool,
    pinned: BTreeSet<u64>,
}

/// Turns a page of the index into items.
type Decode<T> = fn(&SnapshotView, &Page) -> io::Result<Vec<T>>;

/// Iterates over items of a view. Holds one page in memory.
pub(crate) struct Cursor<T> {
    view: Arc<SnapshotView>,
    /// What has not been read yet.
    ranges: VecDeque<KeyRange>,
    decode: Decode<T>,
    page: std::vec::IntoIter<T>,
    /// Divides an item of the page when it is reached, which bounds the memory.
    divide: Option<fn(T) -> Vec<T>>,
    parts: std::vec::IntoIter<T>,
}

impl SnapshotView {
    /// Takes a view of the present state, which is read `page_rows` rows at a time.
    ///
    /// # Errors
    /// If the index fails, or the replica is released.
    pub(crate) fn take(machine: Arc<StateMachine>, page_rows: usize) -> io::Result<Arc<Self>> {
        let mut state = machine.state();
        // A task of a former leader must not send or back up the group as empty.
        if machine.is_released() {
            return Err(io::Error::other("this node has released its replica of the group"));
        }
        let index = machine.index.view()?;
        let pinned = state.live_segments().collect();
        state.pin(&pinned);
        Ok(Arc::new(Self {
            machine: machine.clone(),
            position: state.position().clone(),
            index,
            generation: state.generation(),
            page_rows,
            has_objects: !state.tiers().objects().is_empty(),
            pinned,
        }))
    }

    /// All rows that don't follow from others, except for chunks and objects.
    pub(crate) fn rows(self: &Arc<Self>) -> Cursor<ImageRow> {
        let kinds = [
            KeyRange::history,
            KeyRange::streams,
            KeyRange::all_producers,
            KeyRange::buckets,
            KeyRange::bucket_counts,
            KeyRange::seal,
            KeyRange::blobs,
            KeyRange::fork_intents,
            KeyRange::references,
            KeyRange::subscription_rows,
            KeyRange::last_deletions,
        ];
        self.cursor(&kinds, |_, page| {
            let rows = page.iter().map(|(key, value)| image_row(Key::decode(key)?, value));
            rows.collect()
        })
    }

    /// The chunks in the journal. Joined ones are divided into their parts, which are the same on all replicas.
    pub(crate) fn hot_chunks(self: &Arc<Self>) -> Cursor<LocatedChunk> {
        let mut cursor = self.cursor(&[KeyRange::all_chunks], |view, page| {
            view.live_chunks(page, |location| matches!(location, Location::Journal(_)))
        });
        cursor.divide = Some(LocatedChunk::parts);
        cursor
    }

    /// The chunks in the object store, which the receiver reaches, too.
    pub(crate) fn cold_chunks(self: &Arc<Self>) -> Cursor<LocatedChunk> {
        let mut cursor = self.cursor(&[KeyRange::all_chunks], |view, page| {
            view.live_chunks(page, |location| matches!(location, Location::Cold(_)))
        });
        if !self.has_objects {
            cursor.ranges.clear();
        }
        cursor
    }

    /// The objects that chunks refer to, and how many bytes were written to each.
    pub(crate) fn objects(self: &Arc<Self>) -> Cursor<(ObjectId, u64)> {
        self.cursor(&[KeyRange::objects], |_, page| {
            let mut objects = Vec::with_capacity(page.len());
            for (key, value) in page {
                if let Key::Object { object, .. } = Key::decode(key)? {
                    objects.push((object, ObjectRow::decode(value)?.len));
                }
            }
            Ok(objects)
        })
    }

    fn cursor<T>(self: &Arc<Self>, kinds: &[fn(GroupId, u64) -> KeyRange], decode: Decode<T>) -> Cursor<T> {
        let ranges = kinds.iter().map(|kind| kind(self.machine.group, self.generation));
        Cursor {
            view: self.clone(),
            ranges: ranges.collect(),
            decode,
            page: Vec::new().into_iter(),
            divide: None,
            parts: Vec::new().into_iter(),
        }
    }

    /// How many rows are read at once from this key on.
    fn page_rows_at(&self, key: &[u8]) -> usize {
        match KeyRange::subscription_rows(self.machine.group, self.generation).contains(key) {
            true => self.page_rows.min(SUBSCRIPTION_PAGE.get()),
            false => self.page_rows,
        }
    }

    /// The chunks of a page that are in one tier, without those that wait for garbage collection.
    fn live_chunks(&self, page: &Page, is_in_tier: fn(Location) -> bool) -> io::Result<Vec<LocatedChunk>> {
        let chunks = page.iter().map(|(key, value)| LocatedChunk::decode(key, value));
        let mut chunks = chunks.collect::<io::Result<Vec<_>>>()?;
        chunks.retain(|located| is_in_tier(located.chunk.location));
        debug_assert!(
            chunks
                .iter()
                .filter_map(|located| located.chunk.location.in_journal())
                .all(|position| self.pinned.contains(&position.segment)),
            "a view refers to a segment that it has not pinned"
        );
        let Some((first, last)) = chunks.first().zip(chunks.last()) else {
            return Ok(chunks);
        };
        let rows = self.machine.rows_of(self.generation);
        let range = KeyRange {
            from: rows.garbage_key(first.incarnation),
            to: next_key(&rows.garbage_key(last.incarnation)),
        };
        // For each incarnation of the page, the offset up to which its chunks are garbage.
        let mut garbage: BTreeMap<_, _> = chunks.iter().map(|located| (located.incarnation, Offset(0))).collect();
        let scan = |from: &[u8]| self.index.scan(from, &range.to, PAGE.get());
        each_row(&range, scan, |key, below| {
            if let Key::Garbage { incarnation, .. } = key
                && let Some(upto) = garbage.get_mut(&incarnation)
            {
                *upto = garbage_end(below)?;
            }
            Ok(())
        })?;
        chunks.retain(|located| located.end > garbage[&located.incarnation]);
        for located in &mut chunks {
            let (below, end) = (garbage[&located.incarnation], located.end);
            if located.chunk.range(end).start < below
                && let Some((_, remainder)) = located.chunk.clone().narrowed(end, below..end)
            {
                located.chunk = remainder;
            }
        }
        Ok(chunks)
    }
}

impl Drop for SnapshotView {
    fn drop(&mut self) {
        self.machine.unpin(std::mem::take(&mut self.pinned));
    }
}

impl<T: Send + 'static> Cursor<T> {
    /// The next item, until there are no more.
    ///
    /// # Errors
    /// If the index fails or is corrupt.
    pub(crate) async fn next(&mut self) -> io::Result<Option<T>> {
        loop {
            if let Some(part) = self.parts.next() {
                return Ok(Some(part));
            }
            if let Some(item) = self.page.next() {
                let Some(divide) = self.divide else {
                    return Ok(Some(item));
                };
                self.parts = divide(item).into_iter();
                continue;
            }
            let Some(range) = self.ranges.front_mut() else {
                return Ok(None);
            };
            let (view, decode, KeyRange { from, to }) = (self.view.clone(), self.decode, range.clone());
            let reading = rt::blocking(move || {
                let page_rows = view.page_rows_at(&from);
                let page = view.index.scan(&from, &to, page_rows)?;
                let last = page.last().filter(|_| page.len() == page_rows);
                io::Result::Ok((decode(&view, &page)?, last.map(|(key, _)| next_key(key))))
            });
            let (items, next_from) = reading.await.map_err(io::Error::other)??;
            match next_from {
                Some(from) => range.from = from,
                None => drop(self.ranges.pop_front()),
            }
            self.page = items.into_iter();
        }
    }

    /// Up to `count` items; none at the end.
    ///
    /// # Errors
    /// As [`Cursor::next`].
    pub(crate) async fn take(&mut self, count: usize) -> io::Result<Vec<T>> {
        self.take_bytes(count, usize::MAX, |_| Some(0)).await
    }

    /// Up to `count` items of about `bytes` in all, and up to one item more; none at the end. Items without a size are skipped.
    ///
    /// # Errors
    /// As [`Cursor::next`].
    pub(crate) async fn take_bytes(
        &mut self,
        count: usize,
        bytes: usize,
        mut size: impl FnMut(&T) -> Option<usize>,
    ) -> io::Result<Vec<T>> {
        let (mut items, mut taken) = (Vec::new(), 0);
        while items.len() < count
            && taken < bytes
            && let Some(item) = self.next().await?
        {
            if let Some(size) = size(&item) {
                taken += size;
                items.push(item);
            }
        }
        Ok(items)
    }
}

/// The row of the index as a row of a snapshot.
fn image_row(key: Key<'_>, value: &[u8]) -> io::Result<ImageRow> {
    Ok(match key {
        Key::Stream { bucket, name, .. } => ImageRow::Stream {
            name: StreamName::from_parts(bucket, name),
            row: StreamRow::decode(value)?,
        },
        Key::Producer { incarnation, id, .. } => ImageRow::Producer {
            incarnation,
            id: id.to_owned(),
            producer_state: ProducerState::decode(value)?,
        },
        Key::Bucket { name, .. } => ImageRow::Bucket {
            name: name.to_owned(),
            row: BucketRow::decode(value)?,
        },
        Key::BucketCount { name, .. } => ImageRow::BucketCount {
            name: name.to_owned(),
            streams: number::decode(value)?,
        },
        Key::Sealed { .. } => ImageRow::Sealed {
            at: number::decode(value)?,
        },
        Key::LastDeletion { slot, .. } => ImageRow::LastDeletion {
            slot,
            at: number::decode(value)?,
        },
        Key::Blob { blob, .. } => ImageRow::Blob {
            blob,
            row: BlobRow::decode(value)?,
        },
        Key::ForkIntent { token, .. } => ImageRow::ForkIntent {
            token,
            row: ForkIntent::decode(value)?,
        },
        Key::Reference { incarnation, token, .. } => ImageRow::Reference {
            incarnation,
            token,
            row: Reference::decode(value)?,
        },
        Key::History { .. } => ImageRow::History(History::decode(value)?),
        Key::Subscription { .. } => ImageRow::Subscription(SubscriptionRow::decode(value)?),
        other => return Err(io::Error::other(format!("unexpected key {other:?} in a Raft snapshot"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::tests::assert_fails;

    #[test]
    fn a_row_of_another_kind_is_not_sent() {
        assert_fails(image_row(Key::Version, &[]), "unexpected key Version");
    }
}
