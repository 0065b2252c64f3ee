//! Cold store that didn't answer at the start of the node, and is probed before the first put.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use storage::{
    cold::{ColdStore, ObjectInfo},
    disk::Fut,
    error::ColdError,
};
use tokio::sync::OnceCell;

use super::S3ColdStore;

/// A store that [`S3ColdStore::probe`] hasn't accepted yet. Until it does, each put begins with a probe, and fails if the probe
/// fails. Reads don't need it, because their data is verified anyway.
pub struct ProbedOnFirstPut {
    cold: S3ColdStore,
    name: String,
    probes: AtomicU64,
    passed: OnceCell<()>,
}

impl S3ColdStore {
    /// The same store, probed before the first put. `name` is the prefix for the names of the probes, and must not have been used
    /// for a probe of this bucket.
    #[must_use]
    pub fn probed_on_first_put(self, name: String) -> ProbedOnFirstPut {
        ProbedOnFirstPut {
            cold: self,
            name,
            probes: AtomicU64::new(0),
            passed: OnceCell::new(),
        }
    }
}

impl ColdStore for ProbedOnFirstPut {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            let probe = async || {
                let number = self.probes.fetch_add(1, Ordering::Relaxed);
                self.cold.probe(&format!("{}-{number}", self.name)).await
            };
            self.passed.get_or_try_init(probe).await?;
            self.cold.put_if_absent(&key, pieces).await
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        self.cold.get_range(key, range)
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.cold.list(prefix, after, limit)
    }

    fn list_unfiltered(&self, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.cold.list_unfiltered(after, limit)
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        self.cold.list_objects(prefix, after, limit)
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        self.cold.delete(key)
    }
}
