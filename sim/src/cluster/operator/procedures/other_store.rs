//! Nodes that are configured with another object store than their cluster: an empty one, an earlier copy, or none.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use node::Node;
use node::config::ColdBackend;
use node::objects::MARK_PREFIX;
use node::operations::ClusterHealth;

use super::mistakes::{renew_outsider, run_unobserved};
use super::probe::{Probe, WRITE_TIMEOUT};
use super::recovery::wait_for_backup;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome, POLL};
use crate::cold::SimulatedColdStore;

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

/// A member restarts with another store, and is made the leader of its groups. Then its configuration is corrected.
pub(crate) async fn restart_with_other_store(operator: Operator, target: Target) -> Outcome {
    prepare_other_store(&operator).await?;
    let id = operator.voter_for(&target);
    operator.shut_down(id).await;
    let store = other_store(&operator).await;
    let before = objects_in(&store);
    operator.machine(id).state().other_store = Some(store.clone());
    operator.start_and_wait(id).await;
    operator.settle().await;
    let own = (0..operator.shape().groups).filter(|group| operator.voters_of(*group).contains(&id));
    join_all(own.map(|group| operator.make_leader(group, id))).await;
    check_backup_completeness(&operator).await;
    if let Some(name) = objects_in(&store).symmetric_difference(&before).next() {
        let because = format!("n{id} has put or deleted {name} in a store that no other node uses");
        operator.report(NO_STRAY_OBJECTS, because);
    }
    expect_named(&operator, id).await;
    operator.shut_down(id).await;
    operator.machine(id).state().other_store = None;
    operator.release(id);
    Ok(())
}

/// A new node asks to join with another store, without one, or without backups.
pub(crate) async fn join_with_other_store(operator: Operator) -> Outcome {
    prepare_other_store(&operator).await?;
    let (machine, mut config) = renew_outsider(&operator);
    let mistake = operator.draw(0..4);
    match mistake {
        0 => config.cold.backend = ColdBackend::None,
        1 => config.cold.record_every = Duration::ZERO,
        _ => {
            let store = other_store(&operator).await;
            machine.state().other_store = Some(store);
        }
    }
    // A node that is admitted exits, to restart as a member.
    let running = async {
        if let Some(ending) = run_unobserved(&operator, machine, config, NAMED_WITHIN).await {
            operator.report(REJECTED, format!("a misconfigured new node did not wait: {ending}"));
        }
    };
    join(running, expect_named(&operator, machine.id)).await;
    machine.state().other_store = None;
    operator.resume_faults();
    // Until its request has expired, the status reports it.
    operator.sleep(Duration::from_secs(6)).await;
    Ok(())
}

async fn prepare_other_store(operator: &Operator) -> Outcome {
    operator.require_backup()?;
    operator.require_redundancy()?;
    operator.quiesce().await;
    wait_for_backup(operator).await;
    Ok(())
}

/// An empty store, or a copy of the cluster's.
async fn other_store(operator: &Operator) -> SimulatedColdStore {
    if operator.chance(0.5) {
        operator.copy_of_store().await
    } else {
        operator.empty_store()
    }
}

/// The status on a member whose store is the right one.
pub(super) async fn status(operator: &Operator) -> Option<ClusterHealth> {
    let mut ids = operator.shuffled(operator.storage_nodes()).into_iter();
    let id = ids.find(|id| operator.machine(*id).state().other_store.is_none())?;
    let health = |node: Node| async move { node.cluster_health().await };
    operator.on_node(id, "status", health).await
}

/// Checks that a restore would have all writes that are older than a backup may be, if the status is healthy.
async fn check_backup_completeness(operator: &Operator) {
    let machine = operator.machine(operator.any_storage_node());
    let writes = (0..operator.shape().groups).filter_map(|group| {
        let write = Probe::new(operator, "probe", group).write(machine.node()?, 1, WRITE_TIMEOUT);
        Some(operator.engine().spawn_on(machine.host, "probe", write))
    });
    join_all(writes).await;
    operator.sleep(POLL).await;
    let marks = operator.state().applied_marks.clone();
    let age = operator.settings().cold.record_every * BACKUP_ROUNDS + BACKUP_SLACK;
    operator.sleep(age).await;
    let is_healthy = status(operator).await.is_some_and(|status| status.is_healthy);
    if is_healthy && let Some(incomplete) = operator.backup_gap(&marks) {
        let because = format!("the status is healthy, but {incomplete}");
        operator.report("backup-completeness", because);
    }
}

/// Checks that the status soon has a problem with the configuration of a node.
async fn expect_named(operator: &Operator, id: u32) {
    let began_ns = operator.now_ns();
    let is_named = |problem: &String| problem.starts_with(&format!("node {id} ")) && problem.contains("correct");
    let names_it = |status: ClusterHealth| status.problems.iter().any(is_named);
    while !status(operator).await.is_some_and(names_it) {
        if operator.since(began_ns) > NAMED_WITHIN {
            let because = format!("the status does not name the misconfigured node {id}");
            return operator.report(REJECTED, because);
        }
        operator.sleep(POLL * 2).await;
    }
}
