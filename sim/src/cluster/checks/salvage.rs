//! `holdfast salvage` on corrupted copies of a node's data. It must report what it does not return as written.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use node::ids::GroupId;
use node::keys::Key;
use node::objects::{Options, Store};
use node::replication::{CorruptDirectory, GroupView, IndexRemains, Salvaged};
use node::stream::{Offset, StreamName, group_of};
use storage::index::Batch;
use storage::journal::inspect::{Detail, inspect};

use super::backup_history::Checked;
use crate::cluster::{Cluster, chunks::segment_path};
use crate::disk::SimulatedDisk;
use crate::events::EventSink;
use crate::index::SimulatedIndex;

/// The property.
pub const NAME: &str = "salvage-accuracy";

/// How many corrupted copies are compared with the intact one.
const CORRUPT_COPIES: u32 = 3;

/// A stream: its incarnation, whether it is closed, where its own data begins, and that data.
type Stream = (u64, bool, Offset, Vec<u8>);

/// What a power loss would leave of a node.
struct Directory {
    disk: SimulatedDisk,
    rows: BTreeMap<Bytes, Bytes>,
    identity: [u8; 16],
    cold: Arc<Store>,
}

/// The result of a salvage.
struct Archive {
    /// `None`: it is reported as corrupt.
    streams: BTreeMap<StreamName, Option<Stream>>,
    losses: Vec<String>,
}

/// Salvages copies of a random storage node, if its data is intact. Returns whether any stream was compared.
///
/// # Errors
/// What was returned wrongly, or lost silently.
pub async fn check_salvage(cluster: &Cluster) -> Checked<bool> {
    let nodes = cluster.storage_nodes();
    let machine = cluster.machine(nodes[cluster.draw(0..nodes.len())]);
    let store = cluster.copy_of_store().await.mount();
    let cold = Arc::new(Store::new(store, Options::of(&cluster.settings().cold)));
    let rng = |name: u32| {
        cluster
            .engine()
            .rng()
            .fork(&format!("salvage {} {name}", cluster.now_ns()))
    };
    let (rows, disk) = (machine.index.durable_rows(), machine.disk.durable_snapshot(&rng(0)));
    // The task may have been suspended at a lock between the two copies.
    let is_consistent = machine.index.durable_rows() == rows && machine.node().is_some();
    let is_corrupt = cluster.is_damaged(machine.id) || cluster.state().corruption.machines.contains(&machine.id);
    let is_intact = is_consistent && !is_corrupt && machine.state().disk_fault.is_none();
    let (Some(id), Some(identity), true) = (cluster.state().clusters.id(), machine.state().identity, is_intact) else {
        return Ok(false);
    };
    cold.set_cluster(id);
    let mut directory = Directory {
        disk,
        rows,
        identity,
        cold,
    };
    let (intact, disk) = (salvage(cluster, &directory, None).await?, directory.disk.clone());
    // A kind of row first: most rows are chunks.
    let mut kinds: BTreeMap<String, Vec<Bytes>> = BTreeMap::new();
    let generations = GroupId::all(cluster.shape().groups).map(|group| Key::Generation { group }.encode());
    for key in directory.rows.keys().cloned().chain(generations) {
        let kind = format!("{:?}", std::mem::discriminant(&Key::decode(&key)?));
        kinds.entry(kind).or_default().push(key);
    }
    let kinds = Vec::from_iter(kinds.into_values());
    let (last_batch, mut has_compared) = (last_batch(&disk).await?, false);
    for copy in 1..=CORRUPT_COPIES {
        let keys = &kinds[cluster.draw(0..kinds.len())];
        let key = &keys[cluster.draw(0..keys.len())];
        directory.disk = disk.durable_snapshot(&rng(copy));
        let flipped = cluster
            .chance(0.3)
            .then(|| directory.disk.rot_somewhere("journal"))
            .flatten();
        // Damage in the last batch is indistinguishable from a torn write.
        if flipped.as_ref().is_some_and(|flipped| *flipped >= last_batch) {
            continue;
        }
        let compared = match salvage(cluster, &directory, Some(key)).await {
            Ok(archive) => compare(&intact, &archive, cluster.shape().groups),
            Err(error) => Err(error),
        };
        let (id, key) = (machine.id, Key::decode(key)?);
        compared.map_err(|error| format!("n{id} with the corrupt row {key:?} and bit {flipped:?}: {error}"))?;
        has_compared = intact.streams.values().any(Option::is_some);
    }
    Ok(has_compared)
}

