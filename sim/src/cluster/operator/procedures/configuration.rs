//! Procedures that change the configuration: `docs/operations/upgrading.md#rolling-restart` and
//! `docs/operations/cold.md#add-an-object-store`.

use node::config::ColdBackend;

use crate::cluster::operator::{Operator, Outcome, require};

/// Restarts all nodes with other settings, and some at another address.
pub(crate) async fn reconfigure(operator: Operator) -> Outcome {
    operator.change_deployment(|deployment| deployment.is_retuned = !deployment.is_retuned);
    // It would not find the nodes that move.
    operator.agenda().former_member = None;
    restart_each(&operator, 0.2).await;
    Ok(())
}

/// Gives an S3 bucket to a cluster that had none.
pub(crate) async fn add_bucket(operator: Operator) -> Outcome {
    let backend = operator.deployment().backend;
    require(backend != ColdBackend::S3, "the cluster already has an S3 bucket")?;
    require(operator.settings().s3.bucket.is_some(), "no S3 bucket is configured")?;
    if backend == ColdBackend::Local {
        operator.change_deployment(|deployment| deployment.backend = ColdBackend::None);
        restart_each(&operator, 0.0).await;
    }
    operator.change_deployment(|deployment| deployment.backend = ColdBackend::S3);
    restart_each(&operator, 0.0).await;
    Ok(())
}

/// Restarts the nodes one after the other.
async fn restart_each(operator: &Operator, move_chance: f64) {
    for id in operator.shuffled(operator.deployed()) {
        operator.shut_down(id).await;
        if operator.chance(move_chance) {
            operator.machine(id).state().moves += 1;
        }
        operator.release(id);
        operator.settle().await;
    }
}
