//! Chunks in the indexes of the nodes: whether each can be read, and corruption of single ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use node::ids::GroupId;
use node::keys::{Chunk, Key, Location, SegmentRow, number};
use node::objects::key_of;
use node::replication::applied_index;
use node::stream::{Offset, StreamName, group_of};
use rand::RngExt;

use super::machine::Machine;
use super::{Cluster, Exemption};
use crate::engine::HostId;
use crate::invariant::chunk_consistency::{chunks_agree, chunks_are_counted_once};
use crate::invariant::{Violation, chunk_readability};

/// Identifies the same bytes on all replicas: group, incarnation of the stream, and end offset.
pub(super) type ChunkId = (u32, u64, Offset);

/// The fewest nodes with which a record may be corrupted: an intact copy must survive the loss of another disk.
const COPIES_MIN: usize = 3;

/// The records that were corrupted.
#[derive(Default)]
pub(super) struct Corruption {
    /// The machine and the row of each. No chunk is corrupted twice, so each keeps its other copies.
    chunks: BTreeMap<ChunkId, (u32, Chunk)>,
    /// The machines whose present journal was corrupted.
    pub(super) machines: BTreeSet<u32>,
    /// When a record was first corrupted, or a procedure first deleted an index.
    since_ns: Option<u64>,
    /// Whether the procedure in progress leaves no copies to spare.
    pub(super) is_suspended: bool,
}

/// What an index has in the current generation of each group.
#[derive(Default)]
pub(super) struct Contents {
    /// Joined chunks are divided into their parts.
    pub(super) chunks: Vec<(ChunkId, Chunk)>,
    /// By generation and id, the segment and the length of the chunks in the journal that are not joined.
    pub(super) unjoined: Vec<((u64, ChunkId), (u64, u64))>,
    /// Live bytes by group.
    live: BTreeMap<u32, u64>,
}

