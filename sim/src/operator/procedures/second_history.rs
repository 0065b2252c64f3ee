//! A bootstrap and a forced recovery beside running members whose addresses they lack. Neither may create a second history.

use std::time::Duration;

use futures_util::future::join;
use net::rt;
use node::Node;
use node::config::{Config, ExistingBackup};
use node::ids::NodeId;

use super::{Cluster, Outcome, POLL, Target};
use crate::cluster::machine::Machine;
use crate::engine::Down;

/// How long members take to reach the longest pause between their connection attempts.
const BACKOFF: Duration = Duration::from_secs(2);

/// How long the empty nodes run: longer than a bootstrap node listens.
pub(super) const RUN_FOR: Duration = Duration::from_secs(5);

impl Cluster {
    /// Two nodes start with empty disks, as the first nodes of a cluster that has grown: they have routes only to each other. The other
    /// members may be unable to reach the bootstrap node. Then both get their disks back.
    pub(crate) async fn wipe_first_nodes(self) -> Outcome {
        let nodes = self.shuffled(self.storage_nodes());
        self.require_redundancy()?;
        self.quiesce().await;
        let (first, second) = (nodes[0], nodes[1]);
        self.shut_down(first).await;
        self.shut_down(second).await;
        self.sleep(BACKOFF).await;
        if self.chance(0.5) {
            let others = self.deployed().into_iter().filter(|id| ![first, second].contains(id));
            others.for_each(|other| self.cut_link(first, other));
        }
        let run = async |id: u32, route: u32| {
            let mut config = self.config(id);
            // Only the running members are to prevent the bootstrap.
            config.cold.existing_backup = ExistingBackup::Ignore;
            if let Some(section) = &mut config.cluster {
                section.bootstrap_node_id = NodeId(first.into());
                section.routes = vec![self.machine(route).authority()];
            }
            let machine = self.machine(id).substitute(self.engine());
            if self.gets_a_cluster(&machine, config, RUN_FOR).await {
                let because = format!("n{id} belongs to a new cluster, while members of the first one are running");
                self.report("at-most-one-cluster", because);
            }
        };
        join(run(first, second), run(second, first)).await;
        self.repair_network();
        self.release(first);
        self.release(second);
        Ok(())
    }

    /// Runs a node that no invariant observes for a while. Returns whether it has become a member of a cluster.
    pub(super) async fn gets_a_cluster(&self, machine: &Machine, config: Config, limit: Duration) -> bool {
        self.engine().boot(machine.host);
        let environment = self.environment(machine, &config);
        let run = async move {
            let node = Node::start(config, environment)
                .await
                .expect("an empty directory can be used");
            while node.status().membership.cluster.is_none() {
                rt::sleep(POLL).await;
            }
        };
        let run = self.engine().spawn_on(machine.host, "node", run);
        let ended = rt::timeout(limit, run).await;
        self.kill_machine(machine, Down::Crash);
        matches!(ended, Ok(Ok(())))
    }

    /// All other members move to new addresses while a node is down, and the operator recovers the cluster from it.
    pub(crate) async fn recover_stale_node(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        let stale = self.one_of(&self.voters_of(self.any_group()), &target);
        self.shut_down(stale).await;
        let config = self.config(stale);
        // It would not find the nodes that move.
        self.state().lifecycle.former_member = None;
        let mut others = self.shuffled(self.deployed());
        others.retain(|id| *id != stale);
        for id in &others {
            self.shut_down(*id).await;
            self.machine(*id).state().moves += 1;
        }
        for id in self.shuffled(others) {
            self.start_and_wait(id).await;
        }
        self.sleep(BACKOFF).await;
        self.expect_rejected_recovery(stale, &config).await;
        // It must learn the new addresses before another procedure relies on them.
        self.settle().await;
        self.sleep(BACKOFF).await;
        Ok(())
    }
}
