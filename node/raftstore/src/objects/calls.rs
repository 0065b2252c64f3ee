//! Put, list and delete: each call is repeated until a deadline, and ends as done, not done, or unknown.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant, Quantum};
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use serde::de::DeserializeOwned;
use storage::cold::ObjectInfo;
use storage::disk::Fut;
use storage::error::ColdError;

use super::envelope::Kind;
use super::error::{ColdReadError, StoreError};
use super::object::{Packed, key_of, object_of, prefix_of};
use super::store::{Store, count, retries};

/// Names listed at once.
pub const PAGE: Quantum = Quantum::new(4..=1000);

/// The longest file that is read whole, in bytes: owners and heartbeats. No more than a block, since larger reads get
/// more time before they count as slow.
const WHOLE_BYTES_MAX: u64 = 4 << 10;

/// The upload timeout of the smallest object. The next round tries another.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The upload timeout for so many bytes: a second more for each MiB, as for reads. If it were too short for a slow
/// line, no object would ever be stored.
#[must_use]
pub fn upload_timeout(bytes: u64) -> Duration {
    UPLOAD_TIMEOUT + Duration::from_secs(bytes >> 20)
}

/// The result of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Put {
    /// The object is stored, whole and durable.
    Stored,
    /// Another object has this name.
    Taken,
}

impl Store {
    /// Puts an object under a new name. A put whose answer was lost is repeated, and recognises its own object by the
    /// random number in its directory.
    ///
    /// # Errors
    /// When it is unknown whether it was stored.
    pub async fn put(&self, key: &str, packed: &Packed, until: Instant) -> Result<Put, StoreError> {
        self.put_observed(key, packed, until, &|_| {}).await
    }

    /// The same, and tells why each attempt failed: the result comes only at the deadline.
    ///
    /// # Errors
    /// As [`Store::put`].
    pub async fn put_observed(
        &self,
        key: &str,
        packed: &Packed,
        until: Instant,
        on_failure: &(dyn Fn(&StoreError) + Sync),
    ) -> Result<Put, StoreError> {
        self.check_verified()?;
        self.claim_ownership(until).await?;
        self.retry_put(key, packed, until, on_failure).await
    }

    /// The same in a store that need not be verified, and without [claiming ownership](Store::claim_ownership) first.
    ///
    /// # Errors
    /// As [`Store::put`].
    pub(crate) async fn put_unowned(&self, key: &str, packed: &Packed, until: Instant) -> Result<Put, StoreError> {
        self.retry_put(key, packed, until, &|_| {}).await
    }

    async fn retry_put(
        &self,
        key: &str,
        packed: &Packed,
        until: Instant,
        on_failure: &(dyn Fn(&StoreError) + Sync),
    ) -> Result<Put, StoreError> {
        let mut backoff = retries(until);
        let pieces = packed.pieces();
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        loop {
            count(&self.traffic.puts, 1);
            // In a task of its own: a caller that gives up leaves no half of an object behind.
            let (backend, name, pieces) = (self.backend.clone(), key.to_owned(), pieces.clone());
            let call = rt::spawn("cold put", async move { backend.put_if_absent(&name, pieces).await });
            let because = match rt::timeout_at(until, call).await {
                Ok(Ok(Ok(()))) => {
                    count(&self.traffic.put_bytes, bytes as u64);
                    self.remember_len(key, bytes as u64);
                    return Ok(Put::Stored);
                }
                Ok(Ok(Err(ColdError::Exists))) => match self.is_ours(key, packed, until).await {
                    Ok(true) => return Ok(Put::Stored),
                    Ok(false) => return Ok(Put::Taken),
                    Err(because) => because,
                },
                Ok(Ok(Err(error))) => StoreError::failed(error),
                Ok(Err(error)) => StoreError::failed(error),
                Err(rt::Elapsed) => return Err(self.count_failure(StoreError::TimedOut)),
            };
            count(&self.traffic.failures, 1);
            on_failure(&because);
            if !backoff.wait().await {
                return Err(because);
            }
        }
    }

