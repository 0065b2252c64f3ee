//! What both sides of an established connection share: reading and writing frames, and noticing that the peer is
//! silent.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::Stream;
use net::rt::{self, Instant, Sleep};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    frame::{self, Batch, FrameHeader, FrameType, InvalidFrame},
    handshake::FrameReader,
};

/// Frames that are read before other tasks get a turn.
pub(super) const FRAMES_PER_TURN: usize = 64;

/// Why an established connection has ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Disconnect {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    InvalidFrame(#[from] InvalidFrame),
    #[error("protocol error: unexpected frame of type {0:?}")]
    UnexpectedFrame(FrameType),
    #[error("the peer closed the connection")]
    ClosedByPeer,
    #[error("keepalive timed out")]
    Silent,
    #[error("this node is shutting down")]
    ShuttingDown,
    #[error("replaced by a newer connection, or closed by this node")]
    Replaced,
}

/// An established connection, from either side.
pub(super) struct Connection<IO> {
    pub(super) frames: FrameReader<IO>,
    /// Frames to be written.
    pub(super) batch: Batch,
    /// Whether something was written since the last flush.
    pub(super) is_unflushed: bool,
    /// Whether the peer was heard since the last check.
    pub(super) heard: bool,
    /// How many checks in a row have not heard the peer.
    silent_checks: u32,
    check: Sleep,
    check_every: Duration,
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Connection<IO> {
    pub(super) fn new(frames: FrameReader<IO>, check_every: Duration) -> Self {
        Self {
            frames,
            batch: Batch::default(),
            is_unflushed: false,
            heard: false,
            silent_checks: 0,
            check: rt::sleep(check_every),
            check_every,
        }
    }

    /// Writes the batch. `false`: the socket takes no more now.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        if self.batch.bytes() == 0 {
            return Ok(true);
        }
        self.is_unflushed = true;
        match self.batch.poll_write(self.frames.get_mut(), cx) {
            Poll::Ready(written) => written.map(|()| true).map_err(Disconnect::Io),
            Poll::Pending => Ok(false),
        }
    }

    /// Flushes what was written, as far as the socket is ready.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        if self.is_unflushed
            && let Poll::Ready(flushed) = Pin::new(self.frames.get_mut()).poll_flush(cx)
        {
            flushed?;
            self.is_unflushed = false;
        }
        Ok(())
    }

    /// The next frame, if it has arrived.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> Result<Option<(FrameHeader, Bytes)>, Disconnect> {
        let frame = match Pin::new(&mut self.frames).poll_next(cx) {
            Poll::Pending => return Ok(None),
            Poll::Ready(None) => return Err(Disconnect::ClosedByPeer),
            Poll::Ready(Some(frame)) => frame?,
        };
        self.heard = true;
        Ok(Some(frame::decode(frame)?))
    }

    /// Whether it is time to check that the peer is alive.
    pub(super) fn is_check_due(&mut self, cx: &mut Context<'_>) -> bool {
        let is_due = Pin::new(&mut self.check).poll(cx).is_ready();
        if is_due {
            self.check.reset(Instant::now() + self.check_every);
        }
        is_due
    }

    /// Checks whether the peer was heard, and returns how many checks in a row have not heard it.
    pub(super) fn count_silence(&mut self) -> u32 {
        self.silent_checks = if mem::take(&mut self.heard) {
            0
        } else {
            self.silent_checks + 1
        };
        self.silent_checks
    }
}
