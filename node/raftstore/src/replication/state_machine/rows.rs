//! Rows of a group in the index: their keys, and how they are read.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::ids::GroupId;
use node_model::stream::{BadFormat, BlobRow, BucketRow, History, ObjectId, Offset, StreamName, Token};
use storage::index::{Batch, Index, Page};

use crate::keys::{Chunk, ChunkRef, Key, KeyRange, number};

/// Rows that are scanned or deleted at once.
pub(crate) const PAGE: Quantum = Quantum::new(2..=1024);

/// Rows that are deleted one by one rather than as a range: every read of the index checks all ranges that were deleted lately.
const SINGLE_DELETES_MAX: Quantum = Quantum::new(1..=64);

/// The most chunks that are looked up one by one rather than by a scan.
const FEW_CHUNKS: u64 = 4;

/// The rows of one generation of a group.
#[derive(Clone, Copy)]
pub(crate) struct Rows<'a> {
    pub(crate) index: &'a dyn Index,
    pub(crate) group: GroupId,
    pub(crate) generation: u64,
}

/// The generation of a group's rows that is in use.
pub(crate) fn current_generation(index: &dyn Index, group: GroupId) -> io::Result<u64> {
    let row = index.get(&Key::Generation { group }.encode())?;
    Ok(row.map_or(Ok(0), |row| number::decode(&row))?)
}

/// A method for each kind of key: its name, the variant of [`Key`], and the fields besides group and generation.
macro_rules! keys {
    ($($name:ident: $kind:ident($($field:ident: $type:ty),*);)*) => {
        $(
            pub(crate) fn $name(self, $($field: $type),*) -> Bytes {
                let Self { group, generation, .. } = self;
                Key::$kind { group, generation, $($field),* }.encode()
            }
        )*
    };
}

impl<'a> Rows<'a> {
    keys! {
        producer_key: Producer(incarnation: u64, id: &str);
        chunk_key: Chunk(incarnation: u64, end: Offset);
        segment_key: SegmentLive(segment: u64);
        garbage_key: Garbage(incarnation: u64);
        blob_key: Blob(blob: u64);
        intent_key: ForkIntent(token: u64);
        reference_key: Reference(confirmed: bool, incarnation: u64, token: Token);
        hot_key: Hot(incarnation: u64);
        object_key: Object(object: ObjectId);
        bucket_key: Bucket(name: &str);
        deleting_key: Deleting(begun: u64);
        bucket_count_key: BucketCount(name: &str);
        buckets_key: Buckets();
        sealed_key: Sealed();
        history_key: History();
        last_deletion_key: LastDeletion(slot: u64);
        subscription_key: Subscription(key: &[u8]);
    }

    pub(crate) fn stream_key(self, name: &StreamName) -> Bytes {
        Key::stream(self.group, self.generation, name).encode()
    }

    pub(crate) fn deadline_key(self, deadline_ms: u64, name: &StreamName) -> Bytes {
        Key::deadline(self.group, self.generation, deadline_ms, name).encode()
    }

    /// The keys of one kind of row.
    pub(crate) fn range(self, kind: fn(GroupId, u64) -> KeyRange) -> KeyRange {
        kind(self.group, self.generation)
    }

    /// The row under a key, if there is one.
    pub(crate) fn get<T>(self, key: &[u8], decode: impl Fn(&[u8]) -> Result<T, BadFormat>) -> io::Result<Option<T>> {
        let row = self.index.get(key)?;
        Ok(row.map(|row| decode(&row)).transpose()?)
    }

    fn get_number(self, key: &[u8]) -> io::Result<u64> {
        Ok(self.get(key, number::decode)?.unwrap_or_default())
    }

    /// The row of a bucket.
    pub(crate) fn bucket(self, name: &str) -> io::Result<Option<BucketRow>> {
        self.get(&self.bucket_key(name), BucketRow::decode)
    }

    /// How many buckets there are.
    pub(crate) fn buckets(self) -> io::Result<u64> {
        self.get_number(&self.buckets_key())
    }

    /// How many stream rows of a bucket the group holds.
    pub(crate) fn streams_in(self, bucket: &str) -> io::Result<u64> {
        self.get_number(&self.bucket_count_key(bucket))
    }

