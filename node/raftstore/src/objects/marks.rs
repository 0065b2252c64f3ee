//! Marks: empty objects by which nodes find out whether they use the same store. See `service::store_check`.
//!
//! ```text
//! mark-DATA-START      outside of any cluster's prefix, since a node puts it before it joins one
//! ```

use net::rt::Instant;

use super::envelope::Kind;
use super::error::StoreError;
use super::owner::packed;
use super::store::Store;
use crate::identity::Mark;

/// What the names of all marks begin with.
pub const MARK_PREFIX: &str = "mark-";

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
