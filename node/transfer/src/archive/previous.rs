//! The archive that an export replaces. Its data need not be fetched again, and must not be lost unnoticed.

use std::{cell::Cell, io};

use node::stream::StreamName;
use ring::digest::{SHA256, digest};

use super::{Archive, ArchivedStream, checksum::sha256, extent::Extent, member::MemberId};
use crate::{Item, StreamInfo};

/// The most names that [`Previous::lost`] returns.
const NAMES_MAX: usize = 50_000;

pub(super) struct Previous {
    archive: Archive,
    /// Sorted by key.
    streams: Vec<Entry>,
}

struct Entry {
    /// A hash, because millions of names may not fit in memory.
    key: [u8; 16],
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
        Ok(Self { archive, streams })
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

    /// How many streams have data that the new archive lacks, and their sorted names.
    pub(super) fn lost(&self) -> io::Result<(u64, Vec<StreamName>)> {
        let lost = self.streams.iter().filter(|entry| !entry.is_included.get());
        let names = lost
            .clone()
            .take(NAMES_MAX)
            .map(|entry| self.archive.verified.name(entry.record));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok((lost.count() as u64, names))
    }
}

fn key(name: &StreamName) -> [u8; 16] {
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