/// The file and the offset at which the last batch of a journal begins.
async fn last_batch(disk: &SimulatedDisk) -> Checked<(String, u64)> {
    let report = inspect(disk.mount(), "journal", Detail::Segments).await?;
    for segment in report.segments.iter().rev().map(|it| it.id) {
        let report = inspect(disk.mount(), "journal", Detail::Records { segment }).await?;
        let records = report.segments.into_iter().filter_map(|it| it.records).flatten();
        if let Some(batch) = records.map(|record| record.batch).max() {
            return Ok((segment_path(segment), batch.into()));
        }
    }
    Ok((String::new(), 0))
}

fn compare(intact: &Archive, archive: &Archive, groups: u32) -> Checked {
    for name in intact.streams.keys().chain(archive.streams.keys()) {
        let (written, returned) = (intact.streams.get(name), archive.streams.get(name));
        let group = format!("group {}:", group_of(name, groups));
        let reports = |words: &str| {
            let mut losses = archive.losses.iter().filter(|loss| !intact.losses.contains(loss));
            losses.any(|loss| loss.contains(words) && (loss.starts_with(&group) || !loss.starts_with("group")))
        };
        let is_accurate = match (written, returned) {
            (Some(None), _) | (_, Some(None)) => true,
            (_, None) => reports("writes") || reports("streams"),
            (Some(Some(new)), Some(Some(old))) if (old.0, old.2) == (new.0, new.2) => {
                old == new || reports("writes") && new.3.starts_with(&old.3)
            }
            _ => reports("writes"),
        };
        if !is_accurate {
            let [written, returned] =
                [written, returned].map(|it| it?.as_ref().map(|it| (it.0, it.1, it.2, it.3.len())));
            let losses = &archive.losses;
            return Err(format!("{name} is {returned:?} instead of {written:?}, and the losses are {losses:?}").into());
        }
    }
    Ok(())
}

async fn salvage(cluster: &Cluster, directory: &Directory, corrupt: Option<&Bytes>) -> Checked<Archive> {
    let [index, intact_files] = [true, cluster.chance(0.5)].map(|has_rows| {
        let mut batch = Batch::default();
        for (key, row) in directory.rows.iter().filter(|_| has_rows) {
            batch.put(key.clone(), row.clone());
        }
        let index = SimulatedIndex::new(&cluster.engine().rng().fork("salvage"), EventSink::none());
        index.mount().write(batch).expect("it has no faults");
        index
    });
    corrupt.into_iter().for_each(|key| index.corrupt_key(key.clone()));
    let remains = CorruptDirectory {
        disk: directory.disk.mount(),
        index: IndexRemains {
            intact_files: intact_files.mount(),
            ..IndexRemains::of(index.mount())
        },
        cold: Some(directory.cold.clone()),
        identity: directory.identity,
        groups: Some(cluster.shape().groups),
    };
    let salvaged = Box::pin(Salvaged::open(remains, &mut |_, _, _| {})).await?;
    let losses = salvaged.losses.iter().map(ToString::to_string).collect();
    let mut streams = BTreeMap::new();
    for view in salvaged.views {
        let mut names = Vec::new();
        view.each_stream(|name, row| {
            names.extend((!row.is_tombstone && !name.is_reserved()).then(|| name.clone()));
            Ok(())
        })?;
        for name in names {
            streams.insert(name.clone(), read(&view, &name).await);
        }
    }
    streams.extend(salvaged.outdated.into_iter().map(|name| (name, None)));
    Ok(Archive { streams, losses })
}

async fn read(view: &GroupView, name: &StreamName) -> Option<Stream> {
    let row = view.row(name).ok()??;
    let start = row.base.as_ref().map_or(row.earliest, |it| it.offset.max(row.earliest));
    let mut data = Vec::new();
    while let from = Offset(start.0 + data.len() as u64)
        && from < row.tail
    {
        data.extend(view.read(row.incarnation, from, row.tail).await.ok()?.concat());
    }
    Some((row.incarnation, row.closed.is_some(), start, data))
}
