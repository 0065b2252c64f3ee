//! TCP listeners and connections.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::either::Either::{self, Left, Right};

use super::dial::{first_success, resolve};
use super::engine::{self, Conn, Listener, parse};
use super::{forward_writes, timeout, tokio_backend};

/// A listening socket.
pub struct TcpListener(Either<tokio::net::TcpListener, Box<dyn Listener>>);

impl TcpListener {
    /// Listens on `host:port`. The system chooses a port in place of 0.
    ///
    /// # Errors
    /// The address can't be parsed or bound.
    pub async fn bind(addr: &str) -> io::Result<Self> {
        Ok(Self(match engine::current() {
            Some(engine) => Right(engine.listen(parse(addr)?)?),
            None => Left(tokio_backend::listen(addr).await?),
        }))
    }

    /// Accepts the next connection and returns it with its remote address.
    ///
    /// # Errors
    /// Those of the system. The listener stays usable. When too many files are open, the caller should pause before it retries.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (io, from) = match &self.0 {
            Left(listener) => listener.accept().await.map(|(stream, from)| (Left(stream), from))?,
            Right(listener) => {
                let (conn, from) = poll_fn(|cx| listener.poll_accept(cx)).await?;
                (Right(conn), from)
            }
        };
        Ok((TcpStream { io }, from))
    }

    /// The local address.
    ///
    /// # Errors
    /// Those of the system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Left(listener) => listener.local_addr(),
            Right(listener) => Ok(listener.local_addr()),
        }
    }
}

/// A connection. Dropping it closes both directions.
pub struct TcpStream {
    io: Either<tokio::net::TcpStream, Box<dyn Conn>>,
}

impl TcpStream {
    /// Connects to `host:port`. There is no timeout; callers add one by [`super::timeout`].
    ///
    /// # Errors
    /// The address can't be parsed, resolved or reached.
    pub async fn connect(addr: &str) -> io::Result<Self> {
        first_success(&resolve(addr).await?, Self::connect_to).await
    }

    /// Connects to the first of these addresses that accepts. Attempts are staggered and overlap (RFC 8305), and each may take `limit`.
    ///
    /// # Errors
    /// No address can be reached. The error is a refusal only if no attempt has timed out.
    pub async fn connect_any(addresses: &[SocketAddr], limit: Duration) -> io::Result<Self> {
        let attempt = |addr| async move {
            let connected = timeout(limit, Self::connect_to(addr)).await;
            connected.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "connect timed out"))?
        };
        first_success(addresses, attempt).await
    }

    async fn connect_to(addr: SocketAddr) -> io::Result<Self> {
        let io = match engine::current() {
            Some(engine) => Right(engine.connect(addr).await?),
            None => Left(tokio_backend::connect(addr).await?),
        };
        Ok(Self { io })
    }

    /// A connection that another one carries, for instance encrypted, with the local and the remote address of that one.
    pub fn carried_by<T>(io: T, (local, remote): (SocketAddr, SocketAddr)) -> Self
    where
        T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static,
    {
        Self {
            io: Right(Box::new(Carried { io, local, remote })),
        }
    }

    /// Sends small writes at once (`TCP_NODELAY`).
    ///
    /// # Errors
    /// Those of the system.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        match &self.io {
            Left(stream) => stream.set_nodelay(nodelay),
            Right(_) => Ok(()),
        }
    }

    /// Limits how many unsent bytes the kernel buffers (`TCP_NOTSENT_LOWAT`), where it has such a limit: later, more urgent
    /// writes can't overtake buffered bytes.
    ///
    /// # Errors
    /// Those of the system.
    pub fn set_unsent_max(&self, bytes: u32) -> io::Result<()> {
        match &self.io {
            #[cfg(target_os = "linux")]
            Left(stream) => socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes),
            _ => {
                let _unsupported = bytes;
                Ok(())
            }
        }
    }

    /// The local address.
    ///
    /// # Errors
    /// Those of the system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.io {
            Left(stream) => stream.local_addr(),
            Right(conn) => Ok(conn.local_addr()),
        }
    }

    /// The remote address.
    ///
    /// # Errors
    /// Those of the system, for example when the connection is closed.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match &self.io {
            Left(stream) => stream.peer_addr(),
            Right(conn) => Ok(conn.peer_addr()),
        }
    }
}

/// A connection over another one.
struct Carried<T> {
    io: T,
    local: SocketAddr,
    remote: SocketAddr,
}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Conn for Carried<T> {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.remote
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Carried<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

forward_writes!(impl[T: AsyncWrite + Unpin] for Carried<T>);

impl AsyncRead for TcpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

forward_writes!(impl[] for TcpStream);
