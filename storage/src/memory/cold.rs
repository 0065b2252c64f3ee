//! Cold store in memory.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::{Bound, Range},
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::{
    cold::{ColdStore, ObjectInfo, check_key},
    disk::Fut,
    error::ColdError,
};

/// A [`ColdStore`] in memory.
#[derive(Debug, Default)]
pub struct MemoryColdStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    archived: Mutex<BTreeSet<String>>,
}

impl MemoryColdStore {
    /// An empty store.
    pub fn new() -> MemoryColdStore {
        MemoryColdStore::default()
    }

    /// The names of all objects.
    pub fn keys(&self) -> BTreeSet<String> {
        self.objects().keys().cloned().collect()
    }

    /// Moves an object to an archive, in which it is listed but cannot be read, or back.
    pub fn set_archived(&self, key: &str, is_archived: bool) {
        match is_archived {
            true => self.archived().insert(key.to_owned()),
            false => self.archived().remove(key),
        };
    }

    /// What a listing tells about an object, if it exists.
    pub fn info(&self, key: &str) -> Option<ObjectInfo> {
        let len = self.objects().get(key)?.len() as u64;
        Some(ObjectInfo {
            key: key.to_owned(),
            len: Some(len),
            is_archived: self.archived().contains(key),
        })
    }

    fn archived(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.archived.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        // A panic can't leave an incomplete object, because each call changes the map in one step.
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ColdStore for MemoryColdStore {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            check_key(&key)?;
            match self.objects().entry(key) {
                Entry::Occupied(_) => Err(ColdError::Exists),
                Entry::Vacant(entry) => {
                    entry.insert(Bytes::from(pieces.concat()));
                    Ok(())
                }
            }
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            check_key(&key)?;
            let object = self.objects().get(&key).cloned().ok_or(ColdError::NotFound)?;
            if self.archived().contains(&key) {
                return Err(ColdError::Archived);
            }
            let clamp = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(object.len());
            let (start, end) = (clamp(range.start), clamp(range.end));
            Ok(object.slice(start..end.max(start)))
        })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move {
            let start = match after {
                Some(after) if after >= prefix => Bound::Excluded(after),
                _ => Bound::Included(prefix.clone()),
            };
            let objects = self.objects();
            let keys = objects.range((start, Bound::Unbounded)).map(|(key, _)| key);
            let keys = keys.take_while(|key| key.starts_with(&prefix));
            Ok(keys.take(limit).cloned().collect())
        })
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let keys = self.list(prefix, after, limit);
        // An object that another thread deletes meanwhile stays in the page: a short page would end the listing.
        let info = |key: String| self.info(&key).unwrap_or_else(|| key.into());
        Box::pin(async move { Ok(keys.await?.into_iter().map(info).collect()) })
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            check_key(&key)?;
            self.objects().remove(&key);
            self.archived().remove(&key);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::contract;

    #[tokio::test]
    async fn the_memory_cold_store_fulfils_the_contract() {
        contract::cold::all(&|| Arc::new(MemoryColdStore::new())).await;
    }
}
