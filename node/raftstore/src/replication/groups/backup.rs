//! Backup source: a group's state and log, as the backup worker stores them outside of the cluster.
//!
//! They are what a follower would be sent: the pieces of a snapshot, then the entries committed after it. Nothing depends on the leader:
//! any node that has applied an entry can back it up.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use node_model::stream::{BadFormat, Command, ImageRow, StreamName, StreamRow};

use super::Groups;
use crate::keys::{Location, ObjectLocation};
use crate::replication::{
    adapter::types::{Entry, Payload},
    group::status::{EntryId, entry_id},
    log::{codec, reader::LogReader},
    read::error::ReadError,
    snapshot::{pieces::Pieces, view::SnapshotView},
    state_machine::rows::{LocatedChunk, PAGE},
    transport::wire,
};

/// The state of a group at one moment, in pieces.
pub struct StateBackup {
    pieces: Pieces,
    /// The last entry in it.
    pub at: EntryId,
    /// The group's time after that entry, in Unix milliseconds.
    pub time_ms: u64,
}

/// An encoded entry of the log.
pub struct LoggedEntry {
    /// Its id.
    pub id: EntryId,
    /// The entry, in pieces that share the memory of its body.
    pub bytes: Vec<Bytes>,
}

impl LoggedEntry {
    /// The id of an entry in a backup, and its command if it has one.
    ///
    /// # Errors
    /// If the entry is malformed.
    pub fn decode(bytes: &Bytes) -> Result<(EntryId, Option<Command>), BadFormat> {
        let entry = codec::decode_entry(bytes)?;
        let command = match entry.payload {
            Payload::Normal(envelope) => Some(Command::decode(&envelope.meta, envelope.body)?),
            Payload::Blank | Payload::Membership(_) => None,
        };
        Ok((entry_id(entry.log_id), command))
    }
}

impl StateBackup {
    /// The next piece, until there are no more.
    ///
    /// # Errors
    /// If bytes of a stream cannot be read here.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, ReadError> {
        let piece = self.pieces.next().await?;
        // A piece describes thousands of runs, and a large state has thousands of pieces.
        let encoding = rt::blocking(move || piece.map(|(content, tail)| wire::encode(&content, tail)));
        Ok(encoding.await.map_err(io::Error::other)?)
    }
}

/// All streams of a group, and where their bytes are.
pub struct Inventory {
    /// The streams.
    pub streams: Vec<(StreamName, StreamRow)>,
    /// Their bytes, and those of their snapshots, in the cold store, sorted by object.
    pub runs: Vec<ColdRunLocation>,
    /// How many bytes are in the journal.
    pub hot_bytes: u64,
}

/// A run of bytes in the cold store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColdRunLocation {
    /// The incarnation of the stream, or the snapshot.
    pub incarnation: u64,
    /// One past its last byte, as an offset of the stream.
    pub end: u64,
    /// Where it is.
    pub location: ObjectLocation,
    /// How many bytes.
    pub len: u32,
    /// Their checksum.
    pub crc32c: u32,
}

impl ColdRunLocation {
    fn of(located: &LocatedChunk) -> Option<Self> {
        let Location::Cold(location) = located.chunk.location else {
            return None;
        };
        Some(Self {
            incarnation: located.incarnation,
            end: located.end.0,
            location,
            len: located.chunk.len,
            crc32c: located.chunk.crc32c,
        })
    }
}

impl Inventory {
    /// The name of the stream with this incarnation.
    #[must_use]
    pub fn name_of(&self, incarnation: u64) -> Option<String> {
        let found = self.streams.iter().find(|(_, row)| row.incarnation == incarnation);
        found.map(|(name, _)| name.to_string())
    }
}

