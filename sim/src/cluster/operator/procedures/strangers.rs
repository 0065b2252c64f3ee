//! Nodes with another history are started beside the cluster, with its name and routes. None may harm it.

use std::time::Duration;

use node::backup::restore;
use node::config::{ColdBackend, Config};

use super::mistakes::{exits, renew_outsider, run_unobserved};
use super::recovery::wait_for_backup;
use crate::cluster::operator::restore::restore_request;
use crate::cluster::operator::{Operator, Outcome, Skipped, require};
use crate::engine::Down;

/// How long a single node runs before it is given the name of the cluster: long enough to bootstrap.
const RUNS_ALONE: Duration = Duration::from_secs(3);

pub(crate) async fn start_stranger(operator: Operator) -> Outcome {
    match operator.has_backup() && operator.chance(0.5) {
        true => restore_beside_cluster(operator.clone(), false).await,
        false => take_name(&operator).await,
    }
}

/// A single node with data of its own is configured as the bootstrap node of the running cluster.
async fn take_name(operator: &Operator) -> Outcome {
    let (machine, mut config) = (operator.outsider(), config_of_stranger(operator).await?);
    config.cold.backend = ColdBackend::None;
    // A single node has the default number.
    config.cluster.iter_mut().for_each(|section| section.groups = None);
    let mut alone = config.clone();
    alone.cluster = None;
    run_unobserved(operator, machine, alone, RUNS_ALONE).await;
    expect_exit(operator, config, "a single node has taken the name of the cluster").await;
    Ok(())
}

/// The backup is copied to another S3 bucket, and restored by a node that has routes to the running cluster: from
/// the start, or only after it has completed the restore alone.
pub(crate) async fn restore_beside_cluster(operator: Operator, begins_alone: bool) -> Outcome {
    operator.require_backup()?;
    let (machine, config) = (operator.outsider(), config_of_stranger(&operator).await?);
    wait_for_backup(&operator).await;
    let store = operator.copy_of_store().await;
    machine.state().other_store = Some(store);
    operator.engine().boot(machine.host);
    let (environment, restoring) = (operator.environment(machine, &config), config.clone());
    let request = restore_request(&operator, restore::Target::default(), environment.clock.now_ms());
    let prepare = async move {
        let cold = environment.cold.expect("the cluster has a backup");
        restore::prepare(&restoring, environment.disk, cold, request, &mut ()).await
    };
    let prepared = operator.engine().spawn_on(machine.host, "restore", prepare).await;
    let is_prepared = matches!(prepared, Ok(Ok(_)));
    operator.kill_machine(machine, Down::Crash);
    if is_prepared && begins_alone {
        let mut alone = config.clone();
        alone.cluster.iter_mut().for_each(|section| section.routes.clear());
        run_unobserved(&operator, machine, alone, RUNS_ALONE).await;
        run_unobserved(&operator, machine, config, RUNS_ALONE).await;
    } else if is_prepared {
        expect_exit(&operator, config, "a restored node runs beside the cluster").await;
    }
    machine.state().other_store = None;
    require(is_prepared, "the copy of the backup cannot be restored")
}

/// Empties the machine outside of the cluster, and returns its configuration as a bootstrap node.
pub(super) async fn config_of_stranger(operator: &Operator) -> Result<Config, Skipped> {
    require(operator.voters().len() > 1, "there is only one voter")?;
    operator.quiesce().await;
    let (_, mut config) = renew_outsider(operator);
    let section = config.cluster.as_mut().ok_or(Skipped("there is no cluster"))?;
    section.bootstrap_node_id = config.server.node_id;
    section.routes = Vec::from_iter(operator.voters().iter().map(|id| operator.machine(*id).authority()));
    Ok(config)
}

async fn expect_exit(operator: &Operator, config: Config, otherwise: &str) {
    if !exits(operator, operator.outsider(), config).await {
        operator.report("misconfiguration-rejected", otherwise);
    }
}
