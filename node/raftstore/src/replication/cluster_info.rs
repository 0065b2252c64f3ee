//! What the groups need to know about their cluster.

use std::time::Duration;

use node_membership::cluster::ClusterMembership;
use node_membership::identity::Restore;

/// The state of the cluster that is kept outside of its groups.
pub trait ClusterInfo: Send + Sync + 'static {
    /// The number of the last restore or forced recovery, or 0. It is the same on all members, and differs between any two restores.
    fn restores(&self) -> u64;

    /// The longest lease that the election timeouts of the other members allow now.
    fn lease_limit(&self) -> Duration {
        Duration::MAX
    }

    /// For how long this node may have promised its vote to a leader before it started.
    fn earlier_promise(&self) -> Duration {
        Duration::ZERO
    }
}

impl ClusterInfo for ClusterMembership {
    fn restores(&self) -> u64 {
        self.last_restore().map_or(0, number_of)
    }

    fn lease_limit(&self) -> Duration {
        Self::lease_limit(self)
    }

    fn earlier_promise(&self) -> Duration {
        Self::earlier_promise(self)
    }
}

/// The counter alone would repeat if two copies of an S3 bucket or of a data directory were restored.
fn number_of(restore: Restore) -> u64 {
    (restore.count << 32) | u64::from(restore.origin.0 as u32)
}

/// For groups that belong to no cluster, such as those that verify a backup.
pub struct NoCluster;

impl ClusterInfo for NoCluster {
    fn restores(&self) -> u64 {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::identity::UniqueId;

    /// Golden: the number is part of the incarnation tokens that clients store.
    #[test]
    fn the_number_of_a_restore_has_its_counter_and_its_origin() {
        let origin = UniqueId(0x77_1234_5678);
        assert_eq!(number_of(Restore { count: 2, origin }), 0x2_1234_5678);
    }
}
