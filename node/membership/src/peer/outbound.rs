//! An established connection, on the side that opened it: queued calls go out in batches, answers come in.
//!
//! One task writes and reads, so a call costs one wake-up to be sent and one to be answered.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use net::rt::{Instant, Quantum};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    PeerError, PeerErrorKind, PeerOptions,
    batching::Batching,
    connection::{Channel, Connection, Disconnect, FRAMES_PER_TURN},
    frame::{FrameHeader, FrameType, PROGRESS_REPORT},
    handshake::FrameReader,
    link::Link,
    progress::Sign,
};

/// About how many bytes are handed to the socket at once.
const BATCH_BYTES: Quantum = Quantum::new(256..=256 << 10);

/// Drives a connection. Resolves to the reason why it has ended.
pub(super) struct OutboundConnection<'a, IO> {
    link: &'a Link,
    channel: Channel,
    connection: Connection<IO>,
    batching: Batching,
    /// When the ping was sent that is not yet answered.
    pinged_at: Option<Instant>,
    options: &'a PeerOptions,
}

impl<'a, IO: AsyncRead + AsyncWrite + Unpin> OutboundConnection<'a, IO> {
    pub(super) fn new(link: &'a Link, channel: Channel, frames: FrameReader<IO>, options: &'a PeerOptions) -> Self {
        Self {
            link,
            channel,
            connection: Connection::new(frames, options.ping_every),
            batching: Batching::default(),
            pinged_at: None,
            options,
        }
    }

    /// Sends queued calls, as far as the socket takes them.
    fn send(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        let connection = &mut self.connection;
        loop {
            if !self
                .link
                .take_queued(self.channel, &mut connection.batch, BATCH_BYTES.get())
            {
                return Err(Disconnect::ShuttingDown);
            }
            if connection.batch.bytes() == 0 {
                return connection.flush(cx);
            }
            if !connection.write(cx)? {
                return Ok(());
            }
        }
    }

    /// Hands out the answers that have arrived. `true`: there may be more.
    fn receive(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        for _ in 0..FRAMES_PER_TURN.get() {
            let Some((header, payload)) = self.connection.read(cx)? else {
                return Ok(false);
            };
            match header.frame_type {
                FrameType::Pong if header.kind == PROGRESS_REPORT => {
                    self.link.note_progress(self.channel, Sign::Reported(header.id));
                }
                FrameType::Pong => {
                    if let Some(at) = self.pinged_at.take() {
                        self.link.note_pong(at.elapsed());
                    }
                }
                FrameType::Answer => self.link.answer(header.id, Ok(payload)),
                FrameType::Refusal => {
                    let reason = String::from_utf8_lossy(&payload).into_owned();
                    let error = PeerError::unsent(PeerErrorKind::NotExecuted(reason));
                    self.link.answer(header.id, Err(error));
                }
                FrameType::Request | FrameType::Ping => {
                    return Err(Disconnect::UnexpectedFrame(header.frame_type));
                }
            }
        }
        Ok(true)
    }

    /// Checks whether the peer is alive. `true`: there may be a ping to send.
    fn check(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        if !self.connection.is_check_due(cx) {
            return Ok(false);
        }
        let silent_checks = self.connection.count_silence();
        if silent_checks > self.options.silent_pings_max {
            return Err(Disconnect::Silent);
        }
        // If bytes are waiting, the socket is full, and a ping is among them already.
        if silent_checks > 0 && self.connection.batch.bytes() == 0 {
            let ping = FrameHeader::bare(FrameType::Ping);
            self.connection.batch.push(ping, Vec::new());
            self.pinged_at = Some(Instant::now());
        }
        Ok(true)
    }

    /// Writes and reads once. `true`: there may be more to do at once.
    fn turn(&mut self, yields: bool, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        if !yields {
            self.send(cx)?;
        }
        let more = self.receive(cx)?;
        if mem::take(&mut self.connection.has_drained) {
            self.link.note_progress(self.channel, Sign::Drained);
        }
        if mem::take(&mut self.connection.is_receiving) {
            self.link.note_progress(self.channel, Sign::Receiving);
        }
        Ok(self.check(cx)? || more)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Future for OutboundConnection<'_, IO> {
    type Output = Disconnect;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Disconnect> {
        let this = &mut *self;
        this.link.waker(this.channel).register(cx.waker());
        let has_work = !this.connection.is_unflushed && this.link.has_queued(this.channel);
        let yields = this.batching.should_yield(has_work, cx);
        loop {
            match this.turn(yields, cx) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(reason) => return Poll::Ready(reason),
            }
        }
    }
}
