//! Catch-up reads: the next piece is fetched while the previous one is sent.

use bytes::Bytes;
use net::rt::{self, JoinHandle};

use super::{Reading, detached};
use crate::service::error::ReadFailure;
use crate::stream::Offset;

/// A reading that fetches one piece ahead. It begins to do so only after its first piece has been taken, so a client that reads nothing
/// costs no second piece.
pub struct PipelinedReading {
    reading: Reading,
    /// The fetch of the bytes that follow those that `reading` holds.
    ahead: Option<JoinHandle<Result<Vec<Bytes>, ReadFailure>>>,
}

impl Reading {
    /// The same for a caller that takes all bytes in order.
    pub fn pipelined(self) -> PipelinedReading {
        PipelinedReading {
            reading: self,
            ahead: None,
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
        let reading = &mut self.reading;
        if reading.fetched.is_empty() && reading.at > reading.plan.start {
            let pieces = match &mut self.ahead {
                Some(ahead) => ahead.await.map_err(ReadFailure::of)?,
                None => reading.fetch(reading.at, reading.plan.end).await,
            };
            self.ahead = None;
            let pieces = pieces?;
            let from = Offset(reading.at.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
            reading.fetched = detached(pieces);
            if from < reading.plan.end {
                let (chain, to) = (reading.chain.clone(), reading.piece_end(from, reading.plan.end));
                self.ahead = Some(rt::spawn("read ahead", async move { chain.read(from, to).await }));
                // The task starts its disk read before this one writes to the socket.
                rt::yield_now().await;
            }
        }
        reading.next().await
    }
}

impl Drop for PipelinedReading {
    fn drop(&mut self) {
        if let Some(ahead) = &self.ahead {
            ahead.abort();
        }
    }
}
