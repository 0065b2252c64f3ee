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
use net::rt::{self, Instant, Quantum, Sleep};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    frame::{self, Batch, FrameHeader, FrameType, InvalidFrame},
    handshake::FrameReader,
};

/// Frames that are read before other tasks get a turn.
pub(super) const FRAMES_PER_TURN: Quantum = Quantum::new(1..=64);

/// How often progress is noted while frames arrive in parts. On a fast network none takes that long.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// Which of the two connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Channel {
    Main,
    Urgent,
}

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
    heard: bool,
    /// The socket took no more bytes. When it does again, the peer has acknowledged some.
    is_full: bool,
    /// Set when that happens.
    pub(super) has_drained: bool,
    /// Bytes of the incomplete frame that has arrived.
    incomplete: usize,
    /// Since when every read has left an incomplete frame, or when that was last noted.
    incomplete_since: Option<Instant>,
    /// Set every [`PROGRESS_EVERY`] while that lasts, and bytes arrive.
    pub(super) is_receiving: bool,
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
            is_full: false,
            has_drained: false,
            incomplete: 0,
            incomplete_since: None,
            is_receiving: false,
            silent_checks: 0,
            check: rt::sleep(check_every),
            check_every,
        }
    }

    /// Writes the batch. `false`: the socket takes no more now.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        let before = self.batch.bytes();
        if before == 0 {
            return Ok(true);
        }
        self.is_unflushed = true;
        let is_written = self.batch.poll_write(self.frames.get_mut(), cx)?.is_ready();
        if self.is_full && self.batch.bytes() < before {
            (self.heard, self.has_drained) = (true, true);
        }
        self.is_full = !is_written;
        Ok(is_written)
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
            Poll::Pending => {
                self.note_incomplete();
                return Ok(None);
            }
            Poll::Ready(None) => return Err(Disconnect::ClosedByPeer),
            Poll::Ready(Some(frame)) => frame?,
        };
        (self.heard, self.incomplete) = (true, 0);
        Ok(Some(frame::decode(frame)?))
    }

    /// A large frame may take longer than any deadline, so its parts count as progress.
    fn note_incomplete(&mut self) {
        let incomplete = self.frames.read_buffer().len();
        if incomplete == 0 {
            self.incomplete_since = None;
        } else if incomplete > mem::replace(&mut self.incomplete, incomplete) {
            self.heard = true;
            let now = Instant::now();
            if now >= *self.incomplete_since.get_or_insert(now) + PROGRESS_EVERY {
                (self.incomplete_since, self.is_receiving) = (Some(now), true);
            }
        }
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

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::peer::handshake;

    /// Runs a test on a connection whose socket holds 64 bytes, and on the other end of the socket.
    fn with_connection(test: impl AsyncFnOnce(Connection<DuplexStream>, DuplexStream)) {
        let (near, far) = duplex(64);
        let connection = || Connection::new(handshake::frames(near), Duration::from_secs(60));
        net_testkit::run(async { test(connection(), far).await });
    }

    #[test]
    fn each_part_of_a_frame_shows_that_the_peer_is_alive() {
        with_connection(async |mut connection, mut far| {
            // What arrives of a frame of 100 bytes, and the silent checks after that.
            let table: [(&[u8], u32); 5] = [(&[], 1), (&[0, 0, 0, 100, 1], 0), (&[], 1), (&[], 2), (&[1], 0)];
            for (part, silent_checks) in table {
                far.write_all(part).await.unwrap();
                assert_eq!(connection.read(&mut Context::from_waker(Waker::noop())).unwrap(), None);
                assert_eq!(connection.count_silence(), silent_checks, "{part:?}");
            }
        });
    }

    #[test]
    fn a_write_shows_that_the_peer_is_alive_only_if_the_socket_was_full() {
        with_connection(async |mut connection, mut far| {
            // Bytes that the peer reads, frames of 18 bytes that are sent, and the silent checks after that.
            for (read, frames, silent_checks) in [(0, 1, 1), (0, 4, 2), (0, 0, 3), (10, 0, 0), (64, 0, 0), (0, 1, 1)] {
                far.read_exact(&mut vec![0; read]).await.unwrap();
                for _ in 0..frames {
                    connection.batch.push(FrameHeader::bare(FrameType::Ping), Vec::new());
                }
                connection.write(&mut Context::from_waker(Waker::noop())).unwrap();
                assert_eq!(connection.count_silence(), silent_checks, "{read} read, {frames} sent");
                assert_eq!(mem::take(&mut connection.has_drained), silent_checks == 0);
            }
        });
    }
}
