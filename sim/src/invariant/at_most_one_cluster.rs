//! At most one cluster is bootstrapped: all nodes that belong to a cluster belong to the same one. A second one would serve an empty
//! history under the same name.

use super::{Violation, ensure};

/// The id of the cluster, and the node that first reported it.
#[derive(Default)]
pub struct AtMostOneCluster {
    first: Option<(u128, u32)>,
}

impl AtMostOneCluster {
    /// Takes the id of the cluster that a node belongs to.
    ///
    /// # Errors
    /// If another id was reported before.
    pub fn observe(&mut self, node: u32, cluster: u128) -> Result<(), Violation> {
        let (first, by) = *self.first.get_or_insert((cluster, node));
        let because =
            format_args!("n{node} belongs to cluster {cluster:032x}, after n{by} belonged to cluster {first:032x}");
        ensure(first == cluster, "at-most-one-cluster", because)
    }

    /// The id of the cluster, once there is one.
    #[must_use]
    pub fn id(&self) -> Option<u128> {
        self.first.map(|(cluster, _)| cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_cluster_is_caught_even_on_the_same_node() {
        let mut invariant = AtMostOneCluster::default();
        assert_eq!(invariant.observe(1, 7), Ok(()));
        assert_eq!(invariant.observe(2, 7), Ok(()));
        assert!(invariant.observe(1, 8).is_err());
        assert_eq!(invariant.id(), Some(7));
    }
}