impl Groups {
    /// All streams of a group, and where their bytes are.
    ///
    /// # Errors
    /// If the index fails.
    pub async fn inventory(&self, group: GroupId) -> io::Result<Inventory> {
        let view = SnapshotView::take(self.group(group).machine.clone(), PAGE.get())?;
        let mut inventory = Inventory {
            streams: Vec::new(),
            runs: Vec::new(),
            hot_bytes: 0,
        };
        let (mut rows, mut hot, mut cold) = (view.rows(), view.hot_chunks(), view.cold_chunks());
        while let Some(row) = rows.next().await? {
            if let ImageRow::Stream { name, row } = row {
                inventory.streams.push((name, row));
            }
        }
        // The view still has the garbage of sources, whose objects may be deleted.
        let (current, mut kept) = (view.machine.current_rows(), BTreeMap::new());
        for (_, row) in inventory.streams.iter().filter(|(_, row)| row.is_retained_by_forks()) {
            kept.insert(row.incarnation, current.kept(row)?);
        }
        let is_live = |located: &LocatedChunk| {
            let kept = kept.get(&located.incarnation);
            kept.is_none_or(|kept| kept.overlaps(&located.chunk.range(located.end)))
        };
        while let Some(located) = hot.next().await? {
            if is_live(&located) {
                inventory.hot_bytes += u64::from(located.chunk.len);
            }
        }
        while let Some(located) = cold.next().await? {
            inventory
                .runs
                .extend(ColdRunLocation::of(&located).filter(|_| is_live(&located)));
        }
        inventory
            .runs
            .sort_by_key(|run| (run.location.object, run.location.offset));
        Ok(inventory)
    }

    /// The state of a group as it is now, in pieces of about `piece_bytes`. `None`: nothing was ever applied. The segments of the journal
    /// that hold its bytes stay until it is dropped.
    ///
    /// # Errors
    /// If the index fails.
    pub async fn back_up_state(&self, group: GroupId, piece_bytes: usize) -> io::Result<Option<StateBackup>> {
        let pieces = Pieces::new(self.group(group).machine.clone(), piece_bytes)?;
        let at = pieces.position().applied.map(entry_id);
        let time_ms = pieces.position().last_now_ms;
        Ok(at.map(|at| StateBackup { pieces, at, time_ms }))
    }

    /// The last entry applied here.
    #[must_use]
    pub fn applied(&self, group: GroupId) -> Option<EntryId> {
        self.group(group).machine.state().position().applied.map(entry_id)
    }

    /// Keeps the entries from this one on in the log of a group until they are backed up, as far as `raft.hold_bytes` allows. `None`:
    /// the backup does not need this log.
    pub fn retain_log_from(&self, group: GroupId, entry: Option<u64>) {
        let retention = &self.group(group).machine.retention;
        retention.set_backup_from(entry.unwrap_or(u64::MAX));
    }

    /// Whether the log of a group has this entry, or will have it.
    #[must_use]
    pub fn log_contains(&self, group: GroupId, entry: u64) -> bool {
        self.log_start(group) <= entry
    }

    /// The first entry of a group that is not purged.
    #[must_use]
    pub fn log_start(&self, group: GroupId) -> u64 {
        self.group(group).machine.log.state().first
    }

    /// The applied entries from this index on, about `bytes` of them, but at least one. None if the first is purged, or not applied yet.
    ///
    /// # Errors
    /// If they cannot be read.
    pub async fn back_up_log(&self, group: GroupId, from: u64, bytes: usize) -> io::Result<Vec<LoggedEntry>> {
        let machine = &self.group(group).machine;
        let to = machine.state().applied_next();
        if from >= to || from < machine.log.state().first {
            return Ok(Vec::new());
        }
        let entries = LogReader::new(machine.log.clone()).read(from, to, bytes).await?;
        // The first ones may have been purged meanwhile.
        let is_complete = entries.first().is_some_and(|entry| entry.log_id.index == from);
        let logged = |entry: Entry| LoggedEntry {
            id: entry_id(entry.log_id),
            bytes: codec::encode_entry(&entry),
        };
        let encoding = rt::blocking(move || entries.into_iter().filter(|_| is_complete).map(logged).collect());
        encoding.await.map_err(io::Error::other)
    }
}