impl Contents {
    pub(super) fn of(rows: &BTreeMap<Bytes, Bytes>) -> Self {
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
                    let parts = chunk.parts(end).into_iter();
                    contents
                        .chunks
                        .extend(parts.map(|(end, part)| ((group.0, incarnation, end), part)));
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

fn chunks_in(rows: &BTreeMap<Bytes, Bytes>) -> BTreeMap<ChunkId, Chunk> {
    Contents::of(rows).chunks.into_iter().collect()
}

pub(super) fn segment_path(segment: u64) -> String {
    format!("journal/{segment:016x}.seg")
}

/// Whether a chunk is in the synced journal of a machine, and matches its checksum.
fn is_intact(machine: &Machine, chunk: &Chunk) -> bool {
    let Location::Journal(at) = chunk.location else {
        return false;
    };
    let range = at.offset..at.offset + u64::from(chunk.len);
    let bytes = machine.disk.durable_range(&segment_path(at.segment), range);
    bytes.is_some_and(|bytes| crc32c::crc32c(&bytes) == chunk.crc32c)
}

impl Cluster {
    /// Flips a bit in a record that all other members hold intact. Does nothing if there is none.
    pub(crate) fn corrupt_record(&self, machine: &Machine) {
        let deployed = self.deployed();
        if self.storage_nodes().len() < COPIES_MIN || self.state().corruption.is_suspended || self.has_unplanned_loss()
        {
            return self.exempt(Exemption::DamageWithoutRedundancy);
        }
        let is_source = |id: &u32| *id != machine.id && !self.state().replaced_disks.contains_key(id);
        let sources: Vec<u32> = deployed.into_iter().filter(is_source).collect();
        let mut candidates = chunks_in(&machine.index.durable_rows());
        let voters: Vec<Vec<u32>> = (0..self.0.shape.groups).map(|group| self.voters_of(group)).collect();
        let is_expected = |source: &u32, group: u32| !self.is_spread() || voters[group as usize].contains(source);
        for source in &sources {
            let theirs = chunks_in(&self.machine(*source).index.durable_rows());
            candidates.retain(|id, _| theirs.contains_key(id) || !is_expected(source, id.0));
        }
        candidates.retain(|id, _| sources.iter().any(|source| is_expected(source, id.0)));
        if !sources.is_empty() && self.corrupt_any(machine, candidates) {
            self.state().corruption.machines.insert(machine.id);
        }
    }

    /// Flips a bit in a record of a stopped node that another stopped node has intact, for a forced recovery to repair.
    pub(super) fn corrupt_one_of(&self, id: u32, intact: u32) {
        let (machine, other) = (self.machine(id), self.machine(intact));
        let (ours, theirs) = (machine.index.rows(), other.index.rows());
        let applied = |rows: &BTreeMap<Bytes, Bytes>, group| {
            let row = rows.get(&Key::Applied { group: GroupId(group) }.encode());
            row.and_then(|row| applied_index(row).ok())
        };
        let (mut candidates, copies) = (chunks_in(&ours), chunks_in(&theirs));
        // An index that is further on may have deleted the data already.
        candidates.retain(|id, _| {
            copies.get(id).is_some_and(|copy| is_intact(other, copy)) && applied(&ours, id.0) >= applied(&theirs, id.0)
        });
        if self.corrupt_any(machine, candidates) {
            self.state().corruption.machines.insert(id);
        }
    }

    /// Flips a bit in one of these chunks of a machine. Returns whether any was suitable.
    fn corrupt_any(&self, machine: &Machine, candidates: BTreeMap<ChunkId, Chunk>) -> bool {
        let candidates: Vec<_> = candidates
            .into_iter()
            // One chunk of each append, so that no log entry is corrupted twice either.
            .filter(|(id, chunk)| chunk.ends && !self.state().corruption.chunks.contains_key(id))
            .filter_map(|(id, chunk)| match chunk.location {
                Location::Journal(at) if is_intact(machine, &chunk) => Some((id, at, u64::from(chunk.len), chunk)),
                _ => None,
            })
            .filter(|(_, at, len, _)| !machine.disk.is_near_end(&segment_path(at.segment), at.offset + len))
            .collect();
        if candidates.is_empty() {
            return false;
        }
        let (id, at, len, chunk) = candidates[self.rng().random_range(0..candidates.len())].clone();
        let offset = at.offset + self.rng().random_range(0..len);
        let bit = self.rng().random_range(0..8);
        machine.disk.rot(&segment_path(at.segment), offset, bit);
        let line = format_args!("n{}: corrupted chunk {id:?}", machine.id);
        self.engine().tell(HostId::WORLD, 0xc022, line);
        self.state().corruption.chunks.insert(id, (machine.id, chunk));
        self.record_corruption();
        true
    }

    /// How many records `corrupt-record` has hit.
    #[must_use]
    pub fn corrupted_records(&self) -> usize {
        self.state().corruption.chunks.len()
    }

    pub(super) fn record_corruption(&self) {
        let now_ns = self.engine().now_ns();
        self.state().corruption.since_ns.get_or_insert(now_ns);
    }

    /// When a record was first corrupted, or a procedure first deleted an index, which a node also reports as corrupt.
    #[must_use]
    pub fn corrupt_since_ns(&self) -> Option<u64> {
        self.state().corruption.since_ns
    }

    /// A chunk that the simulator has corrupted on this machine, and that is still corrupt and referenced.
    pub(super) fn unrepaired_on(&self, machine: &Machine) -> Option<String> {
        let mut corrupt = self.state().corruption.chunks.clone();
        corrupt.retain(|_, (id, chunk)| *id == machine.id && !is_intact(machine, chunk));
        if corrupt.is_empty() {
            return None;
        }
        let rows = chunks_in(&machine.index.rows());
        let mut referenced = corrupt.iter().filter(|(id, (_, chunk))| rows.get(id) == Some(chunk));
        let (id, (_, Chunk { location, .. })) = referenced.next()?;
        Some(format!(
            "chunk {id:?} is still corrupt on n{}, at {location:?}",
            machine.id
        ))
    }

    /// A corrupt chunk on any running node. The scrubber must repair it, even if no client reads it.
    #[must_use]
    pub fn unrepaired_chunk(&self) -> Option<String> {
        let mut running = self.members().filter(|machine| machine.node().is_some());
        running.find_map(|machine| self.unrepaired_on(machine))
    }

    /// Stream data in the journal of any running node. Registers, such as the roster, are never tiered.
    #[must_use]
    pub fn untiered_chunk(&self) -> Option<String> {
        self.members().find_map(|machine| {
            let node = machine.node()?;
            let registers = StreamName::registers().map(|name| {
                let group = group_of(&name, self.0.shape.groups);
                Some((group.0, node.groups().view(group).row(&name).ok()??.incarnation))
            });
            let mut chunks = Contents::of(&machine.index.rows()).chunks.into_iter();
            let (id, _) = chunks.find(|((group, incarnation, _), chunk)| {
                chunk.location.in_journal().is_some()
                    && !registers.contains(&Some((*group, *incarnation)))
                    && node.groups().is_local(GroupId(*group))
            })?;
            Some(format!("chunk {id:?} is still in the journal of n{}", machine.id))
        })
    }

    /// Checks the chunk rows of each node by themselves, which holds at any time.
    pub(super) fn check_chunk_rows(&self) -> Result<(), Violation> {
        self.members().try_for_each(|machine| {
            let contents = Contents::of(&machine.index.rows());
            chunks_are_counted_once(machine.id, &contents.chunks, &contents.live)
        })
    }

    /// Checks that every running replica can read every chunk in its index. The cluster must have converged, and be free of faults.
    pub async fn check_chunks(&self) {
        let machines: Vec<&Machine> = self.members().collect();
        let running = machines
            .iter()
            .filter(|machine| machine.node().is_some() && !self.exempts_replicas(machine.id));
        let contents: Vec<_> = running
            .map(|machine| (machine.id, Contents::of(&machine.index.rows())))
            .collect();
        if let Err(violation) = chunks_agree(contents.iter().map(|(id, contents)| (*id, &contents.chunks[..]))) {
            return self.record_violation(violation);
        }
        for machine in machines {
            if let Err(violation) = self.check_chunks_of(machine).await {
                return self.record_violation(violation);
            }
        }
    }

    async fn check_chunks_of(&self, machine: &Machine) -> Result<(), Violation> {
        let Some(node) = machine.node().filter(|_| !self.exempts_replicas(machine.id)) else {
            return Ok(());
        };
        let cluster = node.status().membership.cluster.map_or(0, |cluster| cluster.0);
        let objects = self.objects_within_reach(machine);
        let mut failures = BTreeMap::new();
        for (id @ (group, incarnation, end), chunk) in chunks_in(&machine.index.rows()) {
            let is_in_place = match chunk.location {
                Location::Journal(_) => is_intact(machine, &chunk),
                Location::Cold(at) => objects.contains(&key_of(cluster, GroupId(group), at.object)),
            };
            if is_in_place {
                continue;
            }
            // The node may repair it.
            let (view, run) = (node.groups().view(GroupId(group)), [(end, chunk.clone())]);
            let read = async move { view.run_bytes(incarnation, &run).await };
            if let Ok(Err(error)) = self.engine().spawn_on(machine.host, "read chunk", read).await {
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
}
