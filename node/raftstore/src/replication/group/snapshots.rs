//! Receiving a snapshot: a follower takes the pieces in their order, one transfer at a time.

use std::cmp::Ordering;
use std::io;
use std::sync::atomic;
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use openraft::raft::AppendError;
use openraft::storage::Snapshot;
use storage::error::is_disk_full;

use super::Group;
use crate::replication::{
    adapter::types::{LogId, Vote},
    applier::GroupSnapshot,
    error::{GroupError, ReceiveError},
    log::resumable,
    snapshot::{
        admission::{DiskSpace, TransferSize, admits},
        incoming::IncomingSnapshot,
    },
    state_machine::position::meta_of,
    transport::wire::{AppendRequest, Offer, OfferReply, Piece, PieceContent, PieceReply},
};

/// How long an unfinished transfer is kept while no group receives a piece.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// How long no transfer begins on a disk that is low on space, after one was aborted for that reason. A transfer pins the group's
/// segments, and compaction needs them unpinned.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause is at least so many times as long as the aborted transfer took: its offers read all bytes of the group.
const RETRY_FACTOR: u32 = 10;

impl Group {
    /// Receives an offer: adds the runs that the journal has, and says which they are.
    pub(crate) async fn receive_offer(&self, Offer { id, runs }: Offer) -> Result<OfferReply, ReceiveError> {
        let _turn = self.snapshots.turn.lock().await;
        let can_resume = |incoming: &IncomingSnapshot| incoming.can_resume(id);
        if !self.snapshots.incoming().as_ref().is_some_and(can_resume) {
            return Ok(OfferReply::Nothing);
        }
        let offered: u64 = runs.iter().map(|run| u64::from(run.len)).sum();
        let found = rt::offload(self.machine.clone().find_runs(runs)).await;
        let mut incoming = self.snapshots.incoming();
        // The transfer may have expired meanwhile.
        let Some(incoming) = incoming.as_mut().filter(|incoming| can_resume(incoming)) else {
            return Ok(OfferReply::Nothing);
        };
        incoming.last_received = rt::Instant::now();
        incoming.size.missing += offered;
        let found = found.map_err(io::Error::other).flatten();
        let added = found.and_then(|found| incoming.add_found(found));
        added
            .map(OfferReply::Present)
            .map_err(|error| self.abort_transfer(error))
    }

