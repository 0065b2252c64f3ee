//! A deployment tool replaces the configuration of nodes: it renames them, or drops their access rules.

use std::time::Duration;

use node::cluster::protection::ProtectionError;
use node::config::{ColdBackend, Config};
use node::{Node, StartError};
use rand::seq::SliceRandom;

use super::mistakes::EXITS_WITHIN;
use super::second_history::{RUN_FOR, gets_a_cluster};
use super::strangers::config_of_stranger;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome};
use crate::cluster::{Cluster, access};
use crate::engine::Down;
use crate::net::Net;

/// How long the cluster may report the join request of a node that has stopped.
pub(super) const REQUEST_EXPIRES: Duration = Duration::from_secs(6);

/// An empty bootstrap node has no routes to the cluster, and no member dials it. Only its headless Service lists
/// members, which may be down. Afterwards the directory gets the settings of a new cluster, which it must create.
pub(crate) async fn start_renamed_node(operator: Operator, target: Target) -> Outcome {
    let (machine, mut config) = (operator.outsider(), config_of_stranger(&operator).await?);
    config.cold.backend = ColdBackend::None;
    access::remove_rules(&mut config, Some(false));
    let ip_of = |host| Net::addr(host, 0).ip().to_string();
    let behind = |service: String, name: &str, groups: u32| {
        let mut config = config.clone();
        if let Some(section) = &mut config.cluster {
            section.routes.clear();
            section.headless_service_host = Some(service);
            (section.name, section.groups) = (name.into(), Some(groups));
        }
        config
    };
    let stopped = operator.chance(0.3).then(|| operator.member_for(&target));
    let members = stopped.map_or_else(|| operator.deployed(), |id| vec![id]);
    let hosts = members.iter().map(|id| operator.machine(*id).host);
    let mut listed: Vec<String> = hosts.chain([machine.host]).map(ip_of).collect();
    listed.shuffle(&mut *operator.rng());
    let service = if operator.chance(0.15) {
        "unknown".into()
    } else {
        listed.join("_")
    };
    let name = if operator.chance(0.7) { "sim" } else { "renamed" };
    if let Some(id) = stopped {
        operator.shut_down(id).await;
    }
    // It must not be admitted: it lacks the required access control, or else has another number of groups.
    let is_protected = operator.settings().access.has_rules();
    let renamed = behind(service, name, operator.shape().groups + u32::from(!is_protected));
    machine.state().incarnation += 1;
    let is_member = gets_a_cluster(&operator, machine, renamed, RUN_FOR).await;
    if let Some(id) = stopped {
        operator.release(id);
    }
    if is_member {
        let because = "a renamed node has bootstrapped a second cluster, or was admitted despite its settings";
        operator.report("at-most-one-cluster", because);
        return Ok(());
    }
    let corrected = behind(ip_of(machine.host), "new", 1);
    machine.state().incarnation += 1;
    if !gets_a_cluster(&operator, machine, corrected, EXITS_WITHIN).await {
        let because = "a node that is alone behind its Service does not bootstrap after its settings were corrected";
        operator.report("misconfiguration-rejected", because);
    }
    operator.resume_faults();
    operator.sleep(REQUEST_EXPIRES).await;
    Ok(())
}

/// A single node restarts with and without access rules and `access.required`, and loses power in between.
pub(crate) async fn drop_access_rules(operator: Operator) -> Outcome {
    let mut config = config_of_stranger(&operator).await?;
    config.cluster = None;
    config.cold.backend = ColdBackend::None;
    let mut is_required = false;
    for _ in 0..8 {
        let required = [Some(true), Some(false), None, None][operator.draw(0..4)];
        let has_rules = required == Some(true) || operator.chance(0.3);
        access::remove_rules(&mut config, required);
        config.access.rules = has_rules.then(access::rules);
        is_required = has_rules || required.unwrap_or(is_required);
        let ending = start_and_lose_power(&operator, config.clone()).await;
        let is_expected = match &ending {
            Some(StartError::Protection(ProtectionError::RulesMissing)) => is_required && !has_rules,
            Some(_) => false,
            None => has_rules || !is_required,
        };
        if !is_expected {
            let because = format!(
                "access control required: {is_required}, configured: {has_rules}, but the error at startup is {ending:?}"
            );
            operator.report("misconfiguration-rejected", because);
        }
    }
    Ok(())
}

/// Starts a node outside of the cluster, and cuts its power at once. Returns why it did not start, if so.
async fn start_and_lose_power(cluster: &Cluster, config: Config) -> Option<StartError> {
    let machine = cluster.outsider();
    machine.state().incarnation += 1;
    cluster.engine().boot(machine.host);
    let environment = cluster.environment(machine, &config);
    let start = async move { Node::start(config, environment).await.err() };
    let error = cluster.engine().spawn_on(machine.host, "node", start).await;
    cluster.kill_machine(machine, Down::PowerLoss);
    error.expect("no fault affects this machine")
}
