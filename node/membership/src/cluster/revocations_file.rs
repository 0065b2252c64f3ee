//! The file `revocations`: the revoked access tokens that this node knows, for a start without a quorum.

use std::io;

use super::{ClusterMembership, text_file::TextFile};
use crate::access::Revoked;

const FILE: TextFile = TextFile {
    name: "revocations",
    new_name: "revocations.new",
    magic: "holdfast revocations ",
    version: 1,
};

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