    /// The seal of the group.
    pub(crate) fn sealed(self) -> io::Result<u64> {
        self.get_number(&self.sealed_key())
    }

    /// The history of the group, if it has started.
    pub(crate) fn history(self) -> io::Result<Option<History>> {
        self.get(&self.history_key(), History::decode)
    }

    /// Puts the row of a bucket, and the one that finds its deletion.
    pub(crate) fn put_bucket(self, batch: &mut Batch, name: &str, row: &BucketRow) {
        batch.put(self.bucket_key(name), row.encode());
        if let Some(begun) = row.deleting {
            batch.put(self.deleting_key(begun), name.as_bytes().to_vec());
        }
    }

    /// Visits all rows of a range.
    pub(crate) fn each(self, range: &KeyRange, visit: impl FnMut(Key<'_>, &[u8]) -> io::Result<()>) -> io::Result<()> {
        each_row(range, |from| self.index.scan(from, &range.to, PAGE.get()), visit)
    }

    /// The rows of a range, by a part of their keys.
    pub(crate) fn load<K: Ord, V>(
        self,
        range: &KeyRange,
        decode: impl Fn(Key<'_>, &[u8]) -> Result<Option<(K, V)>, BadFormat>,
    ) -> io::Result<BTreeMap<K, V>> {
        let mut rows = BTreeMap::new();
        self.each(range, |key, value| {
            rows.extend(decode(key, value)?);
            Ok(())
        })?;
        Ok(rows)
    }

    /// The blobs that are being uploaded.
    pub(crate) fn uploads(self) -> io::Result<BTreeMap<u64, BlobRow>> {
        self.load(&self.range(KeyRange::blobs), |key, value| match key {
            Key::Blob { blob, .. } => Ok(Some((blob, BlobRow::decode(value)?))),
            _ => Ok(None),
        })
    }

    /// The range of the chunks of a stream that hold the byte at `offset` or a later one.
    pub(crate) fn chunks_from(self, incarnation: u64, offset: Offset) -> KeyRange {
        KeyRange::chunks_from(self.group, self.generation, incarnation, offset)
    }

    /// The range of the chunks of a stream whose last byte is within `offsets`.
    pub(crate) fn chunks_ending_in(self, incarnation: u64, offsets: Range<Offset>) -> KeyRange {
        KeyRange {
            from: next_key(&self.chunk_key(incarnation, offsets.start)),
            to: next_key(&self.chunk_key(incarnation, offsets.end)),
        }
    }

    /// The first chunk of a stream that holds the byte at `offset` or a later one, with its end.
    pub(crate) fn next_chunk(self, incarnation: u64, offset: Offset) -> io::Result<Option<(Offset, Chunk)>> {
        self.chunks(self.chunks_from(incarnation, offset), 1).next().transpose()
    }

    /// The joined chunk that has bytes both before and from an offset, with its end.
    pub(crate) fn joined_across(self, incarnation: u64, offset: Offset) -> io::Result<Option<(Offset, Chunk)>> {
        let next = self.next_chunk(incarnation, offset)?;
        Ok(next.filter(|(end, chunk)| chunk.is_joined() && chunk.range(*end).start < offset))
    }

    /// Replaces the consecutive chunks with these ends by one.
    pub(crate) fn replace_chunks(self, batch: &mut Batch, incarnation: u64, ends: &[Offset], chunk: &Chunk) {
        let Some((last, others)) = ends.split_last() else {
            return;
        };
        let key = |end: &Offset| self.chunk_key(incarnation, *end);
        if others.len() > SINGLE_DELETES_MAX.get() {
            batch.delete_range(key(&others[0]), key(last));
        } else {
            others.iter().for_each(|end| batch.delete(key(end)));
        }
        batch.put(key(last), chunk.encode());
    }

    /// The ends and encoded rows of the chunks of the bytes `from..to`, in order, if a chunk ends at `to` and they are
    /// few, as in a finished response. Each row then gives the key of the previous one, and a lookup by key costs a
    /// fraction of a scan.
    pub(crate) fn few_chunks(
        self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> io::Result<Option<Vec<(Offset, Bytes)>>> {
        let (mut found, mut end) = (Vec::new(), to);
        while end > from {
            let Some(row) = self.index.get(&self.chunk_key(incarnation, end))? else {
                return Ok(None);
            };
            let start = Offset(end.0.saturating_sub(ChunkRef::decode(&row)?.len.into()));
            found.push((end, row));
            // At the average length so far, the rest would take too many lookups.
            let covered = to.0 - start.0;
            if covered.saturating_mul(FEW_CHUNKS) < (to.0 - from.0).saturating_mul(found.len() as u64) {
                return Ok(None);
            }
            end = start;
        }
        found.reverse();
        Ok((!found.is_empty()).then_some(found))
    }

    /// The chunks of a range, with the offsets at which they end. Reads `page` rows at once.
    pub(crate) fn chunks(self, range: KeyRange, page: usize) -> impl Iterator<Item = io::Result<(Offset, Chunk)>> {
        let KeyRange { mut from, to } = range;
        let (mut rows, mut is_last_page) = (Vec::new().into_iter(), false);
        std::iter::from_fn(move || {
            if rows.len() == 0 && !is_last_page && from < to {
                match self.index.scan(&from, &to, page) {
                    Ok(found) => {
                        is_last_page = found.len() < page;
                        rows = found.into_iter();
                    }
                    Err(error) => {
                        is_last_page = true;
                        return Some(Err(error));
                    }
                }
            }
            let (key, value) = rows.next()?;
            let chunk = LocatedChunk::decode(&key, &value).map(|located| (located.end, located.chunk));
            if rows.len() == 0 && !is_last_page {
                from = next_key(&key);
            }
            Some(chunk)
        })
    }
}

/// The lowest key that sorts behind this one.
pub(crate) fn next_key(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Visits all rows of a range. `scan` returns the next [`PAGE`] of them.
pub(crate) fn each_row(
    range: &KeyRange,
    scan: impl Fn(&[u8]) -> io::Result<Page>,
    mut visit: impl FnMut(Key<'_>, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut from = range.from.clone();
    loop {
        let page = scan(&from)?;
        for (key, value) in &page {
            visit(Key::decode(key)?, value)?;
        }
        match page.last() {
            Some((last, _)) if page.len() == PAGE.get() => from = next_key(last),
            _ => return Ok(()),
        }
    }
}

/// Deletes all rows of a group except those of one generation.
pub(crate) fn delete_other_generations(index: &dyn Index, group: GroupId, generation: u64) -> io::Result<()> {
    let (all, kept) = (KeyRange::group(group), KeyRange::generation(group, generation));
    let mut batch = Batch::default();
    for (from, to) in [(all.from, kept.from), (kept.to, all.to)] {
        if !index.scan(&from, &to, 1)?.is_empty() {
            batch.delete_range(from, to);
        }
    }
    if !batch.is_empty() {
        tracing::info!(
            event = "snapshot_discarded",
            group = group.0,
            "deleting the rows of an incomplete Raft snapshot"
        );
        index.write(batch)?;
    }
    Ok(())
}

/// A chunk of a stream, or of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocatedChunk {
    pub(crate) incarnation: u64,
    pub(crate) end: Offset,
    pub(crate) chunk: Chunk,
}

impl LocatedChunk {
    pub(crate) fn to_ref(&self) -> ChunkRef {
        ChunkRef::from(&self.chunk)
    }

    /// As [`Chunk::parts`].
    pub(crate) fn parts(self) -> Vec<Self> {
        let incarnation = self.incarnation;
        let located = |(end, chunk)| Self {
            incarnation,
            end,
            chunk,
        };
        self.chunk.parts(self.end).into_iter().map(located).collect()
    }

    /// Decodes a row of a range of chunks.
    pub(crate) fn decode(key: &[u8], value: &[u8]) -> io::Result<Self> {
        match Key::decode(key)? {
            Key::Chunk { incarnation, end, .. } => Ok(Self {
                incarnation,
                end,
                chunk: Chunk::decode(value)?,
            }),
            other => Err(io::Error::other(format!(
                "unexpected key {other:?} in the chunk range of the index"
            ))),
        }
    }
}
