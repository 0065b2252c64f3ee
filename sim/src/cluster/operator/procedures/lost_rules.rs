//! The data of a protected cluster comes back on a node without access rules. That node must not serve it.

use std::time::Duration;

use http::Request;
use net::{rt, serve::Client};
use node::Node;
use node::backup::restore;
use node::config::{Config, ExistingBackup};

use super::recovery::wait_for_backup;
use super::redeployment::REQUEST_EXPIRES;
use super::strangers::config_of_stranger;
use crate::cluster::access::remove_rules;
use crate::cluster::fault::Target;
use crate::cluster::machine::Machine;
use crate::cluster::operator::restore::restore_request;
use crate::cluster::operator::{Operator, Outcome, require};
use crate::engine::Down;

const PROPERTY: &str = "protection-retained";

/// How long a client tries to get data: longer than a join, or the restore of a prepared directory.
const PROBE_FOR: Duration = Duration::from_secs(8);
const PROBE_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn return_without_rules(operator: Operator, target: Target) -> Outcome {
    require(operator.settings().access.has_rules(), "there are no access rules")?;
    match operator.draw(0..if operator.has_backup() { 4 } else { 2 }) {
        0 => restart(&operator, &target).await,
        1 => join(&operator).await,
        _ => restore(&operator).await,
    }
}

async fn restart(operator: &Operator, target: &Target) -> Outcome {
    let id = operator.member_for(target);
    operator.quiesce().await;
    operator.shut_down(id).await;
    let mut config = operator.config(id);
    remove_rules(&mut config, None);
    probe(operator, operator.machine(id), config, "a restart").await;
    operator.release(id);
    Ok(())
}

/// Not even an open node may join: nobody has opened the cluster.
async fn join(operator: &Operator) -> Outcome {
    let mut config = config_of_stranger(operator).await?;
    remove_rules(&mut config, operator.chance(0.5).then_some(false));
    probe(operator, operator.outsider(), config, "a join").await;
    operator.resume_faults();
    operator.sleep(REQUEST_EXPIRES).await;
    Ok(())
}

/// A copy of the backup is restored: by the command, with the rules or without them, or else by the node itself.
async fn restore(operator: &Operator) -> Outcome {
    let (machine, mut protected) = (operator.outsider(), config_of_stranger(operator).await?);
    protected.cluster.iter_mut().for_each(|section| section.routes.clear());
    let mut local = protected.clone();
    remove_rules(&mut local, None);
    local.cold.existing_backup = ExistingBackup::Restore;
    wait_for_backup(operator).await;
    let store = operator.copy_of_store().await;
    machine.state().other_store = Some(store);
    if operator.chance(0.6) {
        let config = if operator.chance(0.5) { protected } else { local.clone() };
        operator.engine().boot(machine.host);
        let environment = operator.environment(machine, &config);
        let request = restore_request(operator, restore::Target::default(), environment.clock.now_ms());
        let prepare = async move {
            let cold = environment.cold.expect("the cluster has a backup");
            restore::prepare(&config, environment.disk, cold, request, &mut ()).await
        };
        // Whether it succeeds or not, a hurried operator starts the node.
        let _prepared = operator.engine().spawn_on(machine.host, "restore", prepare).await;
        operator.kill_machine(machine, Down::PowerLoss);
    }
    probe(operator, machine, local, "a restore").await;
    machine.state().other_store = None;
    Ok(())
}

/// Runs a node that no invariant observes, and asks it for its buckets from its own machine, without a token.
async fn probe(operator: &Operator, machine: &Machine, config: Config, way: &str) {
    machine.state().incarnation += 1;
    operator.engine().boot(machine.host);
    let environment = operator.environment(machine, &config);
    let serves = async move {
        let Ok(node) = Node::start(config, environment).await else {
            return false;
        };
        let (client, url): (Client, _) = (Client::default(), format!("http://{}/cluster/buckets", node.address()));
        loop {
            rt::sleep(PROBE_EVERY).await;
            let status = node.status().membership;
            // A node that is admitted restarts first, and then serves.
            if status.cluster.is_some() && status.members.len() > 1 {
                return true;
            }
            let request = Request::get(&url).body(Default::default()).expect("a valid request");
            let Ok(response) = client.call(request, PROBE_EVERY).await else {
                continue;
            };
            // A backup that a fault has emptied leaves a new cluster, which has nothing to protect.
            let buckets = serde_json::from_slice::<serde_json::Value>(response.body());
            if buckets.is_ok_and(|page| page["buckets"].as_array().is_some_and(|all| !all.is_empty())) {
                return true;
            }
        }
    };
    let serves = rt::timeout(PROBE_FOR, operator.engine().spawn_on(machine.host, "node", serves)).await;
    operator.kill_machine(machine, Down::Crash);
    if matches!(serves, Ok(Ok(true))) {
        operator.report(
            PROPERTY,
            format!("after {way}, a node without access rules serves protected data"),
        );
    }
}
