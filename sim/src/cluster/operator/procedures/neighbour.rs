//! A second single node is deployed with the S3 bucket of the running cluster. It must start, and leave the cluster alone.

use std::time::Duration;

use node::config::ExistingBackup;
use node::objects::MARK_PREFIX;
use storage::cold::ColdStore;

use super::mistakes::{renew_outsider, run_unobserved};
use super::recovery::wait_for_backup;
use super::second_history::gets_a_cluster;
use crate::cluster::Cluster;
use crate::cluster::operator::{Operator, Outcome};

/// Two heartbeats at the longest interval, after a check that has failed.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// How long the neighbour runs afterwards: long enough to elect its leaders, and to collect garbage.
const RUNS_FOR: Duration = Duration::from_secs(3);

/// The invariants of the cluster notice if it is fenced, or loses an object.
pub(crate) async fn start_neighbour(operator: Operator) -> Outcome {
    operator.require_backup()?;
    operator.quiesce().await;
    wait_for_backup(&operator).await;
    let (machine, mut config) = renew_outsider(&operator);
    config.cluster = None;
    config.cold.existing_backup = ExistingBackup::Wait;
    // The invariants would take its backup for the cluster's.
    (config.cold.record_every, config.cold.backup_retention) = (Duration::ZERO, None);
    machine.state().incarnation += 1;
    if !gets_a_cluster(&operator, machine, config.clone(), STARTS_WITHIN).await {
        let because = "a single node does not start beside the backup of a running cluster";
        operator.report("shared-bucket-liveness", because);
    } else if let Some(ending) = run_unobserved(&operator, machine, config, RUNS_FOR).await {
        operator.report("shared-bucket-liveness", format!("the second node exits: {ending}"));
    }
    remove_other_clusters(&operator).await;
    Ok(())
}

/// Later restores do not name their cluster, and so must find only one.
async fn remove_other_clusters(cluster: &Cluster) {
    let Some(cluster_id) = cluster.state().clusters.id() else {
        return;
    };
    let own = format!("{cluster_id:032x}/");
    for key in cluster.cold_names() {
        if !key.starts_with(&own) && !key.starts_with(MARK_PREFIX) {
            let deleted = cluster.cold().objects().delete(&key).await;
            deleted.expect("memory does not fail");
        }
    }
}
