//! Another program deletes, truncates or archives objects. One audit period later, a healthy status implies a restorable
//! backup. So does the success of a backup on request, at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use node::backup::BackupFiles;
use node::ids::GroupId;
use node::objects::{Defect, named};
use storage::cold::ColdStore;

use super::other_store::status;
use super::recovery::wait_for_backup;
use crate::cluster::Cluster;
use crate::cluster::checks::backup_history::backs_up;
use crate::cluster::fault::Fault;
use crate::cluster::operator::{Operator, Outcome, require};

/// How long the listings of an audit may take without faults, also with the shortest pages.
const AUDIT_TAKES: Duration = Duration::from_secs(6);

/// The longest `cold.sweep_every` that the operator waits for.
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// Parts of the names of what a restore needs.
const KINDS: [&str; 3] = ["/record/", "/owner/", "/group-"];

/// A name has the length of its backup file modulo a number above this one.
const CUT_BYTES_MAX: usize = 4000;

/// The cluster must rewrite its backup. The operator returns the cold data from a copy.
pub(crate) async fn lose_objects(operator: Operator, defect: Defect) -> Outcome {
    let cold = &operator.settings().cold;
    operator.require_backup()?;
    require(cold.sweep_every + cold.every <= PERIOD_MAX, "audits are too rare")?;
    operator.quiesce().await;
    let marks = operator.state().applied_marks.clone();
    wait_for_backup(&operator).await;
    let owner = last_owner(&operator);
    let kinds = operator.draw(1..1_u32 << KINDS.len());
    let share = if operator.chance(0.5) { 1.0 } else { 0.3 };
    let (store, mut copies) = (operator.cold().objects(), BTreeMap::new());
    for key in operator.cold_names() {
        let kind = KINDS.iter().position(|kind| key.contains(kind));
        // An unreadable record of ownership or retention cannot be written again, because its name is taken.
        let is_eligible = defect == Defect::Missing || key.contains("/record/") || named(&key).is_some();
        if is_eligible && kind.is_some_and(|kind| kinds & (1 << kind) != 0) && operator.chance(share) {
            let bytes = store.get_range(&key, 0..u64::MAX).await.expect("it was listed");
            damage(&operator, &key, &bytes, defect).await;
            operator.state().lifecycle.vanished.insert(key.clone());
            copies.insert(key, bytes);
        }
    }
    // A deleted object may return by a retried upload, so only the names tell whether it is missing.
    let mut unreadable: BTreeSet<String> = copies.keys().filter(|_| defect != Defect::Missing).cloned().collect();
    // For clients and for the backlog of the backup, this is a fault of the store.
    operator.record_action(Fault::ColdOut);
    if operator.chance(0.3)
        && backs_up(&operator, operator.shuffled(operator.storage_nodes())[0]).await
        && let Some(defect) = restore_defect(&operator, owner.as_deref(), &marks, &unreadable)
    {
        let because = format!("a requested backup has succeeded, but {defect}");
        operator.report("backup-restorability", because);
    }
    operator.sleep(cold.sweep_every + cold.every + AUDIT_TAKES).await;
    // The status warns of a leader that is too new to have audited its group.
    let status = status(&operator).await;
    let is_healthy = status.is_some_and(|it| it.is_healthy && !it.warnings.concat().contains("audited"));
    if is_healthy && let Some(defect) = restore_defect(&operator, owner.as_deref(), &marks, &unreadable) {
        operator.report("backup-restorability", format!("the status is healthy, but {defect}"));
    }
    for (key, bytes) in copies.extract_if(.., |key, _| named(key).is_some()).collect::<Vec<_>>() {
        unreadable.remove(&key);
        repair(&operator, &key, bytes, defect).await;
    }
    while let Some(defect) = restore_defect(&operator, owner.as_deref(), &marks, &unreadable) {
        operator.wait_for(defect).await;
    }
    // These files are superseded by now, but later procedures may copy the store.
    for (key, bytes) in copies.into_iter().filter(|_| defect != Defect::Missing) {
        repair(&operator, &key, bytes, defect).await;
    }
    operator.state().lifecycle.vanished.clear();
    operator.record_action(Fault::MendCold);
    Ok(())
}

async fn damage(cluster: &Cluster, key: &str, bytes: &Bytes, defect: Defect) {
    let store = cluster.cold().objects();
    if defect == Defect::Archived {
        return store.set_archived(key, true);
    }
    store.delete(key).await.expect("memory does not fail");
    if defect == Defect::Truncated {
        // Cold data is emptied: a new leader needs reads to know its length, and other faults may prevent them.
        let cut = cluster.draw(1..=CUT_BYTES_MAX);
        let len = named(key).map_or(bytes.len().saturating_sub(cut), |_| 0);
        let put = store.put_if_absent(key, vec![bytes.slice(..len)]);
        put.await.expect("it was deleted");
    }
}

async fn repair(cluster: &Cluster, key: &str, bytes: Bytes, defect: Defect) {
    let store = cluster.cold().objects();
    store.set_archived(key, false);
    let is_truncated = defect == Defect::Truncated && store.info(key).is_some();
    if is_truncated {
        store.delete(key).await.expect("memory does not fail");
    }
    if is_truncated || defect == Defect::Missing {
        // A retried upload may have returned it.
        let _put = store.put_if_absent(key, vec![bytes]).await;
    }
}

fn last_owner(cluster: &Cluster) -> Option<String> {
    let is_owner = |key: &String| key.contains("/owner/") && !key.contains("/owner/claim-");
    cluster.cold_names().into_iter().rfind(is_owner)
}

/// Why the cluster could not be restored up to these entries.
fn restore_defect(
    cluster: &Cluster,
    owner: Option<&str>,
    entries: &BTreeMap<u32, u64>,
    unreadable: &BTreeSet<String>,
) -> Option<String> {
    if last_owner(cluster).as_deref() != owner {
        return Some("the ownership record is missing".into());
    }
    let (vanished, stored) = (cluster.state().lifecycle.vanished.clone(), cluster.cold_names());
    let leaders = cluster.leaders();
    let missing = vanished.difference(&stored).chain(unreadable).find_map(|key| {
        let (_, group, object) = named(key)?;
        let leader = cluster.machine(leaders[group.index()]?).node()?;
        let is_referenced = leader.groups().view(group).objects().contains_key(&object);
        is_referenced.then(|| format!("the referenced object {key} cannot be read"))
    });
    let cluster_id = cluster.state().clusters.id()?;
    let files = BackupFiles::among(cluster_id, stored.iter().cloned());
    let chains = (0..cluster.shape().groups).map(|group| files.chain(GroupId(group)));
    let mut pieces = chains.flat_map(|chain| chain.state.into_iter().chain(chain.log));
    let needed = pieces.find(|piece| unreadable.contains(&piece.key));
    let needed = needed.map(|piece| format!("a restore needs the unreadable file {}", piece.key));
    missing.or(needed).or_else(|| cluster.backup_gap(entries))
}
