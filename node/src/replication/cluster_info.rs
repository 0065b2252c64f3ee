//! What the groups need to know about their cluster.

use crate::cluster::ClusterMembership;
use crate::identity::FIRST_FORMAT;

/// The state of the cluster that is kept outside of its groups.
pub trait ClusterInfo: Send + Sync + 'static {
    /// The newest log format that every member reads.
    fn log_format(&self) -> u8;

    /// The number of the last restore or forced recovery, or 0. It is the same on all members, and differs between any two restores.
    fn restores(&self) -> u64;
}

impl ClusterInfo for ClusterMembership {
    fn log_format(&self) -> u8 {
        Self::log_format(self)
    }

    fn restores(&self) -> u64 {
        // The counter alone would repeat if two copies of an S3 bucket or a data directory were restored.
        self.last_restore()
            .map_or(0, |restore| (restore.count << 32) | u64::from(restore.origin.0 as u32))
    }
}

/// For groups that belong to no cluster, such as those that verify a backup.
pub(crate) struct NoCluster;

impl ClusterInfo for NoCluster {
    fn log_format(&self) -> u8 {
        FIRST_FORMAT
    }

    fn restores(&self) -> u64 {
        0
    }
}
