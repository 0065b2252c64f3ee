//! The other surviving data directories: which of them a recovery may use.

use std::sync::Arc;

use node_membership::cluster::{ClusterMembership, FormerMember};
use node_raftstore::replication::StoppedNode;
use storage::{disk::Disk, index::Index};

use super::error::{DirectoryError, RecoveryError};

/// The data directory of another member, whose node is stopped.
pub struct Directory {
    /// How errors refer to it.
    pub name: String,
    /// Its files.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read.
    pub index: Arc<dyn Index>,
}

/// Such a directory, after it was checked and read.
pub(super) struct Survivor {
    pub(super) directory: Directory,
    pub(super) member: FormerMember,
    pub(super) data: StoppedNode,
}

impl Directory {
    pub(super) fn error(&self, reason: DirectoryError) -> RecoveryError {
        let name = self.name.clone();
        RecoveryError::OtherDirectory { name, reason }
    }
}

/// Reads the other directories, which must have the history of this node's.
pub(super) async fn read_all(
    membership: &ClusterMembership,
    directories: Vec<Directory>,
) -> Result<Vec<Survivor>, RecoveryError> {
    let mut survivors = Vec::new();
    for directory in directories {
        let read = read(membership, &directory, &survivors).await;
        let (member, data) = read.map_err(|reason| directory.error(reason))?;
        survivors.push(Survivor {
            directory,
            member,
            data,
        });
    }
    Ok(survivors)
}

async fn read(
    membership: &ClusterMembership,
    directory: &Directory,
    earlier: &[Survivor],
) -> Result<(FormerMember, StoppedNode), DirectoryError> {
    let member = FormerMember::read(directory.disk.clone()).await?;
    let member = member.ok_or(DirectoryError::NoMember)?;
    let own = membership.status();
    if own.cluster != Some(member.cluster) {
        return Err(DirectoryError::OtherCluster(member.cluster));
    }
    if own.data == member.data || earlier.iter().any(|other| other.member.data == member.data) {
        return Err(DirectoryError::Duplicate(member.id.node()));
    }
    if !membership.has_history_of(&member) {
        return Err(DirectoryError::OtherHistory);
    }
    let (disk, index) = (directory.disk.clone(), directory.index.clone());
    let data = StoppedNode::open(disk, index, member.data.0.to_be_bytes(), membership.groups()).await?;
    Ok((member, data))
}
