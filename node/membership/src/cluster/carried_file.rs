//! The file `carried`: what a prepared restore or recovery must not roll back. The next start writes it to the groups.

use std::io;

use net::rt;
use node_policy::access::Revoked;
use serde::{Deserialize, Serialize};

use super::{ClusterMembership, text_file::TextFile};

const FILE: TextFile = TextFile {
    name: "carried",
    new_name: "carried.new",
    magic: "holdfast carried ",
    version: 1,
};

/// State that is carried forward. It holds private keys, so it has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carried {
    /// All tokens that are known to be revoked.
    pub revoked: Revoked,
    /// The newest value of the register of the webhook signing keys.
    pub webhook_keys: Option<String>,
}

impl ClusterMembership {
    /// Replaces the file, or removes it if there is nothing to carry. Unless it removes it, the node must not run.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn set_carried(&self, carried: Carried) -> io::Result<()> {
        let this = self.clone();
        let writing = rt::offload(async move {
            let disk = &*this.0.disk;
            if carried == Carried::default() {
                return match disk.remove(FILE.name).await {
                    Ok(()) => disk.sync_dir("").await,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    Err(error) => Err(error),
                };
            }
            // Peers and local reads rely on this node's copy before the groups are complete.
            if !carried.revoked.is_empty() {
                this.write_revocations(&carried.revoked).await?;
            }
            FILE.write(disk, &carried).await
        });
        writing.await.map_err(io::Error::other)?
    }

    /// Reads the file.
    ///
    /// # Errors
    /// If the disk fails, or the file is corrupt.
    pub async fn carried(&self) -> io::Result<Carried> {
        let disk = self.0.disk.clone();
        let read = rt::offload(async move { FILE.read(&*disk).await }).await;
        let carried = read.map_err(io::Error::other)??.transpose();
        carried.map(Option::unwrap_or_default).map_err(io::Error::other)
    }
}
