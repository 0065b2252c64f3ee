//! Index in memory.

use std::{
    collections::BTreeMap,
    io,
    ops::Bound::{Excluded, Included},
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::index::{Batch, Change, Index, Page, View};

/// An [`Index`] in memory.
#[derive(Debug, Default)]
pub struct MemoryIndex {
    rows: Mutex<BTreeMap<Bytes, Bytes>>,
}

impl MemoryIndex {
    /// An empty index.
    pub fn new() -> MemoryIndex {
        MemoryIndex::default()
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<Bytes, Bytes>> {
        // A panic can't leave a partial batch, because applying one doesn't panic.
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A copy of all rows: the reference implementation of [`Index::view`].
#[derive(Debug, Clone)]
pub struct CopiedRows(pub BTreeMap<Bytes, Bytes>);

impl View for CopiedRows {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        Ok(scan(&self.0, from, to, limit))
    }
}

/// Up to `limit` pairs with keys in `from..to`: the reference implementation of [`Index::scan`].
pub fn scan(rows: &BTreeMap<Bytes, Bytes>, from: &[u8], to: &[u8], limit: usize) -> Page {
    if from >= to {
        return Vec::new();
    }
    let range = rows.range::<[u8], _>((Included(from), Excluded(to)));
    range.take(limit).map(owned).collect()
}

/// The last pair with a key in `from..to`: the reference implementation of [`Index::last`].
pub fn last(rows: &BTreeMap<Bytes, Bytes>, from: &[u8], to: &[u8]) -> Option<(Bytes, Bytes)> {
    if from >= to {
        return None;
    }
    let mut range = rows.range::<[u8], _>((Included(from), Excluded(to)));
    range.next_back().map(owned)
}

/// Applies a batch to a sorted map: the reference implementation of [`Index::write`].
pub fn apply(rows: &mut BTreeMap<Bytes, Bytes>, batch: &Batch) {
    for change in &batch.changes {
        match change {
            Change::Put(key, value) => {
                rows.insert(key.clone(), value.clone());
            }
            Change::Delete(key) => {
                rows.remove(key);
            }
            Change::DeleteRange(from, to) if from < to => {
                rows.extract_if(from.clone()..to.clone(), |_, _| true).for_each(drop);
            }
            Change::DeleteRange(..) => {}
        }
    }
}

impl Index for MemoryIndex {
    fn write(&self, batch: Batch) -> io::Result<()> {
        apply(&mut self.rows(), &batch);
        Ok(())
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.rows().get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        Ok(scan(&self.rows(), from, to, limit))
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        Ok(Box::new(CopiedRows(self.rows().clone())))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        Ok(last(&self.rows(), from, to))
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        self.rows()
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum()
    }
}

fn owned((key, value): (&Bytes, &Bytes)) -> (Bytes, Bytes) {
    (key.clone(), value.clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::contract::index::{self as contract, CrashableIndex};

    #[test]
    fn the_memory_index_fulfils_the_contract() {
        contract::all(&|| Arc::new(MemoryIndex::new()));
    }

    /// A crash that loses nothing, which the contract allows.
    struct Lossless(Arc<MemoryIndex>);

    impl CrashableIndex for Lossless {
        fn index(&self) -> Arc<dyn Index> {
            self.0.clone()
        }

        fn crash(&mut self) {}
    }

    #[test]
    fn the_memory_index_fulfils_the_contract_of_crashes() {
        contract::crashes(&mut Lossless(Arc::new(MemoryIndex::new())), 1, 20);
    }
}
