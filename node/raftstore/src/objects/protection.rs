//! The object that records that the objects of a cluster hold protected data. Only its name is read.
//!
//! ```text
//! CLUSTER/protected
//! ```
//!
//! The replicated record does not suffice: each group is backed up as of a time of its own, and a restore may return to
//! a time before the cluster had rules. A node with rules puts this object before its first upload.

use net::rt::Instant;

use super::envelope::Kind;
use super::error::StoreError;
use super::owner::packed;
use super::store::Store;

const PROTECTED: Kind = Kind {
    magic: b"HFPR",
    version: 1,
    name: "protection record",
};

fn key_of(cluster: u128) -> String {
    format!("{cluster:032x}/protected")
}

impl Store {
    /// The same, which records the protection with its [claim](Store::owned_by) if `is_protected`.
    #[must_use]
    pub fn protecting(mut self, is_protected: bool) -> Self {
        if let Some(claim) = &mut self.ownership_claim {
            claim.is_protected = is_protected;
        }
        self
    }

    /// Whether a node with access rules has written to the objects of a cluster.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn is_protected(&self, cluster: u128) -> Result<bool, StoreError> {
        Ok(!self.page(&key_of(cluster), None, 1).await?.is_empty())
    }

    /// Records that, unless it is recorded.
    ///
    /// # Errors
    /// When it is unknown whether it is stored.
    pub async fn protect(&self, cluster: u128) -> Result<(), StoreError> {
        if !self.is_protected(cluster).await? {
            let until = Instant::now() + self.options.patience;
            self.put_unowned(&key_of(cluster), &packed(PROTECTED, &()), until)
                .await?;
        }
        Ok(())
    }
}
