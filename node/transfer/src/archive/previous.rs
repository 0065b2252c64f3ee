//! The archive that an export replaces. Its data need not be fetched again, and none of it must be lost unnoticed.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
};

use node_model::stream::StreamName;
use ring::digest::{SHA256, digest};

use super::{
    Archive, ArchivedStream,
    checksum::sha256,
    extent::Extent,
    member::{MemberId, Part},
};
use crate::{
    Item, Protection, StreamInfo, SubscriptionItem,
    text::{counted, printable},
};

/// The most streams that [`Lost`] names.
const NAMES_MAX: usize = 50_000;

/// A hash, because millions of names may not fit in memory.
type Key = [u8; 16];

/// What an update would drop from an archive.
#[derive(Debug)]
pub struct Lost {
    /// Such as `2 streams and 1 subscription`.
    pub counts: String,
    /// At least one: the paths of streams, then `subscription ID` and `bucket NAME`.
    pub names: Vec<String>,
}

pub(super) struct Previous {
    archive: Archive,
    /// Sorted by key.
    streams: Vec<Entry>,
    /// The buckets of the new archive.
    buckets: RefCell<BTreeSet<String>>,
    /// Its subscriptions, by id.
    subscriptions: RefCell<BTreeMap<String, Subscription>>,
}

#[derive(Default)]
struct Subscription {
    created_at: Option<String>,
    /// Its [`SubscriptionItem::parts`].
    parts: BTreeMap<Option<Key>, u64>,
}

struct Entry {
    key: Key,
    record: MemberId,
    /// Whether the new archive has its data.
    is_included: Cell<bool>,
}

impl Previous {
    pub(super) fn new(archive: Archive) -> io::Result<Self> {
        let mut streams = Vec::new();
        streams
            .try_reserve_exact(archive.verified.items.len())
            .map_err(io::Error::other)?;
        for record in archive.verified.streams() {
            streams.push(Entry {
                key: key(&archive.verified.name(record)?),
                record,
                is_included: Cell::new(false),
            });
        }
        streams.sort_unstable_by_key(|entry| entry.key);
        Ok(Self {
            archive,
            streams,
            buckets: RefCell::default(),
            subscriptions: RefCell::default(),
        })
    }

    pub(super) fn protection(&self) -> Protection {
        self.archive.verified.protection()
    }

    fn entry(&self, name: &StreamName) -> Option<&Entry> {
        self.streams
            .get(self.streams.binary_search_by_key(&key(name), |entry| entry.key).ok()?)
    }

    pub(super) fn stream(&self, name: &StreamName) -> io::Result<Option<ArchivedStream>> {
        Ok(
            match self
                .entry(name)
                .map(|entry| self.archive.verified.load(entry.record))
                .transpose()?
            {
                Some(Item::Stream(_, stream)) => Some(stream),
                _ => None,
            },
        )
    }

    pub(super) fn mark_included(&self, name: &StreamName) {
        self.entry(name)
            .expect("only its own streams are marked")
            .is_included
            .set(true);
    }

    /// Records a bucket of the new archive.
    pub(super) fn add_bucket(&self, name: &str) {
        self.buckets.borrow_mut().insert(name.to_owned());
    }

    /// Records a part of a subscription of the new archive.
    pub(super) fn add_subscription(&self, item: &SubscriptionItem) {
        let mut subscriptions = self.subscriptions.borrow_mut();
        let new = subscriptions.entry(item.id().to_owned()).or_default();
        new.created_at = new.created_at.take().or(item.created_at().map(str::to_owned));
        for (stream, value) in item.parts() {
            new.parts.insert(stream.as_ref().map(key), value);
        }
    }

