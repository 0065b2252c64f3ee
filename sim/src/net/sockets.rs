//! Sockets as programs use them.

use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use net::rt::engine::Conn;
use rand::Rng;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bottleneck::PACKET_BYTES_MAX;
use super::flow::{Flow, Payload, Tcp};
use super::link::chance;
use super::{Inner, State, call};
use crate::engine::scaled;
use crate::engine::slots::Key;

/// One side of a connection. Dropping it closes it.
pub(super) struct Socket {
    pub(super) net: Arc<Inner>,
    pub(super) key: Key,
    pub(super) side: usize,
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
}

impl Inner {
    /// The program drops its side; the kernel closes or resets the connection.
    pub(super) fn close(&self, key: Key, side: usize) {
        let ended = self.update(|state, wakes| {
            let tcp = state.connections.get_mut(key)?;
            let unread = tcp.flows[1 - side].arrived_bytes > 0;
            tcp.flows[1 - side].forget();
            let shut = std::mem::replace(&mut tcp.flows[side].shut, true);
            let it = &mut tcp.sides[side];
            it.open = false;
            let old = (it.reader.take(), it.writer.take());
            let what = if unread || it.crashed {
                Some(Payload::Reset)
            } else {
                (!shut).then_some(Payload::End)
            };
            if !it.gone
                && let Some(what) = what
            {
                self.send(state, key, side, what, wakes);
            }
            let is_over = |tcp: &Tcp| tcp.sides.iter().all(|side| !side.open);
            let is_over = state.connections.get(key).is_some_and(is_over);
            Some((old, if is_over { state.connections.remove(key) } else { None }))
        });
        drop(ended);
    }

    /// Writes what there is room for, from the pieces.
    fn write(&self, key: Key, side: usize, pieces: &[IoSlice<'_>], cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let total: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.update(|state, wakes| {
            let (rng, bottlenecks, links) = (&mut state.rng, &state.bottlenecks, &mut state.links);
            let Some(tcp) = state.connections.get_mut(key) else {
                return Poll::Ready(Err(ErrorKind::NotConnected.into()));
            };
            let mut room = tcp.flows[side].room(self.options.window_bytes);
            let (from, to) = tcp.hosts(side);
            if bottlenecks.are_between(from, to) {
                room = room.min(PACKET_BYTES_MAX);
            }
            if let Some(kind) = tcp.sides[side].error {
                Poll::Ready(Err(kind.into()))
            } else if tcp.flows[side].shut {
                Poll::Ready(Err(ErrorKind::BrokenPipe.into()))
            } else if total == 0 {
                Poll::Ready(Ok(0))
            } else if room == 0 {
                wakes.set(&mut tcp.sides[side].writer, cx.waker());
                Poll::Pending
            } else {
                let shrinks = self.options.small_windows > 0.0
                    && links.direction(from, to).link == self.options.link
                    && !bottlenecks.are_between(from, to)
                    && chance(rng, self.options.small_windows);
                tcp.flows[side].has_small_window = shrinks;
                let partial = if shrinks { 1.0 } else { self.options.partial };
                let taken = partial_length(rng, partial, total.min(room));
                let data = Payload::Data(concat_prefix(pieces, taken));
                state.messages += u64::from(taken == total);
                state.bytes += taken as u64;
                self.send(state, key, side, data, wakes);
                Poll::Ready(Ok(taken))
            }
        })
    }

    fn read(&self, key: Key, side: usize, buf: &mut ReadBuf<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.update(|state, wakes| {
            let Some(tcp) = state.connections.get_mut(key) else {
                return Poll::Ready(Ok(()));
            };
            let flow = &tcp.flows[1 - side];
            if buf.remaining() == 0 {
                Poll::Ready(Ok(()))
            } else if flow.arrived_bytes > 0 {
                self.take(state, key, side, buf);
                Poll::Ready(Ok(()))
            } else if let Some(kind) = tcp.sides[side].error {
                Poll::Ready(Err(kind.into()))
            } else if flow.ended {
                Poll::Ready(Ok(()))
            } else {
                wakes.set(&mut tcp.sides[side].reader, cx.waker());
                Poll::Pending
            }
        })
    }

    /// Reads data that has arrived, and tells the writer that there is room again, if the link is open.
    fn take(&self, state: &mut State, key: Key, side: usize, buf: &mut ReadBuf<'_>) {
        let (rng, links) = (&mut state.rng, &mut state.links);
        let Some(tcp) = state.connections.get_mut(key) else {
            return;
        };
        let (from, to) = tcp.hosts(1 - side);
        let flow = &mut tcp.flows[1 - side];
        let most = partial_length(rng, self.options.partial, flow.arrived_bytes.min(buf.remaining()));
        flow.read(most, buf);
        if !links.can_deliver(to, from) {
            flow.unacknowledged += most;
        } else if tcp.sides[1 - side].writer.is_some() {
            let at_ns = self.control.now_ns() + links.travel_ns(to, from, rng);
            self.call_at(at_ns, call::ROOM, 1 - side, key);
        }
    }

    fn shut(&self, key: Key, side: usize) {
        self.update(|state, wakes| {
            if let Some(tcp) = state.connections.get_mut(key)
                && !std::mem::replace(&mut tcp.flows[side].shut, true)
                && !tcp.sides[side].gone
            {
                self.send(state, key, side, Payload::End, wakes);
            }
        });
    }
}

impl Flow {
    fn read(&mut self, mut most: usize, buf: &mut ReadBuf<'_>) {
        self.arrived_bytes -= most;
        while let Some(first) = self.arrived.front_mut()
            && most > 0
        {
            let now = most.min(first.len());
            buf.put_slice(&first.split_to(now));
            most -= now;
            if first.is_empty() {
                self.arrived.pop_front();
            }
        }
    }
}

/// All of it, or at random only a part, at least one byte.
fn partial_length(rng: &mut impl Rng, probability: f64, whole: usize) -> usize {
    if whole > 1 && chance(rng, probability) {
        return 1 + usize::try_from(scaled(rng.next_u64(), whole as u64)).expect("below the whole");
    }
    whole
}

fn concat_prefix(pieces: &[IoSlice<'_>], most: usize) -> Bytes {
    let mut whole = BytesMut::with_capacity(most);
    for piece in pieces {
        let now = piece.len().min(most - whole.len());
        whole.extend_from_slice(&piece[..now]);
    }
    whole.freeze()
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.net.close(self.key, self.side);
    }
}

impl Conn for Socket {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.net.read(self.key, self.side, buf, cx)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.net.write(self.key, self.side, &[IoSlice::new(buf)], cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.net.write(self.key, self.side, bufs, cx)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.net.shut(self.key, self.side);
        Poll::Ready(Ok(()))
    }
}
