//! Whether the object store is consistent with the references of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::Node;
use node::config::NodeRole;
use node::ids::GroupId;
use node::objects::named;
use node::stream::ObjectId;

use super::leaks::{NO_HOLDER, holders_for};
use crate::cluster::{Cluster, Exemption};
use crate::engine::nanos;
use crate::invariant::{
    OfGroup, Referring, Violation, incomplete_backup, object_reference_integrity, unowned_object, violated,
};

/// The names in the cold store at the last check. Most are there at the next one, too, and need not be parsed again.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<String, Option<(u128, u32, ObjectId)>>);

impl Names {
    /// The objects of a cluster among these names.
    fn read(&mut self, cluster: u128, stored: BTreeSet<String>) -> BTreeSet<OfGroup> {
        let mut known = std::mem::take(&mut self.0);
        let read = |name: String| {
            known.remove_entry(&name).unwrap_or_else(|| {
                let object = named(&name).map(|(cluster, group, object)| (cluster, group.0, object));
                (name, object)
            })
        };
        self.0 = stored.into_iter().map(read).collect();
        let objects = self.0.values().flatten();
        let ours = objects.filter(|(whose, ..)| *whose == cluster);
        ours.map(|(_, group, object)| (*group, *object)).collect()
    }
}

/// The first inconsistency between the cold store and the running nodes: a dangling reference, an unreferenced object, or a missing
/// backup. After recovery and the grace period there is none.
#[must_use]
pub fn cold_store_problem(cluster: &Cluster) -> Option<String> {
    cluster.machines().iter().find_map(|machine| {
        let is_edge = cluster.role_of(machine.id) == NodeRole::Edge;
        let node = machine.node().filter(|_| !is_edge)?;
        let mut stored = cluster.objects_within_reach(machine);
        let cluster_id = node.status().membership.cluster?.0;
        let Some(holders) = holders_for(cluster, &node) else {
            return Some(NO_HOLDER.into());
        };
        let groups = node.groups();
        for group in 0..groups.count() {
            match groups.view(GroupId(group)).check_tier_accounting() {
                Ok(None) => {}
                Ok(Some(wrong)) => return Some(format!("n{}, group {group}: {wrong}", machine.id)),
                Err(error) => return Some(format!("n{}, group {group} cannot be read: {error}", machine.id)),
            }
        }
        let referred = Vec::from_iter(holders.iter().map(|(group, it)| it.groups().view(*group).objects()));
        if cluster.retains_backups() && cluster.exempt_if(!cluster.has_right_clocks(), Exemption::RetainedGarbage) {
            stored.retain(|key| named(key).is_none_or(|(_, group, id)| referred[group.index()].contains_key(&id)));
        }
        let applied = |(group, holder): &(GroupId, Node)| holder.groups().applied(*group).map(|id| id.index);
        let records = cluster.has_backup();
        let not_backed_up = || incomplete_backup(cluster_id, &Vec::from_iter(holders.iter().map(applied)), &stored);
        let wrong = object_reference_integrity(cluster_id, &referred, &stored)
            .or_else(|| records.then(not_backed_up).flatten())?;
        Some(format!("n{}: {wrong}", machine.id))
    })
}

/// Checks that objects are deleted only when they may be. It is called in this interval.
pub(super) fn check_cold_store(cluster: &Cluster, every: Duration) -> Result<(), Violation> {
    if cluster.cold().puts() == 0 {
        return Ok(());
    }
    let mut replicas = Vec::new();
    let mut running = None;
    for machine in cluster.machines() {
        let Some(node) = machine.node() else { continue };
        let Some(cluster_id) = node.status().membership.cluster else {
            continue;
        };
        running = Some(cluster_id.0);
        let groups = node.groups();
        for group in groups.ids() {
            // The applied entry first: references may be newer, never older.
            if let Some(applied) = groups.applied(group).filter(|_| !groups.view(group).is_released()) {
                replicas.push(Referring {
                    group: group.0,
                    applied: applied.index,
                    objects: groups.view(group).objects().into_keys().collect(),
                });
            }
        }
    }
    // No node runs that could delete anything, or name the cluster.
    let Some(cluster_id) = running else { return Ok(()) };
    let mut stored = cluster.cold().objects().keys();
    stored.extend(cluster.state().lifecycle.vanished.iter().cloned());
    if cluster.has_backup()
        && let Some(key) = unowned_object(&stored)
    {
        let because = format_args!("{key} exists without an ownership claim");
        return violated("object-store-ownership", because);
    }
    let (grace_ns, mut state) = (nanos(cluster.settings().cold.grace), cluster.checks());
    let stored = state.names.read(cluster_id, stored);
    let property = &mut state.grace_period;
    property.observe(cluster.now_ns(), &replicas, &stored, grace_ns, nanos(every))
}