    /// Receives a piece, after those that came before it.
    pub(crate) async fn receive_piece(&self, piece: Piece, tail: Bytes) -> Result<PieceReply, ReceiveError> {
        let _turn = self.snapshots.turn.lock().await;
        let vote = self.machine.log.state().vote;
        if let Some(vote) = vote
            && piece.vote.partial_cmp(&vote).is_none_or(Ordering::is_lt)
        {
            return Ok(PieceReply::Higher(vote));
        }
        let incoming = self.snapshots.incoming().take();
        let mut incoming = match incoming {
            _ if piece.number == 0 => {
                drop(incoming);
                return self.begin_snapshot(piece).await;
            }
            Some(incoming) if incoming.id == piece.id && incoming.next == piece.number => incoming,
            other => {
                if let Some(other) = other {
                    self.snapshots.keep(other);
                }
                return Ok(PieceReply::Restart("Raft snapshot piece is out of order".into()));
            }
        };
        let len = tail.len() as u64;
        // The last piece adds nothing, and frees the state that it replaces.
        if piece.content != PieceContent::End && !admits(self.disk_space(), incoming.size, len) {
            return Err(self.abort_transfer(io::ErrorKind::StorageFull.into()));
        }
        incoming.size.received += len;
        incoming.next += 1;
        incoming.last_received = rt::Instant::now();
        match piece.content {
            PieceContent::End => return self.install_snapshot(piece.vote, incoming).await,
            PieceContent::Bytes { .. } | PieceContent::TimedBytes { .. } => {
                incoming.size.missing = incoming.size.missing.saturating_sub(len);
                self.snapshots.bytes.fetch_add(len, atomic::Ordering::Relaxed);
            }
            _ => {}
        }
        let added = incoming.add(piece.content, tail).await;
        match added {
            Ok(()) => {
                self.snapshots.keep(incoming);
                Ok(PieceReply::Next)
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(PieceReply::Restart(error.to_string())),
            Err(error) => Err(self.abort_transfer(error)),
        }
    }

    fn disk_space(&self) -> DiskSpace {
        let journal = &self.machine.journal;
        if journal.is_full() || self.machine.index.is_full() {
            DiskSpace::Full
        } else if journal.is_out_of_space() {
            let free = journal.space().map_or(0, |space| space.free);
            DiskSpace::Low { free }
        } else {
            DiskSpace::Sufficient
        }
    }

    /// The response to a piece that could not be stored. After a full disk the leader starts over, and omits the bytes that have arrived.
    /// Any other error is fatal.
    fn abort_transfer(&self, error: io::Error) -> ReceiveError {
        if !is_disk_full(&error) {
            return self.fail(error).into();
        }
        tracing::warn!(
            event = "snapshot_postponed",
            group = self.number.0,
            "not enough disk space for a Raft snapshot; the leader will retry"
        );
        let mut pacing = self.snapshots.pacing();
        let took = pacing.began.map_or(Duration::ZERO, |began| began.elapsed());
        pacing.paused_until = Some(rt::Instant::now() + RETRY_AFTER.max(took * RETRY_FACTOR));
        ReceiveError::DiskFull
    }

    /// Whether the disk has space to begin a transfer.
    fn admits_transfer(&self) -> bool {
        let space = self.disk_space();
        let size = TransferSize {
            replaced: self.machine.state().hot_bytes(),
            ..TransferSize::default()
        };
        let paused_until = self.snapshots.pacing().paused_until;
        let is_paused = paused_until.is_some_and(|until| rt::Instant::now() < until);
        admits(space, size, 0) && (space == DiskSpace::Sufficient || !is_paused)
    }

    async fn begin_snapshot(&self, piece: Piece) -> Result<PieceReply, ReceiveError> {
        let PieceContent::Begin(position) = piece.content else {
            return Ok(PieceReply::Restart(
                "the first piece of the Raft snapshot has no header".into(),
            ));
        };
        if position.applied <= self.machine.state().position().applied {
            return self.refuse_snapshot(piece.vote, position.applied).await;
        }
        // Raft relies on this, although no sender should cause it.
        if position.is_beyond(&piece.vote) {
            return Ok(PieceReply::Restart(
                "the Raft snapshot is of a later term than its sender".into(),
            ));
        }
        if !self.admits_transfer() {
            return Err(ReceiveError::DiskFull);
        }
        self.snapshots.pacing().began = Some(rt::Instant::now());
        self.snapshots.begun.fetch_add(1, atomic::Ordering::Relaxed);
        tracing::info!(
            event = "snapshot_started",
            group = self.number.0,
            applied = ?position.applied,
            "receiving a Raft snapshot"
        );
        let incoming = IncomingSnapshot::begin(&self.machine, piece.id, position);
        self.snapshots.keep(incoming);
        Ok(PieceReply::Next)
    }

    /// Answers a snapshot that is not needed. The sender extends its lease by this answer, so openraft has to accept its vote as for any
    /// AppendEntries.
    ///
    /// The sender also counts the entries up to `last` as durable here, but the Raft snapshot that brought them may not
    /// be flushed yet. openraft's response guarantees durability only up to the entry that the request names.
    async fn refuse_snapshot(&self, vote: Vote, last: Option<LogId>) -> Result<PieceReply, ReceiveError> {
        let heartbeat = AppendRequest {
            vote,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: None,
        };
        match self.raft.append_entries(heartbeat).await {
            Ok(Ok(_)) => Ok(PieceReply::Done(vote)),
            Ok(Err(AppendError::HigherVote(higher))) => Ok(PieceReply::Higher(higher)),
            Ok(Err(conflict @ AppendError::Conflict { .. })) => Ok(PieceReply::Restart(conflict.to_string())),
            Err(error) => Err(self.raft_failed(error).into()),
        }
    }

    async fn install_snapshot(&self, vote: Vote, incoming: IncomingSnapshot) -> Result<PieceReply, ReceiveError> {
        incoming.sync().await.map_err(|error| GroupError::Failed {
            reason: error.to_string(),
        })?;
        let snapshot = Snapshot {
            meta: meta_of(&incoming.position),
            snapshot: GroupSnapshot::Received(Box::new(incoming)),
        };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        self.snapshots.progress.store(0, atomic::Ordering::Relaxed);
        let installed = installed.map_err(|error| self.failed(error))?;
        self.snapshots.installed.fetch_add(1, atomic::Ordering::Relaxed);
        tracing::info!(
            event = "snapshot_installed",
            group = self.number.0,
            "Raft snapshot installed"
        );
        Ok(PieceReply::Done(installed.vote))
    }

    /// Drops a transfer whose sender has fallen silent, and later its bytes, too. `last_piece` is that of any group: they share
    /// the link, so the next piece of this one may be queued behind theirs.
    pub(crate) fn expire_transfers(&self, last_piece: rt::Instant) {
        let is_idle = |incoming: &IncomingSnapshot| incoming.last_received.max(last_piece).elapsed() > IDLE_MAX;
        self.snapshots.discard_if(is_idle);
        self.machine.log.state().resumable.expire(resumable::KEPT_FOR);
    }
}
