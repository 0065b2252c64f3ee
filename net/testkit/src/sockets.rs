//! Listeners and connections in memory, without delay or loss.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use net::rt::engine::{Conn, Listener};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// A write blocks when so many bytes are unread.
const BUFFER_BYTES: usize = 256 << 10;
/// The most connections that wait to be accepted.
const BACKLOG: usize = 4096;
/// Assigned ports count up from here, and are not reused.
const EPHEMERAL_PORTS: u16 = 32_768;

#[derive(Default)]
pub(crate) struct Network {
    listeners: BTreeMap<SocketAddr, Sender<Socket>>,
    assigned_ports: u16,
}

impl Network {
    fn assign_port(&mut self) -> u16 {
        self.assigned_ports += 1;
        EPHEMERAL_PORTS + self.assigned_ports
    }

    pub(crate) fn listen(&mut self, mut address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        if address.port() == 0 {
            address.set_port(self.assign_port());
        }
        if self.listeners.get(&address).is_some_and(|queue| !queue.is_closed()) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let (sender, queue) = channel(BACKLOG);
        self.listeners.insert(address, sender);
        let queue = Mutex::new(queue);
        Ok(Box::new(Acceptor { address, queue }))
    }

    pub(crate) fn connect(&mut self, server: SocketAddr) -> io::Result<Box<dyn Conn>> {
        let client = SocketAddr::new(server.ip(), self.assign_port());
        let wildcard = SocketAddr::from(([0; 4], server.port()));
        let queue = self.listeners.get(&server).or_else(|| self.listeners.get(&wildcard));
        let slot = queue.and_then(|queue| queue.try_reserve().ok());
        let is_reset = Arc::<AtomicBool>::default();
        let socket = |io, local, peer| Socket {
            io,
            local,
            peer,
            is_reset: is_reset.clone(),
        };
        let (near, far) = duplex(BUFFER_BYTES);
        slot.ok_or(ErrorKind::ConnectionRefused)?
            .send(socket(far, server, client));
        Ok(Box::new(socket(near, client, server)))
    }
}

struct Acceptor {
    address: SocketAddr,
    queue: Mutex<Receiver<Socket>>,
}

impl Listener for Acceptor {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Conn>, SocketAddr)>> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.poll_recv(cx).map(|socket| {
            let socket: Box<dyn Conn> = Box::new(socket.ok_or(ErrorKind::NetworkDown)?);
            let peer = socket.peer_addr();
            Ok((socket, peer))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

struct Socket {
    io: DuplexStream,
    local: SocketAddr,
    peer: SocketAddr,
    /// Shared by both ends.
    is_reset: Arc<AtomicBool>,
}

impl Drop for Socket {
    /// As with TCP, closing a socket that has unread data resets the connection.
    fn drop(&mut self) {
        if let Some(Ok(_)) = self.io.read_u8().now_or_never() {
            self.is_reset.store(true, Ordering::SeqCst);
        }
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
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.io).poll_write_vectored(cx, slices) {
            // As with TCP, the first write to a closed peer succeeds, and provokes the reset.
            Poll::Ready(Err(_)) if !self.is_reset.swap(true, Ordering::SeqCst) => {
                Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
            }
            written => written,
        }
    }

    /// As a TCP socket. Otherwise hyper would copy each body into a buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
