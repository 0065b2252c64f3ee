//! The rows that can still be read of a corrupt index, with changes that stay in memory.
//!
//! A scan fails wherever any file has a corrupt block, although the other files have rows there. Such a range of keys is a *hole*. Its
//! keys are taken from an index of the intact files, and their values from lookups in the original, whose filters mostly avoid the block.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use net::rt::Mutex;
use storage::index::{Batch, Change, Index, Page, View};

use crate::keys::Key;
use crate::replication::holes::{END, after_hole, longest_page};
use crate::replication::state_machine::rows::{PAGE, next_key};

/// An index whose scans pass over holes. Clones share their changes.
#[derive(Clone)]
pub(super) struct ReadableRows {
    pub(super) original: Arc<dyn Index>,
    /// Its intact files alone. A row there may be outdated.
    intact: Arc<dyn Index>,
    /// Ascending.
    pub(super) holes: Vec<Range<Bytes>>,
    changes: Arc<Mutex<Changes>>,
}

#[derive(Default)]
struct Changes {
    /// `None`: deleted.
    rows: BTreeMap<Bytes, Option<Bytes>>,
    /// They precede `rows`.
    deleted: Vec<Range<Bytes>>,
}

impl Changes {
    fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let covers = |range: &Range<Bytes>| range.start[..] <= *key && *key < range.end[..];
        let row = self.rows.get(key).cloned();
        row.or_else(|| self.deleted.iter().any(covers).then_some(None))
    }
}

impl ReadableRows {
    /// Reads all rows once, to find the holes.
    pub(super) fn new(original: Arc<dyn Index>, intact: Arc<dyn Index>) -> Self {
        let (mut holes, mut from) = (Vec::new(), Bytes::new());
        loop {
            match longest_page(&*original, &from, END, PAGE.get()) {
                Ok(page) => match page.last() {
                    Some((last, _)) => from = next_key(last),
                    None => break,
                },
                Err(_) => {
                    let end = after_hole(&*original, &from);
                    holes.push(from..end.clone());
                    from = end;
                }
            }
        }
        Self {
            original,
            intact,
            holes,
            changes: Arc::default(),
        }
    }

    /// Some of the first stored rows of a range, and the key before which these are all.
    fn stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<(Page, Bytes)> {
        let hole = self.holes.iter().find(|hole| *from < hole.end[..]);
        let is_in_hole = hole.is_some_and(|hole| hole.start[..] <= *from);
        let to = hole.map_or(to, |hole| {
            to.min(if is_in_hole { &hole.end[..] } else { &hole.start[..] })
        });
        let index = if is_in_hole { &self.intact } else { &self.original };
        let mut page = longest_page(&**index, from, to, limit)?;
        let next = page.last().map(|(last, _)| next_key(last));
        if is_in_hole {
            // If the lookup fails too, the row stays: a stream is then named, and fails when its row is looked up.
            let current =
                |(key, row): (Bytes, Bytes)| Some((key.clone(), self.original.get(&key).unwrap_or(Some(row))?));
            page = page.into_iter().filter_map(current).collect();
        }
        Ok((page, next.unwrap_or_else(|| Bytes::copy_from_slice(to))))
    }
}

/// No snapshot, but nothing is changed any more when the rows are copied.
impl View for ReadableRows {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        Index::scan(self, from, to, limit)
    }
}

impl Index for ReadableRows {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut changes = self.changes.acquire();
        for change in batch.changes {
            match change {
                Change::Put(key, value) => drop(changes.rows.insert(key, Some(value))),
                Change::Delete(key) => drop(changes.rows.insert(key, None)),
                Change::DeleteRange(from, to) if from < to => {
                    let keys = changes.rows.range(from.clone()..to.clone());
                    let keys: Vec<Bytes> = keys.map(|(key, _)| key.clone()).collect();
                    for key in keys {
                        changes.rows.remove(&key);
                    }
                    changes.deleted.push(from..to);
                }
                Change::DeleteRange(..) => {}
            }
        }
        Ok(())
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if let Some(row) = self.changes.acquire().get(key) {
            return Ok(row);
        }
        self.original.get(key).or_else(|error| match Key::decode(key) {
            // These decide which streams exist and what they contain, so an outdated one would be a silent loss.
            Ok(
                Key::Applied { .. }
                | Key::Generation { .. }
                | Key::Stream { .. }
                | Key::Producer { .. }
                | Key::ForkIntent { .. },
            ) => Err(error),
            _ => self.intact.get(key),
        })
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let (mut found, mut from) = (Page::new(), Bytes::copy_from_slice(from));
        while found.len() < limit && from[..] < *to {
            let (page, next) = self.stored(&from, to, (limit - found.len()).min(PAGE.get()))?;
            let changes = self.changes.acquire();
            let unchanged = page.into_iter().filter(|(key, _)| changes.get(key).is_none());
            let mut rows: BTreeMap<Bytes, Bytes> = unchanged.collect();
            let changed = changes.rows.range(from..next.clone());
            let changed = changed.filter_map(|(key, row)| Some((key.clone(), row.clone()?)));
            rows.extend(changed.take(limit));
            found.extend(rows);
            from = next;
        }
        found.truncate(limit);
        Ok(found)
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        Ok(Box::new(self.clone()))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        let (mut last, mut from) = (None, Bytes::copy_from_slice(from));
        while let Some(row) = Index::scan(self, &from, to, PAGE.get())?.pop() {
            from = next_key(&row.0);
            last = Some(row);
        }
        Ok(last)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        self.original.approximate_bytes()
    }
}
