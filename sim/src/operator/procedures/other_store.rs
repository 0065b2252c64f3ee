//! Nodes that are configured with another object store than their cluster: an empty one, an earlier copy, or none.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use node::config::ColdBackend;
use node::ids::NodeId;
use node::objects::MARK_PREFIX;
use node::operations::ClusterHealth;
use rand::RngExt;
use storage::cold::ColdStore;

use super::probe::{Probe, WRITE_TIMEOUT};
use super::{Cluster, Outcome, POLL, Target, require};
use crate::cold::SimulatedColdStore;
use crate::events::EventSink;

/// How long the status may take to name a node: members may have to verify their own store first.
const NAMED_WITHIN: Duration = Duration::from_secs(10);

/// The age of a backup without faults, in `cold.record_every`, and besides that: a new leader may have to write the state of its group.
const BACKUP_ROUNDS: u32 = 4;
const BACKUP_SLACK: Duration = Duration::from_secs(2);

const NO_STRAY_OBJECTS: &str = "no-stray-objects";
const REJECTED: &str = "misconfiguration-rejected";

/// The objects of clusters in a store.
fn objects_in(store: &SimulatedColdStore) -> BTreeSet<String> {
    let mut names = store.objects().keys();
    names.retain(|name| !name.starts_with(MARK_PREFIX));
    names
}

impl Cluster {
    /// Whether a node is configured with another store now. Procedures are queued, so that may be long after the fault
    /// was injected.
    #[must_use]
    pub fn has_node_with_other_store(&self) -> bool {
        let mut machines = self.0.machines.iter();
        machines.any(|machine| machine.state().other_store.is_some())
    }

    /// A member restarts with another store, and is made the leader of its groups. Then its configuration is corrected.
    pub(crate) async fn restart_with_other_store(self, target: Target) -> Outcome {
        self.prepare_other_store().await?;
        let id = self.one_of(&self.voters_of(self.any_group()), &target);
        self.shut_down(id).await;
        let store = self.other_store().await;
        let before = objects_in(&store);
        self.machine(id).state().other_store = Some(store.clone());
        self.start_and_wait(id).await;
        self.settle().await;
        let own = (0..self.0.shape.groups).filter(|group| self.voters_of(*group).contains(&id));
        join_all(own.map(|group| self.make_leader(group, id))).await;
        self.check_backup_completeness().await;
        if let Some(name) = objects_in(&store).symmetric_difference(&before).next() {
            let because = format!("n{id} has put or deleted {name} in a store that no other node uses");
            self.report(NO_STRAY_OBJECTS, because);
        }
        self.expect_named(id).await;
        self.shut_down(id).await;
        self.machine(id).state().other_store = None;
        self.release(id);
        Ok(())
    }

    /// A new node asks to join with another store, without one, or without backups.
    pub(crate) async fn join_with_other_store(self) -> Outcome {
        self.prepare_other_store().await?;
        let machine = &self.0.outsider;
        machine.replace();
        let member = self.any_storage_node();
        let mut config = self.config(member);
        config.server.node_id = NodeId(machine.id.into());
        config.server.listen = machine.authority();
        config.server.advertise = Some(machine.authority());
        let mistake = self.rng().random_range(0..4);
        match mistake {
            0 => config.cold.backend = ColdBackend::None,
            1 => config.cold.record_every = Duration::ZERO,
            _ => {
                let store = self.other_store().await;
                machine.state().other_store = Some(store);
            }
        }
        // A node that is admitted exits, to restart as a member.
        let running = async {
            if let Some(ending) = self.run_unobserved(machine, config, NAMED_WITHIN).await {
                self.report(REJECTED, format!("a misconfigured new node did not wait: {ending}"));
            }
        };
        join(running, self.expect_named(machine.id)).await;
        machine.state().other_store = None;
        self.resume_faults();
        // Until its request has expired, the status reports it.
        self.sleep(Duration::from_secs(6)).await;
        Ok(())
    }

    async fn prepare_other_store(&self) -> Outcome {
        require(self.has_backup(), "the cluster has no backup")?;
        self.require_redundancy()?;
        self.quiesce().await;
        self.wait_for_backup().await;
        Ok(())
    }

    /// An empty store, or a copy of the cluster's.
    async fn other_store(&self) -> SimulatedColdStore {
        if self.chance(0.5) {
            self.copy_of_store().await
        } else {
            self.empty_store()
        }
    }

    pub(in crate::cluster) fn empty_store(&self) -> SimulatedColdStore {
        let name = format!("other store {}", self.engine().now_ns());
        SimulatedColdStore::new(&self.engine().rng().fork(&name), EventSink::none())
    }

    pub(in crate::cluster) async fn copy_of_store(&self) -> SimulatedColdStore {
        let store = self.empty_store();
        let (from, to) = (self.0.cold.objects(), store.objects());
        for name in from.keys() {
            if let Ok(bytes) = from.get_range(&name, 0..u64::MAX).await {
                to.put_if_absent(&name, vec![bytes]).await.expect("the store is new");
            }
        }
        store
    }

    /// The status on a member whose store is the right one.
    pub(super) async fn status(&self) -> Option<ClusterHealth> {
        let mut right = self
            .shuffled(self.storage_nodes())
            .into_iter()
            .map(|id| self.machine(id));
        let machine = right.find(|machine| machine.state().other_store.is_none())?;
        let node = machine.node()?;
        let health = async move { node.cluster_health().await };
        self.engine().spawn_on(machine.host, "status", health).await.ok()
    }

    /// Checks that a restore would have all writes that are older than a backup may be, if the status is healthy.
    async fn check_backup_completeness(&self) {
        let groups = self.0.shape.groups;
        let machine = self.machine(self.any_storage_node());
        let writes = (0..groups).filter_map(|group| {
            let write = Probe::new("probe", group, groups).write(machine.node()?, 1, WRITE_TIMEOUT);
            Some(self.engine().spawn_on(machine.host, "probe", write))
        });
        join_all(writes).await;
        self.sleep(POLL).await;
        let marks = self.state().applied_marks.clone();
        self.sleep(self.0.shape.config.cold.record_every * BACKUP_ROUNDS + BACKUP_SLACK)
            .await;
        let is_healthy = self.status().await.is_some_and(|status| status.is_healthy);
        if is_healthy && let Some(incomplete) = self.backup_gap(&marks) {
            self.report(
                "backup-completeness",
                format!("the status is healthy, but {incomplete}"),
            );
        }
    }

    /// Checks that the status soon has a problem with the configuration of a node.
    async fn expect_named(&self, id: u32) {
        let began_ns = self.engine().now_ns();
        let is_named = |problem: &String| problem.starts_with(&format!("node {id} ")) && problem.contains("correct");
        while !self.status().await.is_some_and(|it| it.problems.iter().any(is_named)) {
            if Duration::from_nanos(self.engine().now_ns() - began_ns) > NAMED_WITHIN {
                return self.report(
                    REJECTED,
                    format!("the status does not name the misconfigured node {id}"),
                );
            }
            self.sleep(POLL * 2).await;
        }
    }
}
