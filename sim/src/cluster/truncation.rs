//! A last segment of the journal that is cut short, as by an incomplete copy. The node must not start with it.

use std::collections::BTreeMap;

use bytes::Bytes;
use node::cluster::quarantine::{FOLDER, INDEX_MARKER};
use node::ids::GroupId;
use node::keys::Key;
use node::replication::copied_end;
use rand::seq::IteratorRandom;
use storage::journal::{Journal, Position, RecordKind, RecoveredRecord};

use super::Cluster;
use super::chunks::{Contents, applied_in, segment_path};
use super::machine::Machine;
use crate::disk::at_once;
use crate::engine::Down;

/// Cuts the last segment of a stopped node at a chunk, so that it also loses an applied entry or a marked copy: the
/// documented condition for its detection. Does nothing if there is no such chunk.
pub(super) fn truncate_journal(cluster: &Cluster, machine: &Machine) {
    let Some(limit) = end_of_index(cluster, machine).filter(|_| !machine.index.is_corrupt()) else {
        return;
    };
    let chunks = Contents::of(&machine.index.rows()).chunks.into_iter();
    let positions = chunks.filter_map(|(_, chunk)| chunk.location.in_journal());
    let candidates = positions.filter(|at| at.segment == limit.segment && *at < limit);
    // The last chunk is the most likely to be a copy that no applied entry follows.
    let is_last = cluster.chance(0.5);
    let chosen = match is_last {
        true => candidates.max(),
        false => candidates.choose(&mut *cluster.rng()),
    };
    if let Some(at) = chosen {
        let path = segment_path(at.segment);
        let len = machine.disk.durable(&path).map_or(0, |bytes| bytes.len() as u64);
        machine.disk.truncate(&path, at.offset);
        // If zeros replace the end, only the index reveals the loss.
        if cluster.chance(0.8) {
            machine.disk.truncate(&path, len);
        }
        // A rebuild of the index must not hide the loss, whichever row is corrupt.
        let variant = cluster.draw(0..4);
        if variant > 0 {
            machine.disk.touch(INDEX_MARKER);
        }
        match variant {
            2 => machine.index.corrupt_row(),
            3 => machine.index.corrupt_key(Key::Applied { group: GroupId(0) }.encode()),
            _ => {}
        }
        let mut state = cluster.state();
        state.truncated.insert(machine.id);
        state.seen.rare.truncated += 1;
    }
}

/// Cuts the last segment of a stopped node behind everything that its index refers to, so that only its length reveals
/// the loss. Returns the contents of the segments that are left, unless the journal is corrupt already.
pub(super) fn cut_unindexed_end(cluster: &Cluster, id: u32) -> Option<Vec<Bytes>> {
    cluster.kill(id, Down::PowerLoss);
    let (machine, disk) = (cluster.machine(id), &cluster.machine(id).disk);
    let limit = end_of_index(cluster, machine)?;
    let chunks = Contents::of(&machine.index.rows()).chunks.into_iter();
    let chunks = chunks.filter_map(|(_, chunk)| Some((chunk.location.in_journal()?, u64::from(chunk.len))));
    let ends = chunks.filter(|(at, _)| at.segment == limit.segment);
    let end = ends.map(|(at, len)| at.offset + len).fold(limit.offset, u64::max);
    let (path, len) = (segment_path(limit.segment), end + 8 + cluster.draw(0..2000));
    // A segment that was begun on a full disk has no preallocated length.
    let preallocated = disk.durable_range(&path, 56..60)?.as_ref().try_into().ok()?;
    (len < u32::from_le_bytes(preallocated).into()).then(|| disk.truncate(&path, len))?;
    let segments = disk
        .durable_files()
        .into_iter()
        .filter(|path| path.starts_with("journal/"));
    segments.map(|path| disk.durable_range(&path, 0..len)).collect()
}

/// Checks that a recovery has noticed the cut, and has kept every segment that it has replaced.
pub(super) fn check_kept(cluster: &Cluster, id: u32, segments: &[Bytes]) {
    let disk = &cluster.machine(id).disk;
    let kept = Vec::from_iter(disk.durable_files().into_iter().filter(|path| path.starts_with(FOLDER)));
    let has = |path: &String, bytes: &Bytes| disk.durable_range(path, 0..bytes.len() as u64).as_ref() == Some(bytes);
    // The spare segment has only zeros.
    let mut begun = segments
        .iter()
        .filter(|bytes| bytes.first().is_some_and(|byte| *byte != 0));
    if !begun.all(|bytes| kept.iter().any(|path| has(path, bytes))) {
        let because = format!("the recovery of n{id} has not kept its truncated journal in `{FOLDER}`");
        cluster.report("damaged-data-retention", because);
    }
}

/// How far the journal must reach for the applied positions and the marks of copies, if that is in the last segment.
fn end_of_index(cluster: &Cluster, machine: &Machine) -> Option<Position> {
    let (options, rows) = (cluster.journal_options(machine)?, machine.index.rows());
    let is_released = |group| rows.contains_key(&Key::Released { group }.encode());
    let applied = |group| applied_in(&rows, group).filter(|_| !is_released(group));
    let (mut reached, mut last_segment) = (BTreeMap::new(), 0);
    let mut visit = |record: RecoveredRecord| {
        let Position { segment, offset } = record.location.position;
        last_segment = segment;
        if matches!(record.kind, RecordKind::Entry | RecordKind::Purge)
            && applied(GroupId(record.group)).is_some_and(|index| record.index >= index)
        {
            let offset = offset + u64::from(record.location.payload_len);
            reached.entry(record.group).or_insert(Position { segment, offset });
        }
    };
    let disk = machine.disk.durable_snapshot(&cluster.engine().rng()).mount();
    // A journal that is corrupt already is left as it is.
    at_once(Journal::replay(&disk, "journal", &options, &mut visit)).ok()?;
    let is_mark = |key: &[u8]| matches!(Key::decode(key), Ok(Key::Copied { .. }));
    let marks = rows.iter().filter(|(key, _)| is_mark(key));
    let marked = marks.filter_map(|(_, row)| copied_end(row).ok());
    let ends = reached.into_values().chain(marked);
    ends.max().filter(|end| end.segment == last_segment)
}

/// Checks that a node which has started is not one whose journal was cut short.
pub(super) fn check_not_truncated(cluster: &Cluster, id: u32) {
    let is_truncated = cluster.state().truncated.contains(&id);
    if is_truncated {
        let because = format!("n{id} has started, although its journal lacks records that its index refers to");
        cluster.report("truncation-detection", because);
    }
}
