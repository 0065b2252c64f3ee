//! Adapter for object stores whose calls block their thread.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use storage::cold::{ColdStore, ObjectInfo};
use storage::disk::Fut;
use storage::error::ColdError;

/// Runs each call of such a store, for example a local folder, on a thread for blocking work.
pub struct Blocking<C>(Arc<C>);

impl<C: ColdStore> Blocking<C> {
    /// The same store.
    pub fn new(store: C) -> Self {
        Self(Arc::new(store))
    }
}

impl<C: ColdStore> ColdStore for Blocking<C> {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let (store, key) = (self.0.clone(), key.to_owned());
        offload(async move { store.put_if_absent(&key, pieces).await })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let (store, key) = (self.0.clone(), key.to_owned());
        offload(async move { store.get_range(&key, range).await })
    }

    fn get_cached(&self, key: &str, range: Range<u64>) -> Option<Bytes> {
        self.0.get_cached(key, range)
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let (store, prefix, after) = (self.0.clone(), prefix.to_owned(), after.map(str::to_owned));
        offload(async move { store.list(&prefix, after.as_deref(), limit).await })
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let (store, prefix, after) = (self.0.clone(), prefix.to_owned(), after.map(str::to_owned));
        offload(async move { store.list_objects(&prefix, after.as_deref(), limit).await })
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let (store, key) = (self.0.clone(), key.to_owned());
        offload(async move { store.delete(&key).await })
    }
}

fn offload<T: Send + 'static>(
    call: impl Future<Output = Result<T, ColdError>> + Send + 'static,
) -> Fut<'static, Result<T, ColdError>> {
    Box::pin(async move { rt::offload(call).await.map_err(io::Error::other)? })
}

#[cfg(test)]
mod tests {
    use storage::contract;
    use storage::memory::MemoryColdStore;

    use super::*;

    #[test]
    fn keeps_the_contract() {
        let all = contract::cold::all(&|| Arc::new(Blocking::new(MemoryColdStore::new())));
        rt::block_on(all).expect("a runtime");
    }
}
