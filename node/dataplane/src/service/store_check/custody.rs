//! Custody of the object store: of a data directory and its copies, only one changes objects.
//!
//! Each directory has a chain of claims in the store, and records each before it makes it. It claims at every start, and again
//! once its replicas have changed. So a copy finds a claim that it does not know, unless it is as recent as its original. Then
//! the original may still run, which its heartbeats show.

use std::io;
use std::sync::Arc;

use node_membership::cluster::ClusterMembership;
use node_raftstore::objects::{ClaimChain, LastClaim, Store, StoreError, is_running};

/// Why a directory has not claimed its object store.
#[derive(Debug, thiserror::Error)]
pub enum CustodyError {
    #[error(
        "this data directory is an older copy: the S3 bucket has since been used with a later state of it. Use that directory. \
         If it is lost, stop its node, and run `holdfast recover`; for a second cluster, run `holdfast restore --clone`"
    )]
    OlderCopy,
    #[error(
        "this data directory is a copy of one that is in use: its cluster sends heartbeats to the S3 bucket. Stop that cluster \
         first; for a second one, run `holdfast restore --clone`"
    )]
    OriginalRuns,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("failed to write the file `location` in the data directory: {0}")]
    Disk(#[from] io::Error),
}

impl CustodyError {
    /// Whether the directory is a copy. The other errors may pass.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        matches!(self, Self::OlderCopy | Self::OriginalRuns)
    }
}

/// The claims that this process makes for its directory.
pub struct Custody {
    membership: ClusterMembership,
    store: Arc<Store>,
    /// Its last claim, unless that was lost.
    held: Option<LastClaim>,
    /// Whether another process has taken the store from this one, which then never takes it back.
    is_deposed: bool,
}

impl Custody {
    #[must_use]
    pub fn new(membership: ClusterMembership, store: Arc<Store>) -> Self {
        Self {
            membership,
            store,
            held: None,
            is_deposed: false,
        }
    }

    pub(super) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// The chain of this directory; `None` until it belongs to a cluster.
    fn chain(&self) -> Option<ClaimChain> {
        let status = self.membership.status();
        Some(ClaimChain::of(
            status.cluster?,
            status.data,
            self.membership.restore_count(),
        ))
    }

    async fn is_own(&self, last: Option<LastClaim>) -> bool {
        match last {
            Some(LastClaim { number, start }) => self.membership.has_made_claim(number, start).await,
            None => true,
        }
    }

    /// Whether the store has a claim that was made after this directory was copied. Writes nothing.
    ///
    /// # Errors
    /// If the object store is unreachable.
    pub async fn is_older_copy(&self) -> Result<bool, StoreError> {
        let Some(chain) = self.chain() else { return Ok(false) };
        Ok(!self.is_own(self.store.last_claim(&chain, None).await?).await)
    }

    /// Makes the next claim. After a crash elsewhere, it first waits for the time of several heartbeats.
    ///
    /// `is_vouched`: a member that has the store has accepted this directory. Members know each other's starts, so the
    /// directory may then have lost the record of its claims.
    ///
    /// # Errors
    /// See [`CustodyError`].
    pub async fn claim(&mut self, is_vouched: bool) -> Result<(), CustodyError> {
        let (Some(chain), Some(cluster)) = (self.chain(), self.membership.status().cluster) else {
            return Err(StoreError::Unverified.into());
        };
        let is_vouched = is_vouched && !self.is_held() && !self.is_deposed;
        loop {
            let last = self.store.last_claim(&chain, self.held).await?;
            if !is_vouched && !self.is_own(last).await {
                self.is_deposed |= self.held.take().is_some();
                return Err(CustodyError::OlderCopy);
            }
            if !is_vouched && !self.is_held() && self.membership.may_run_elsewhere().await {
                if is_running(&self.store, cluster).await? {
                    return Err(CustodyError::OriginalRuns);
                }
                // The next name is free again once two further claims have been made.
                if self.store.last_claim(&chain, None).await? != last {
                    continue;
                }
            }
            let (number, start) = (last.map_or(0, |last| last.number + 1), self.membership.mark().start);
            let stored = last.and_then(|last| last.start);
            self.membership.record_claim(number, stored).await?;
            // If the number is taken, that may be by a late request of an earlier start.
            if self.store.put_claim(&chain, number, start).await? {
                let start = Some(start);
                self.held = Some(LastClaim { number, start });
                return Ok(());
            }
        }
    }
}
