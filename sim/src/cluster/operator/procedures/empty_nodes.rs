//! All disks are lost, and a supervisor restarts the nodes. A new cluster would violate `at-most-one-cluster`.

use node::backup::restore::{self, Found};
use node::config::ExistingBackup;
use node::objects::{HEARTBEATS_MISSED, heartbeat_every, heartbeat_prefix};
use storage::cold::ColdStore;

use super::recovery::{lose_cluster, restore_by_command, start_restored};
use crate::cluster::Cluster;
use crate::cluster::operator::restore::{record_restored, restore_arguments, restore_request};
use crate::cluster::operator::{Operator, Outcome};

/// The operator waits until a node names the backup, and restores it by the command or by the setting.
pub(crate) async fn restart_empty_nodes(operator: Operator) -> Outcome {
    lose_cluster(&operator, operator.deployed().len() as u32).await?;
    let cluster = operator.state().clusters.id().unwrap_or_default();
    operator.deployed().into_iter().for_each(|id| operator.release(id));
    let advice = loop {
        let status = operator.machine(1).node().map(|node| node.status().membership);
        let advice = status.map(|status| status.waiting_for.concat()).unwrap_or_default();
        if advice.contains(&format!("{cluster:032x}")) && advice.contains("holds") {
            break advice;
        }
        operator.wait_for("the empty nodes do not name their backup").await;
    };
    if !operator.deployment().is_clustered {
        deliver_late_heartbeat(&operator, cluster).await;
    }
    operator.shut_down(1).await;
    if advice.contains("\"restore\"")
        && operator.chance(0.7)
        && let Some(found) = restore_a_copy(&operator).await
    {
        operator.change_deployment(|deployment| deployment.existing_backup = ExistingBackup::Restore);
        record_restored(&operator, &found, false);
    } else {
        restore_by_command(&operator).await;
    }
    // The nodes that have kept running need not catch up with the lost entries.
    for machine in operator.machines() {
        machine.state().applied_at_start = operator.state().applied_marks.clone();
    }
    start_restored(&operator).await;
    operator.change_deployment(|deployment| deployment.existing_backup = ExistingBackup::Wait);
    Ok(())
}

/// Shows where a restore ends. It brings all groups to one time, which can precede the end of a group's backup.
async fn restore_a_copy(cluster: &Cluster) -> Option<Found> {
    let (store, (config, target)) = (cluster.copy_of_store().await, restore_arguments(cluster, None));
    let request = restore_request(cluster, target, cluster.true_time_ms());
    let prepared = restore::prepare(&config, cluster.scratch().disk, store.mount(), request, &mut ()).await;
    prepared.ok()
}

/// The store completes an upload of the lost node. Its replacement must not conclude that it still runs.
async fn deliver_late_heartbeat(cluster: &Cluster, id: u128) {
    let (store, prefix) = (cluster.cold().objects(), heartbeat_prefix(id));
    let Some(last) = cluster.cold_names().into_iter().rfind(|key| key.starts_with(&prefix)) else {
        return;
    };
    let heartbeat = store.get_range(&last, 0..u64::MAX).await.expect("it was listed");
    let every = heartbeat_every(cluster.config(1).cold.record_every);
    cluster.sleep(every).await;
    let put = store.put_if_absent(&format!("{last}0"), vec![heartbeat]);
    put.await.expect("the name is new");
    cluster.sleep(every * HEARTBEATS_MISSED).await;
}
