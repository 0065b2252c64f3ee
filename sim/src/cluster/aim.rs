//! Races on purpose: the nodes and the moments at which requests and procedures are most likely to meet one.

use std::sync::Arc;
use std::time::Duration;

use node::ids::GroupId;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::Cluster;
use super::fault::{Fault, Target};
use crate::engine::Down;

/// Receives the id of a node to aim at.
pub(super) type Listener = Arc<dyn Fn(u32) + Send + Sync>;

impl Cluster {
    /// From now on the operator begins some procedures in awkward states. `listener` is called right after each change of a group's
    /// leader or voters and each installation of a Raft snapshot, with the id of a node to aim at. It must not refer to the cluster.
    pub fn aim(&self, listener: impl Fn(u32) + Send + Sync + 'static) {
        self.state().aim = Some(Arc::new(listener));
    }

    /// The id of a running node that has no replica of a group, or else one that lags the most.
    #[must_use]
    pub fn least_informed(&self, group: u32) -> Option<u32> {
        let mut nodes: Vec<_> = self.members().filter_map(|it| Some((it.id, it.node()?))).collect();
        nodes.shuffle(&mut *self.rng());
        let group = GroupId(group);
        let known = nodes.iter().map(|(id, node)| {
            let groups = node.groups();
            let applied = groups.is_local(group).then(|| groups.applied(group).map(|it| it.index));
            (*id, applied)
        });
        known.min_by_key(|(_, applied)| *applied).map(|(id, _)| id)
    }

    /// A group has changed; `at`: on this node only.
    pub(super) fn announce_change(&self, group: u32, at: Option<u32>) {
        let listener = self.state().aim.clone();
        if let Some(listener) = listener
            && let Some(id) = at.or_else(|| self.least_informed(group))
        {
            listener(id);
        }
    }

    /// Before some procedures, a node has just returned from a partition or a crash, or has just lost its leadership.
    pub(super) async fn unsettle(&self) {
        let aims = self.state().aim.is_some();
        if !aims || self.deployed().len() < 3 || self.rng().random_bool(0.4) {
            return;
        }
        let group = self.rng().random_range(0..self.0.shape.groups);
        let victim = match self.rng().random_bool(0.5) {
            true => None,
            false => Some(group as usize),
        };
        let victim = victim.and_then(|group| self.leaders()[group]);
        let Some(victim) = victim.or_else(|| self.least_informed(group)) else {
            return;
        };
        let (is_partition, lasts_ms) = {
            let mut rng = self.rng();
            (rng.random_bool(0.5), rng.random_range(100..2500))
        };
        match is_partition {
            true => self.perform(Fault::Isolate(Target::node(victim))),
            false => self.kill(victim, Down::Crash),
        }
        self.sleep(Duration::from_millis(lasts_ms)).await;
        match is_partition {
            true => self.repair_network(),
            false => self.boot(victim),
        }
    }
}
