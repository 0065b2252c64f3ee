//! Whether every chunk in the indexes of the nodes can be read, and is where it belongs.

use std::collections::BTreeMap;

use node::ids::GroupId;
use node::keys::{Chunk, Location};
use node::objects::key_of;
use node::stream::{StreamName, group_of};

use crate::cluster::Cluster;
use crate::cluster::chunks::{ChunkId, Contents, chunks_in, is_intact};
use crate::cluster::machine::Machine;
use crate::invariant::chunk_consistency::{chunks_agree, chunks_are_counted_once};
use crate::invariant::{Violation, chunk_readability};

/// A chunk that the simulator has corrupted on this machine, and that is still corrupt and referenced.
pub(crate) fn unrepaired_on(cluster: &Cluster, machine: &Machine) -> Option<String> {
    let mut corrupt = cluster.state().corruption.chunks.clone();
    corrupt.retain(|_, (id, chunk)| *id == machine.id && !is_intact(machine, chunk));
    if corrupt.is_empty() {
        return None;
    }
    let rows = chunks_in(&machine.index.rows());
    let mut referenced = corrupt.iter().filter(|(id, (_, chunk))| rows.get(id) == Some(chunk));
    let (id, (_, Chunk { location, .. })) = referenced.next()?;
    let node = machine.id;
    Some(format!("chunk {id:?} is still corrupt on n{node}, at {location:?}"))
}

/// A corrupt chunk on any running node. The scrubber must repair it, even if no client reads it.
#[must_use]
pub fn unrepaired_chunk(cluster: &Cluster) -> Option<String> {
    let mut running = cluster.members().filter(|machine| machine.node().is_some());
    running.find_map(|machine| unrepaired_on(cluster, machine))
}

/// Stream data in the journal of any running node.
#[must_use]
pub fn untiered_chunk(cluster: &Cluster) -> Option<String> {
    cluster.members().find_map(|machine| {
        let id = hot_chunks(machine).into_iter().next()?;
        Some(format!("chunk {id:?} is still in the journal of n{}", machine.id))
    })
}

/// The chunks that a running node has yet to tier. Registers, such as the roster, are never tiered.
pub(super) fn hot_chunks(machine: &Machine) -> Vec<ChunkId> {
    let Some(node) = machine.node() else { return Vec::new() };
    let registers = StreamName::registers().map(|name| {
        let group = group_of(&name, node.groups().count());
        Some((group.0, node.groups().view(group).row(&name).ok()??.incarnation))
    });
    let chunks = Contents::of(&machine.index.rows()).chunks.into_iter();
    let hot = chunks.filter(|((group, incarnation, _), chunk)| {
        chunk.location.in_journal().is_some()
            && !registers.contains(&Some((*group, *incarnation)))
            && node.groups().is_local(GroupId(*group))
    });
    hot.map(|(id, _)| id).collect()
}

/// Checks the chunk rows of each node by themselves, which holds at any time.
pub(super) fn check_chunk_rows(cluster: &Cluster) -> Result<(), Violation> {
    cluster.members().try_for_each(|machine| {
        let contents = Contents::of(&machine.index.rows());
        chunks_are_counted_once(machine.id, &contents.chunks, &contents.live)
    })
}

/// Checks that every running replica can read every chunk in its index. The cluster must have converged, and be free of faults.
pub async fn check_chunks(cluster: &Cluster) {
    let checked = async {
        let machines: Vec<&Machine> = cluster.members().collect();
        let intact = cluster.running().filter(|(id, _)| !cluster.exempts_replicas(*id));
        let contents = Vec::from_iter(intact.map(|(id, _)| (id, Contents::of(&cluster.machine(id).index.rows()))));
        chunks_agree(contents.iter().map(|(id, contents)| (*id, &contents.chunks[..])))?;
        for machine in machines {
            check_chunks_of(cluster, machine).await?;
        }
        Ok(())
    };
    cluster.record(checked.await);
}

async fn check_chunks_of(cluster: &Cluster, machine: &Machine) -> Result<(), Violation> {
    let Some(node) = machine.node().filter(|_| !cluster.exempts_replicas(machine.id)) else {
        return Ok(());
    };
    let cluster_id = node.status().membership.cluster.map_or(0, |cluster_id| cluster_id.0);
    let objects = cluster.objects_within_reach(machine);
    let mut failures = BTreeMap::new();
    for (id @ (group, incarnation, end), chunk) in chunks_in(&machine.index.rows()) {
        let is_in_place = match chunk.location {
            Location::Journal(_) => is_intact(machine, &chunk),
            Location::Cold(at) => objects.contains(&key_of(cluster_id, GroupId(group), at.object)),
        };
        if is_in_place {
            continue;
        }
        // The node may repair it.
        let (view, run) = (node.groups().view(GroupId(group)), [(end, chunk.clone())]);
        let read = async move { view.run_bytes(incarnation, &run).await };
        if let Ok(Err(error)) = cluster.engine().spawn_on(machine.host, "read chunk", read).await {
            failures.insert(id, (chunk, error.to_string()));
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    // A chunk may have been deleted or moved meanwhile.
    let referred = chunks_in(&machine.index.rows());
    failures.retain(|id, (chunk, _)| referred.get(id) == Some(chunk));
    let unreadable = failures.into_iter();
    let unreadable = unreadable.map(|((group, incarnation, end), (_, error))| (group, incarnation, end.0, error));
    chunk_readability(machine.id, unreadable)
}
