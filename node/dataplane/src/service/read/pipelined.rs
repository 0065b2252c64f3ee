//! Catch-up reads: the next piece is fetched while the previous one is sent, and pieces grow while the client keeps up.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt::{self, Instant, JoinHandle, Quantum};
use node_model::stream::Offset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Reading, detached};
use crate::service::error::ReadFailure;

/// A large piece is so many times as long as an ordinary one.
const GROWTH: u64 = 4;

/// The most readers of a node that have large pieces. Every client seems fast until the buffers of its connection are full.
const LARGE_READERS: Quantum = Quantum::new(1..=16);

/// Shorter pieces are joined: one write of 1 MiB to a socket costs 40% less than sixteen of 64 KiB. For longer ones,
/// the copy costs more than it saves.
const JOIN_BELOW_BYTES: usize = 128 << 10;

/// A client keeps up if it takes the bytes of one fetch within this time.
const KEEPS_UP: Duration = Duration::from_millis(20);

/// The permits for large pieces, which need fewer hand-offs between threads and fewer system calls.
#[derive(Clone)]
pub struct LargePieces(Arc<Semaphore>);

impl Default for LargePieces {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LARGE_READERS.get())))
    }
}

impl LargePieces {
    /// How many readers have a permit.
    pub(crate) fn readers(&self) -> u64 {
        (LARGE_READERS.get() - self.0.available_permits()) as u64
    }
}

/// A reading that fetches one piece ahead. It begins to do so only after its first piece has been taken, so a client that reads nothing
/// costs no second piece.
pub struct PipelinedReading {
    reading: Reading,
    /// The fetch of the bytes that follow those that `reading` holds.
    ahead: Option<JoinHandle<Result<Vec<Bytes>, ReadFailure>>>,
    large: LargePieces,
    /// Held for as long as `reading` or `ahead` may have a large piece.
    permit: Option<OwnedSemaphorePermit>,
    is_ahead_large: bool,
    /// When the client was offered the bytes that `reading` holds.
    offered: Instant,
}

impl Reading {
    /// The same for a caller that takes all bytes in order.
    pub fn pipelined(self, large: &LargePieces) -> PipelinedReading {
        PipelinedReading {
            reading: self,
            ahead: None,
            large: large.clone(),
            permit: None,
            is_ahead_large: false,
            offered: Instant::now(),
        }
    }
}

impl PipelinedReading {
    /// As [`Reading::left`].
    pub fn left(&self) -> u64 {
        self.reading.left()
    }

    /// As [`Reading::next`].
    ///
    /// # Errors
    /// When the bytes cannot be read.
    pub async fn next(&mut self) -> Result<Bytes, ReadFailure> {
        if self.reading.fetched.is_empty() && self.reading.at > self.reading.plan.start {
            let keeps_up = self.offered.elapsed() < KEEPS_UP;
            let reading = &mut self.reading;
            let pieces = match &mut self.ahead {
                Some(ahead) => ahead.await.map_err(ReadFailure::of)?,
                None => reading.fetch(reading.at, reading.plan.end).await,
            };
            self.ahead = None;
            let pieces = pieces?;
            let from = Offset(reading.at.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
            reading.fetched = detached(pieces);
            self.offered = Instant::now();
            if from < reading.plan.end {
                let to = Offset(from.0.saturating_add(self.next_piece(keeps_up)));
                let (chain, to) = (self.reading.chain.clone(), to.min(self.reading.plan.end));
                let is_large = self.is_ahead_large;
                self.ahead = Some(rt::spawn("read ahead", async move {
                    let pieces = chain.read(from, to).await?;
                    let bytes: usize = pieces.iter().map(Bytes::len).sum();
                    let are_short = pieces.len() > 1 && bytes / pieces.len() < JOIN_BELOW_BYTES;
                    Ok(if is_large && are_short {
                        vec![pieces.concat().into()]
                    } else {
                        pieces
                    })
                }));
                // The task starts its disk read before this one writes to the socket.
                rt::yield_now().await;
            }
        }
        self.reading.next().await
    }

    /// The length of the next piece to fetch ahead.
    fn next_piece(&mut self, keeps_up: bool) -> u64 {
        if keeps_up && self.permit.is_none() {
            self.permit = self.large.0.clone().try_acquire_owned().ok();
        } else if !keeps_up && !self.is_ahead_large {
            self.permit = None;
        }
        self.is_ahead_large = keeps_up && self.permit.is_some();
        self.reading.piece * if self.is_ahead_large { GROWTH } else { 1 }
    }
}

impl Drop for PipelinedReading {
    fn drop(&mut self) {
        if let Some(ahead) = &self.ahead {
            ahead.abort();
        }
    }
}
