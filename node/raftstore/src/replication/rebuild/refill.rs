//! Refill: writes the state of one group to the new index, and its bytes to the journal.
//!
//! The log of the group is not involved. The bytes are `Hot` records, which only the new index refers to.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use storage::journal::{Record, RecordKind};

use crate::replication::{
    adapter::types::LogId,
    log::codec::{damaged, decode_entry, next_index},
    snapshot::incoming::IncomingSnapshot,
    state_machine::{StateMachine, position::meta_of},
    transport::wire::{self, PieceContent},
};

/// A group whose state is being received from a peer or read from the backup.
pub struct Refill {
    /// It has a log of its own, which only locates the entries of [`Refill::add_entries`].
    machine: Arc<StateMachine>,
    incoming: Option<IncomingSnapshot>,
    /// How many entries the state must include, so that the node's log continues it.
    needed: u64,
}

impl Refill {
    pub(super) fn new(machine: Arc<StateMachine>, needed: u64) -> Self {
        Self {
            machine,
            incoming: None,
            needed,
        }
    }

    /// The last entry that the installed state includes.
    pub(super) fn applied(&self) -> Option<LogId> {
        self.machine.state().position().applied
    }

    /// Whether the node's log continues the state.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        next_index(self.applied()) >= self.needed
    }

    /// Adds the next piece of a state, as Raft snapshots and backups encode it. Returns whether that was the last one.
    ///
    /// # Errors
    /// If it is invalid, or the disk is full or fails.
    pub async fn add_piece(&mut self, piece: &Bytes) -> io::Result<bool> {
        self.check_space()?;
        let (content, tail) = wire::decode::<PieceContent>("piece of a state", piece)?;
        let Some(incoming) = &mut self.incoming else {
            let PieceContent::Begin(position) = content else {
                return Err(damaged("state", "it has no header").into());
            };
            self.incoming = Some(IncomingSnapshot::begin(&self.machine, 0, position));
            return Ok(false);
        };
        if content == PieceContent::End {
            return self.install().await.map(|()| true);
        }
        incoming.add(content, tail).await.map(|()| false)
    }

    /// Installs the state, after its last piece.
    ///
    /// # Errors
    /// As [`Refill::add_piece`].
    pub async fn install(&mut self) -> io::Result<()> {
        let incoming = self.incoming.take();
        let incoming = incoming.ok_or_else(|| damaged("state", "it has no pieces"))?;
        incoming.sync().await.map_err(io::Error::other)?;
        let meta = meta_of(&incoming.position);
        self.machine.install(incoming, &meta)
    }

    /// Applies those of these consecutive committed entries that are neither in the state nor in the node's log.
    ///
    /// # Errors
    /// As [`Refill::add_piece`].
    pub async fn add_entries(&mut self, encoded: Vec<Bytes>) -> io::Result<()> {
        self.check_space()?;
        let missing = next_index(self.applied())..self.needed;
        let (mut entries, mut records) = (Vec::new(), Vec::new());
        for bytes in encoded {
            let entry = decode_entry(&bytes)?;
            if missing.contains(&entry.log_id.index) {
                entries.push(entry);
                // Without a term, a recovery takes it neither for an entry nor for a run of a Raft snapshot.
                records.push(Record {
                    kind: RecordKind::Hot,
                    group: self.machine.group.0,
                    index: 0,
                    term: 0,
                    payload: vec![bytes],
                });
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let locations = self.machine.journal.append_durable(records).await;
        let locations = locations.map_err(io::Error::other)?;
        self.machine.log.locate(entries.iter().zip(locations));
        self.machine.apply(&entries).map(drop)
    }

    /// A write to a full journal would wait for ever, because nothing frees segments meanwhile.
    fn check_space(&self) -> io::Result<()> {
        match self.machine.journal.is_out_of_space() {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }
}
