//! What a running node learns from its file `location`, and records there.

use std::io;

use net::rt;

use super::ClusterMembership;
use super::location::{Claim, Holder, Location};
use crate::identity::UniqueId;

impl ClusterMembership {
    /// Reads the file for a node that is stopped. [`ClusterMembership::open`] has done so already.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn read_location(&self) -> io::Result<()> {
        let disk = self.0.disk.clone();
        let reading = rt::offload(async move { Location::read(&*disk, true).await });
        *self.0.location.lock().await = reading.await.map_err(io::Error::other)??;
        Ok(())
    }

    /// If this node has no peers, and its directory was copied since its last start: the origin of the forced recovery that
    /// tells readers of that. The copy may lack writes that they have seen.
    pub async fn relocation(&self) -> Option<UniqueId> {
        let origin = self.0.location.lock().await.relocation;
        origin.filter(|_| self.is_alone())
    }

    /// Whether this node is the only member of its cluster.
    pub fn is_alone(&self) -> bool {
        self.bootstrap_record().is_some_and(|record| record.members.len() == 1)
    }

    /// Whether this directory has made a claim of the object store, by its number and, if that is known, its start.
    pub async fn has_made_claim(&self, number: u64, start: Option<u64>) -> bool {
        self.0.location.lock().await.has_made(number, start)
    }

    /// Whether the process that has last claimed the object store for this directory may still run, with its original.
    pub async fn may_run_elsewhere(&self) -> bool {
        self.0.location.lock().await.holder == Holder::Unknown
    }

    /// Records the claim that this start is about to attempt. `stored` is the start of the last one in the store.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_claim(&self, number: u64, stored: Option<u64>) -> io::Result<()> {
        let start = self.start().token;
        let add = |location: &mut Location| location.add(Claim { start, number }, stored);
        self.change_location(add, true).await
    }

    /// Records that this process has stopped using the object store, so that the next one need not wait for its silence.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_release(&self) -> io::Result<()> {
        self.change_location(|it| it.holder = Holder::Nobody, false).await
    }

    /// Records that the directory is served where it is now.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_location(&self) -> io::Result<()> {
        self.change_location(|it| it.relocation = None, false).await
    }

    /// Completes even if the caller is dropped, so that no two changes write the file at once.
    async fn change_location(&self, change: impl FnOnce(&mut Location), holds: bool) -> io::Result<()> {
        let mut location = self.0.location.clone().lock_owned().await;
        let (mut changed, disk) = (location.clone(), self.0.disk.clone());
        change(&mut changed);
        let writing = rt::spawn("location", async move {
            *location = rt::offload(changed.write(disk, holds))
                .await
                .map_err(io::Error::other)??;
            Ok(())
        });
        writing.await.map_err(io::Error::other)?
    }
}
