//! The file `revocations`: the revoked access tokens that this node knows, for a start without a quorum.

use std::{io, sync::Arc};

use net::rt;
use node_policy::access::Revoked;
use storage::disk::Disk;

use super::{ClusterMembership, text_file::TextFile};

const FILE: TextFile = TextFile {
    name: "revocations",
    new_name: "revocations.new",
    magic: "holdfast revocations ",
    version: 1,
};

/// The revocations that a stopped node knew. A corrupt file counts as empty, since it is only a copy.
///
/// # Errors
/// If the disk fails.
pub async fn revocations_in(disk: Arc<dyn Disk>) -> io::Result<Revoked> {
    let read = rt::offload(async move { FILE.read::<Revoked>(&*disk).await }).await;
    let revoked = read.map_err(io::Error::other)??.transpose();
    let revoked = revoked.inspect_err(|error| tracing::warn!(%error, "ignoring a corrupt file `revocations`"));
    Ok(revoked.ok().flatten().unwrap_or_default())
}

impl ClusterMembership {
    /// Reads the file, if there is one. Calls the disk, so it must run where that may block.
    ///
    /// # Errors
    /// If the disk fails, or the file is corrupt.
    pub async fn read_revocations(&self) -> io::Result<Option<Revoked>> {
        FILE.read(&*self.0.disk).await?.transpose().map_err(io::Error::other)
    }

    /// Replaces the file. Calls the disk, so it must run where that may block, and not concurrently.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn write_revocations(&self, revoked: &Revoked) -> io::Result<()> {
        FILE.write(&*self.0.disk, revoked).await
    }
}
