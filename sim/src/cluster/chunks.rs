//! Chunks in the indexes of the nodes, and corruption of single ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use node::ids::GroupId;
use node::keys::{Chunk, Key, Location, SegmentRow, number};
use node::replication::applied_index;
use node::stream::Offset;

use super::machine::Machine;
use super::{Cluster, Exemption};

/// Identifies the same bytes on all replicas: group, incarnation of the stream, and end offset.
pub(crate) type ChunkId = (u32, u64, Offset);

/// The fewest nodes with which a record may be corrupted: an intact copy must survive the loss of another disk.
const COPIES_MIN: usize = 3;

/// The records that were corrupted.
#[derive(Default)]
pub(crate) struct Corruption {
    /// The machine and the row of each. No chunk is corrupted twice, so each keeps its other copies.
    pub(crate) chunks: BTreeMap<ChunkId, (u32, Chunk)>,
    /// The machines whose present journal was corrupted.
    pub(crate) machines: BTreeSet<u32>,
    /// When a record was first corrupted, or a procedure first deleted an index.
    since_ns: Option<u64>,
    /// Whether the procedure in progress leaves no copies to spare.
    pub(crate) is_suspended: bool,
}

/// What an index has in the current generation of each group.
#[derive(Default)]
pub(crate) struct Contents {
    /// Joined chunks are divided into their parts.
    pub(crate) chunks: Vec<(ChunkId, Chunk)>,
    /// By generation and id, the segment and the length of the chunks in the journal that are not joined.
    pub(crate) unjoined: Vec<((u64, ChunkId), (u64, u64))>,
    /// Live bytes by group.
    pub(crate) live: BTreeMap<u32, u64>,
}

impl Contents {
    pub(crate) fn of(rows: &BTreeMap<Bytes, Bytes>) -> Self {
        let current = |group| {
            let row = rows.get(&Key::Generation { group }.encode());
            row.and_then(|row| number::decode(row).ok()).unwrap_or(0)
        };
        let mut contents = Self::default();
        for (key, value) in rows {
            match Key::decode(key) {
                Ok(Key::Chunk {
                    group,
                    generation,
                    incarnation,
                    end,
                }) if generation == current(group) => {
                    let Ok(chunk) = Chunk::decode(value) else { continue };
                    if let Some(at) = chunk.location.in_journal().filter(|_| !chunk.is_joined()) {
                        let id = (generation, (group.0, incarnation, end));
                        contents.unjoined.push((id, (at.segment, chunk.len.into())));
                    }
                    for (end, part) in chunk.parts(end) {
                        contents.chunks.push(((group.0, incarnation, end), part));
                    }
                }
                Ok(Key::SegmentLive { group, generation, .. }) if generation == current(group) => {
                    *contents.live.entry(group.0).or_default() += SegmentRow::decode(value).map_or(0, |row| row.live);
                }
                _ => {}
            }
        }
        contents
    }
}

pub(crate) fn chunks_in(rows: &BTreeMap<Bytes, Bytes>) -> BTreeMap<ChunkId, Chunk> {
    Contents::of(rows).chunks.into_iter().collect()
}

/// The last entry of a group that these rows have applied.
pub(crate) fn applied_in(rows: &BTreeMap<Bytes, Bytes>, group: GroupId) -> Option<u64> {
    applied_index(rows.get(&Key::Applied { group }.encode())?).ok()
}

pub(super) fn segment_path(segment: u64) -> String {
    format!("journal/{segment:016x}.seg")
}

/// Whether a chunk is in the synced journal of a machine, and matches its checksum.
pub(crate) fn is_intact(machine: &Machine, chunk: &Chunk) -> bool {
    let Location::Journal(at) = chunk.location else {
        return false;
    };
    let range = at.offset..at.offset + u64::from(chunk.len);
    let bytes = machine.disk.durable_range(&segment_path(at.segment), range);
    bytes.is_some_and(|bytes| crc32c::crc32c(&bytes) == chunk.crc32c)
}