    /// What the new archive lacks, if anything.
    pub(super) fn lost(&self) -> io::Result<Option<Lost>> {
        let verified = &self.archive.verified;
        let streams = self.streams.iter().filter(|entry| !entry.is_included.get());
        let path = |entry: &Entry| verified.name(entry.record).map(|name| name.path());
        let mut names = streams
            .clone()
            .take(NAMES_MAX)
            .map(path)
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        let (mut subscriptions, mut buckets) = (BTreeSet::new(), BTreeSet::new());
        let mut created = BTreeMap::new();
        // Backwards, because the time of creation may come only with the positions, which follow the definition.
        for id in verified.items.iter().rev().filter(|id| id.part != Part::Stream) {
            match verified.load(*id)? {
                Item::Bucket(bucket) if !self.buckets.borrow().contains(&bucket.name) => {
                    buckets.insert(printable(&format!("bucket {}", bucket.name)));
                }
                Item::Subscription(item) => {
                    created.extend(item.created_at().map(|time| (item.id().to_owned(), time.to_owned())));
                    if !self.keeps(&item, created.get(item.id())) {
                        subscriptions.insert(printable(&format!("subscription {}", item.id())));
                    }
                }
                _ => {}
            }
        }
        let counts = [
            (streams.count(), "stream"),
            (subscriptions.len(), "subscription"),
            (buckets.len(), "bucket"),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let counts = Vec::from_iter(counts.map(|(count, kind)| counted(count as u64, kind))).join(" and ");
        names.extend(subscriptions.into_iter().chain(buckets));
        Ok((!names.is_empty()).then_some(Lost { counts, names }))
    }

    /// Whether the new archive has a later state of an item. Its subscription was created at this time.
    fn keeps(&self, old: &SubscriptionItem, created_at: Option<&String>) -> bool {
        let subscriptions = self.subscriptions.borrow();
        let new = subscriptions.get(old.id());
        let new_created_at = new.and_then(|new| new.created_at.as_ref());
        // Another one with the id must have the settings and the progress of the old one, as its copy does.
        let is_another = created_at.zip(new_created_at).is_some_and(|(old, new)| old != new);
        old.parts().into_iter().all(|(stream, old)| {
            let new = new.and_then(|new| new.parts.get(&stream.as_ref().map(key)).copied());
            match stream {
                None => new.is_some_and(|new| !is_another || new == old),
                // A position is of no use without its stream, whose loss is reported itself.
                Some(stream) if !self.entry(&stream).is_some_and(|entry| entry.is_included.get()) => true,
                Some(_) => new.is_some_and(|new| !is_another || new >= old),
            }
        })
    }
}

fn key(name: &StreamName) -> Key {
    let hash = digest(&SHA256, name.path().as_bytes());
    *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Whether `new` is the same or a later state of the incarnation `old`.
pub(super) fn continues(new: &StreamInfo, old: &StreamInfo) -> bool {
    let is_same = new.incarnation.is_some() && new.incarnation == old.incarnation;
    is_same && new.earliest_offset >= old.earliest_offset && new.tail() >= old.tail()
}

/// Whether a stream has all data of `old`, apart from what the same retention policy has deleted.
pub(super) fn includes(new: &StreamInfo, data: &Extent, old: &ArchivedStream) -> io::Result<bool> {
    let has_same_start = new.earliest_offset == old.record.info.earliest_offset;
    if continues(new, &old.record.info) {
        return Ok(has_same_start || (!new.retention.is_none() && new.retention == old.record.info.retention));
    }
    Ok(has_same_start && sha256(&data.slice(0, old.data.len))? == sha256(&old.data)?)
}

/// Whether a stream that [`includes`] the data of `old` also has its snapshot or a later one, its close and its
/// history.
pub(super) fn keeps_state(new: &StreamInfo, old: &StreamInfo) -> bool {
    let is_same = continues(new, old);
    // Retention deletes a snapshot together with the data that follows it.
    let has_snapshot = new.snapshot_offset >= old.snapshot_offset || (is_same && !new.retention.is_none());
    // A restore and a copy with history change the incarnation, but do not raise the time of creation.
    let has_history =
        old.writer.is_none() || (new.writer.is_some() && (is_same || new.created_ms() <= old.created_ms()));
    has_snapshot && has_history && (new.closed || !old.closed)
}
