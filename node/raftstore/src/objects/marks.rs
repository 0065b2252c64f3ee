//! Marks: empty objects by which nodes find out whether they use the same store. See `service::store_check`.
//!
//! ```text
//! mark-DATA-START      outside of any cluster's prefix, since a node puts it before it joins one
//! ```

use std::time::Duration;

use net::rt::Instant;
use node_membership::identity::Mark;

use super::envelope::Kind;
use super::error::StoreError;
use super::owner::packed;
use super::store::Store;

/// What the names of all marks begin with.
pub const MARK_PREFIX: &str = "mark-";

/// How long a probe retries its write.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

const MARK: Kind = Kind {
    magic: b"HFMK",
    version: 1,
    name: "mark",
};

fn prefix_of(mark: Mark) -> String {
    format!("{MARK_PREFIX}{}-", mark.data)
}

fn key_of(mark: Mark) -> String {
    format!("{}{:016x}", prefix_of(mark), mark.start)
}

impl Store {
    /// Puts a mark unless it exists, and deletes those of the earlier starts of its node.
    ///
    /// # Errors
    /// When it is unknown whether it is stored.
    pub async fn put_mark(&self, mark: Mark) -> Result<(), StoreError> {
        let (key, stored) = (key_of(mark), self.names(&prefix_of(mark), None).await?);
        if !stored.contains(&key) {
            let until = Instant::now() + self.options.patience;
            self.put_unowned(&key, &packed(MARK, &()), until).await?;
        }
        for earlier in stored.iter().filter(|name| **name != key) {
            // Otherwise the next start deletes it.
            let _removed = self.remove_unowned(earlier).await;
        }
        Ok(())
    }

    /// Tests the permissions to write, read and list. A put of the existing mark changes nothing, and reads it back.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects a request.
    pub async fn probe_with_mark(&self, mark: Mark) -> Result<(), StoreError> {
        let until = Instant::now() + self.options.patience.min(PROBE_TIMEOUT);
        self.put_unowned(&key_of(mark), &packed(MARK, &()), until).await?;
        self.put_mark(mark).await
    }

    /// Whether a mark is in this store.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn has_mark(&self, mark: Mark) -> Result<bool, StoreError> {
        Ok(!self.page(&key_of(mark), None, 1).await?.is_empty())
    }

    /// Whether this store has any object of a cluster. One of an early version has objects without an owner.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn holds_cluster(&self, cluster: u128) -> Result<bool, StoreError> {
        Ok(!self.page(&format!("{cluster:032x}/"), None, 1).await?.is_empty())
    }
}