/// Flips a bit in a record that all other members hold intact. Does nothing if there is none.
pub(super) fn corrupt_record(cluster: &Cluster, machine: &Machine) {
    let deployed = cluster.deployed();
    if cluster.storage_nodes().len() < COPIES_MIN
        || cluster.state().corruption.is_suspended
        || cluster.has_unplanned_loss()
    {
        return cluster.exempt(Exemption::DamageWithoutRedundancy);
    }
    let is_source = |id: &u32| *id != machine.id && !cluster.state().replaced_disks.contains_key(id);
    let sources: Vec<u32> = deployed.into_iter().filter(is_source).collect();
    let mut candidates = chunks_in(&machine.index.durable_rows());
    let voters = Vec::from_iter((0..cluster.shape().groups).map(|group| cluster.voters_of(group)));
    let is_expected = |source: &u32, group: u32| !cluster.is_spread() || voters[group as usize].contains(source);
    for source in &sources {
        let theirs = chunks_in(&cluster.machine(*source).index.durable_rows());
        candidates.retain(|id, _| theirs.contains_key(id) || !is_expected(source, id.0));
    }
    candidates.retain(|id, _| sources.iter().any(|source| is_expected(source, id.0)));
    if !sources.is_empty() {
        corrupt_any(cluster, machine, candidates);
    }
}

/// Flips a bit in a record of a stopped node that another stopped node has intact, for a forced recovery to repair.
pub(crate) fn corrupt_one_of(cluster: &Cluster, id: u32, intact: u32) {
    let (machine, other) = (cluster.machine(id), cluster.machine(intact));
    let (ours, theirs) = (machine.index.rows(), other.index.rows());
    let applied = |rows, group| applied_in(rows, GroupId(group));
    let (mut candidates, copies) = (chunks_in(&ours), chunks_in(&theirs));
    // An index that is further on may have deleted the data already.
    candidates.retain(|id, _| {
        copies.get(id).is_some_and(|copy| is_intact(other, copy)) && applied(&ours, id.0) >= applied(&theirs, id.0)
    });
    corrupt_any(cluster, machine, candidates);
}

/// Flips a bit in one of these chunks of a machine, if any is suitable.
fn corrupt_any(cluster: &Cluster, machine: &Machine, candidates: BTreeMap<ChunkId, Chunk>) {
    let candidates: Vec<_> = candidates
        .into_iter()
        // One chunk of each append, so that no log entry is corrupted twice either.
        .filter(|(id, chunk)| chunk.ends && !cluster.state().corruption.chunks.contains_key(id))
        .filter_map(|(id, chunk)| match chunk.location {
            Location::Journal(at) if is_intact(machine, &chunk) => Some((id, at, u64::from(chunk.len), chunk)),
            _ => None,
        })
        .filter(|(_, at, len, _)| !machine.disk.is_near_end(&segment_path(at.segment), at.offset + len))
        .collect();
    if candidates.is_empty() {
        return;
    }
    let (id, at, len, chunk) = candidates[cluster.draw(0..candidates.len())].clone();
    let offset = at.offset + cluster.draw(0..len);
    let bit = cluster.draw(0..8);
    machine.disk.rot(&segment_path(at.segment), offset, bit);
    let line = format_args!("n{}: corrupted chunk {id:?}", machine.id);
    cluster.tell(0xc022, line);
    cluster.state().corruption.chunks.insert(id, (machine.id, chunk));
    cluster.state().corruption.machines.insert(machine.id);
    cluster.record_corruption();
}

impl Cluster {
    /// How many records `corrupt-record` has hit.
    #[must_use]
    pub fn corrupted_records(&self) -> usize {
        self.state().corruption.chunks.len()
    }

    pub(crate) fn record_corruption(&self) {
        let now_ns = self.now_ns();
        self.state().corruption.since_ns.get_or_insert(now_ns);
    }

    /// When a record was first corrupted, or a procedure first deleted an index, which a node also reports as corrupt.
    #[must_use]
    pub fn corrupt_since_ns(&self) -> Option<u64> {
        self.state().corruption.since_ns
    }
}
