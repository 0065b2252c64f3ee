//! A row of the index becomes unreadable while its node runs.

use bytes::Bytes;
use node::Node;
use node::keys::Key;
use storage::error::media_error;

use super::membership::{delete_quarantine, expect_corrupt_data};
use super::recovery::wait_for_backup;
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome, POLL, VOTERS, require};
use crate::invariant::index_repair::{Observation, index_repair, index_replacement};

/// How a corrupt row shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symptom {
    Checksum,
    ReadError,
}

/// A request, a log entry or the operator's scrub meets the corrupt row, and the node replaces its index.
pub(crate) async fn corrupt_index(operator: Operator, target: Target) -> Outcome {
    corrupt_one_index(&operator, target, Symptom::Checksum).await
}

/// The same with a sector that the disk cannot read.
pub(crate) async fn make_index_unreadable(operator: Operator, target: Target) -> Outcome {
    corrupt_one_index(&operator, target, Symptom::ReadError).await
}

async fn corrupt_one_index(operator: &Operator, target: Target, symptom: Symptom) -> Outcome {
    operator.require_redundancy()?;
    let id = operator.one_of(&operator.storage_nodes(), &target);
    let is_only_fault = operator.chance(0.5);
    if is_only_fault {
        operator.quiesce().await;
    }
    corrupt_rows(operator, &[(id, symptom)], is_only_fault).await;
    Ok(())
}

/// The same on two nodes at once, which may be the majority of a group.
pub(crate) async fn corrupt_two_indexes(operator: Operator) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    let has_copies = (0..operator.shape().groups).all(|group| operator.voters_of(group).len() >= VOTERS);
    let is_intact = operator.storage_nodes().into_iter().all(|id| !operator.is_damaged(id));
    require(has_copies && is_intact, "no third replica may be left")?;
    let ids = operator.shuffled(operator.storage_nodes());
    let rows = [(ids[0], Symptom::Checksum), (ids[1], Symptom::ReadError)];
    corrupt_rows(&operator, &rows, true).await;
    Ok(())
}

/// All nodes are stopped as planned, and lose their indexes. What their logs lack is then only in the backup.
pub(crate) async fn lose_all_indexes(operator: Operator) -> Outcome {
    operator.require_backup()?;
    operator.quiesce().await;
    operator.scrub().await;
    wait_for_backup(&operator).await;
    let ids = operator.deployed();
    for id in &ids {
        delete_quarantine(&operator, *id).await;
        operator.machine(*id).state().is_held = true;
    }
    ids.iter().for_each(|id| operator.stop(*id));
    while operator.is_stopping() {
        operator.sleep(POLL).await;
    }
    let marks = operator.state().applied_marks.clone();
    let is_backed_up = operator.backup_gap(&marks).is_none();
    // A state from the backup must end within the node's log, which the log of a released replica no longer does.
    let is_release = |key: Bytes| matches!(Key::decode(&key), Ok(Key::Released { .. }));
    let has_released = |id: u32| operator.machine(id).index.rows().into_keys().any(is_release);
    let mut victims = operator.storage_nodes();
    victims.retain(|id| is_backed_up && !has_released(*id));
    for id in victims {
        operator.machine(id).index.wipe();
        operator.record_corruption();
        expect_corrupt_data(&operator, id);
    }
    ids.iter().for_each(|id| operator.release(*id));
    operator.settle().await;
    // A node whose log ends before the state in the backup may have needed a quarantine.
    for id in ids {
        delete_quarantine(&operator, id).await;
    }
    require(is_backed_up, "the backup lacks the last entries")
}

async fn corrupt_rows(operator: &Operator, rows: &[(u32, Symptom)], is_only_fault: bool) {
    operator.scrub().await;
    for (id, _) in rows {
        delete_quarantine(operator, *id).await;
    }
    let bad_sector = || media_error("a sector of the index is unreadable");
    let mut before = Vec::new();
    for &(id, symptom) in rows {
        let machine = operator.machine(id);
        before.push((id, machine.incarnation(), machine.state().member));
        match symptom {
            Symptom::Checksum => machine.index.corrupt_row(),
            Symptom::ReadError => machine.index.corrupt_row_with(bad_sector),
        }
        expect_corrupt_data(operator, id);
    }
    operator.agenda().waiting_for = format!("these indexes are corrupt: {rows:?}");
    let polls = operator.draw(0..15);
    operator.sleep(POLL * polls).await;
    for &(id, incarnation, _) in &before {
        await_index_repair(operator, id, is_only_fault.then_some(incarnation)).await;
    }
    operator.settle().await;
    for (id, _, member) in before {
        let after = operator.machine(id).state().member;
        operator.record(index_replacement(id, member.filter(|_| is_only_fault), after));
        delete_quarantine(operator, id).await;
    }
}

/// Scrubs a node until its index is no longer corrupt. Its starts are counted from `first_incarnation`.
async fn await_index_repair(operator: &Operator, id: u32, first_incarnation: Option<u64>) {
    let machine = operator.machine(id);
    loop {
        let mut seen = scrub_and_ask_status(operator, id).await.unwrap_or_default();
        if !machine.index.is_corrupt() {
            return;
        }
        seen.starts = first_incarnation.map_or(0, |first| machine.incarnation() - first);
        operator.record(index_repair(id, seen));
        let pending = format!("no scrub has found the corrupt row of n{id}");
        operator.retry_later(pending).await;
    }
}

/// `None`: the node does not run, or has stopped meanwhile.
async fn scrub_and_ask_status(cluster: &Cluster, id: u32) -> Option<Observation> {
    let observing = |node: Node| async move {
        let is_scrub_clean = !node.groups().scrub().await.ok()?.index_corrupt;
        let is_healthy = node.cluster_health().await.is_healthy;
        Some(Observation {
            is_scrub_clean,
            is_healthy,
            starts: 0,
        })
    };
    cluster.on_node(id, "scrub", observing).await?
}