    /// Whether the object with this name is the one that was to be put.
    async fn is_ours(&self, key: &str, packed: &Packed, until: Instant) -> Result<bool, StoreError> {
        let (key, len) = (Arc::<str>::from(key), packed.head.len() as u64);
        match rt::timeout_at(until, self.call_get(&key, 0..len)).await {
            Ok(Ok(head)) => Ok(head == packed.head),
            Ok(Err(error)) => Err(StoreError::failed(error)),
            Err(rt::Elapsed) => Err(StoreError::TimedOut),
        }
    }

    /// All names that begin with this prefix and follow `after`.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn names(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, StoreError> {
        let objects = self.list(prefix, after).await?;
        Ok(objects.into_iter().map(|object| object.key).collect())
    }

    /// The same with lengths and storage classes.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<ObjectInfo>, StoreError> {
        let (mut found, mut after) = (Vec::new(), after.map(str::to_owned));
        loop {
            let page = self.object_page(prefix, after.as_deref(), PAGE.get()).await?;
            let is_last = page.len() < PAGE.get();
            after = page.last().map(|object| object.key.clone());
            found.extend(page);
            if is_last {
                return Ok(found);
            }
        }
    }

    /// Up to `limit` names that begin with this prefix and follow `after`.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn page(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<String>, StoreError> {
        self.retry_listing(|| self.backend.list(prefix, after, limit)).await
    }

    /// As [`Store::page`], with lengths and storage classes.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn object_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        self.retry_listing(|| self.backend.list_objects(prefix, after, limit))
            .await
    }

    pub(super) async fn retry_listing<'a, T>(
        &self,
        list: impl Fn() -> Fut<'a, Result<Vec<T>, ColdError>>,
    ) -> Result<Vec<T>, StoreError> {
        let mut backoff = retries(Instant::now() + self.options.patience);
        loop {
            count(&self.traffic.lists, 1);
            let because = match rt::timeout_at(backoff.deadline, list()).await {
                Ok(Ok(page)) => return Ok(page),
                Ok(Err(error)) => self.count_failure(StoreError::failed(error)),
                Err(rt::Elapsed) => return Err(self.count_failure(StoreError::TimedOut)),
            };
            if !backoff.wait().await {
                return Err(because);
            }
        }
    }

    /// All objects of a group.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn objects_of(&self, group: GroupId) -> Result<Vec<ObjectId>, StoreError> {
        let Some(cluster) = self.cluster() else {
            return Ok(Vec::new());
        };
        let names = self.names(&prefix_of(cluster, group), None).await?;
        Ok(names.iter().filter_map(|key| object_of(cluster, group, key)).collect())
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// When it is unknown whether it is deleted.
    pub async fn delete(&self, group: GroupId, object: ObjectId) -> Result<(), StoreError> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        self.remove(&key_of(cluster, group, object)).await
    }

    /// Deletes the file with this name.
    ///
    /// # Errors
    /// When it is unknown whether it is deleted.
    pub async fn remove(&self, key: &str) -> Result<(), StoreError> {
        self.check_verified()?;
        self.remove_unowned(key).await
    }

    /// The same in a store that need not be verified.
    pub(super) async fn remove_unowned(&self, key: &str) -> Result<(), StoreError> {
        count(&self.traffic.deletes, 1);
        match rt::timeout(self.options.patience, self.backend.delete(key)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(self.count_failure(StoreError::failed(error))),
            Err(rt::Elapsed) => Err(self.count_failure(StoreError::TimedOut)),
        }
    }

    /// Reads the head of a small file in one call. It is not cached.
    pub(super) async fn small_file<T: DeserializeOwned>(&self, kind: Kind, key: &str) -> Result<T, ColdReadError> {
        self.file(kind, key, WHOLE_BYTES_MAX).await
    }

    /// The same for a file of up to so many bytes.
    ///
    /// # Errors
    /// If it is missing or corrupt, or the object store is unreachable.
    pub async fn file<T: DeserializeOwned>(&self, kind: Kind, key: &str, bytes_max: u64) -> Result<T, ColdReadError> {
        let head = |bytes: &Bytes| kind.unseal(bytes).map(|(head, _)| head);
        self.decoded(&Arc::from(key), 0..bytes_max, head).await
    }

    fn check_verified(&self) -> Result<(), StoreError> {
        self.is_verified().then_some(()).ok_or(StoreError::Unverified)
    }

    fn count_failure(&self, error: StoreError) -> StoreError {
        count(&self.traffic.failures, 1);
        error
    }
}
