//! All disks are lost, and a supervisor restarts the nodes. A new cluster would violate `at-most-one-cluster`.

use node::backup::BackupFiles;
use node::config::ExistingBackup;
use node::ids::GroupId;
use node::objects::{HEARTBEATS_MISSED, heartbeat_every, heartbeat_prefix};
use storage::cold::ColdStore;

use super::{Cluster, Outcome};

impl Cluster {
    /// The operator waits until a node names the backup, and restores it by the command or by the setting.
    pub(crate) async fn restart_empty_nodes(self) -> Outcome {
        self.lose_cluster(self.deployed().len() as u32).await?;
        let cluster = self.state().clusters.id().unwrap_or_default();
        self.deployed().into_iter().for_each(|id| self.release(id));
        let advice = loop {
            let status = self.machine(1).node().map(|node| node.status().membership);
            let advice = status.map(|status| status.waiting_for.concat()).unwrap_or_default();
            if advice.contains(&format!("{cluster:032x}")) && advice.contains("holds") {
                break advice;
            }
            self.wait_for("the empty nodes do not name their backup").await;
        };
        if !self.deployment().is_clustered {
            self.deliver_late_heartbeat(cluster).await;
        }
        self.shut_down(1).await;
        if advice.contains("\"restore\"") && self.chance(0.7) {
            self.change_deployment(|deployment| deployment.existing_backup = ExistingBackup::Restore);
            let files = BackupFiles::among(cluster, self.cold_names());
            let mut state = self.state();
            for group in 0..self.0.shape.groups {
                let end = files.chain(GroupId(group)).end().unwrap_or(0);
                state.invariants.comes_back(group, end);
                state.applied_marks.insert(group, end);
            }
        } else {
            self.restore_by_command().await;
        }
        // The nodes that have kept running need not catch up with the lost entries.
        for machine in &self.0.machines {
            machine.state().applied_at_start.clone_from(&self.state().applied_marks);
        }
        self.start_restored().await;
        self.change_deployment(|deployment| deployment.existing_backup = ExistingBackup::Wait);
        Ok(())
    }

    /// The store completes an upload of the lost node. Its replacement must not conclude that it still runs.
    async fn deliver_late_heartbeat(&self, cluster: u128) {
        let (store, prefix) = (self.0.cold.objects(), heartbeat_prefix(cluster));
        let Some(last) = self.cold_names().into_iter().rfind(|key| key.starts_with(&prefix)) else {
            return;
        };
        let heartbeat = store.get_range(&last, 0..u64::MAX).await.expect("it was listed");
        let every = heartbeat_every(self.0.shape.config.cold.record_every);
        self.sleep(every).await;
        let late = format!("{last}0");
        store
            .put_if_absent(&late, vec![heartbeat])
            .await
            .expect("the name is new");
        self.sleep(every * HEARTBEATS_MISSED).await;
    }
}
