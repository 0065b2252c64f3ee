//! Adapter for other simulation engines. An engine provides task spawning on a host, sockets, and time
//! ([`ExternalEngine`]). This module adds what a cluster needs besides, once for all of them: frozen processes,
//! drifting clocks, connection resets, silent power losses, and panics reported with the seed.
//!
//! | file | holds |
//! |---|---|
//! | `hosts.rs` | hosts, time, and the context of running code |
//! | `tasks.rs` | tasks that run only while their host does |
//! | `runtime.rs` | the engine behind `net::rt` |
//! | `links.rs` | links between hosts, and their faults |
//! | `sockets.rs` | sockets as programs use them |

mod hosts;
mod links;
mod runtime;
mod sockets;
mod tasks;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::cluster::fault::Fault;
use crate::engine::{HaltReason, HostId};
use crate::net::{Link, Net};

pub(crate) use hosts::Shared;
pub(crate) use links::times;

/// The duration of a tick, in nanoseconds: timers fire and commands are executed once a tick. It is the resolution of
/// tokio's timers.
pub(crate) const TICK_NS: u64 = 1_000_000;

/// The most ticks of a run: half an hour of simulated time.
const TICKS_MAX: u64 = 1_800_000;

/// What an engine provides. Its sockets are made and used on the running host.
pub(crate) trait ExternalEngine: Send + Sync + 'static {
    /// Listens on a port.
    fn listen(&self, port: u16) -> BoxFuture<'static, io::Result<Incoming>>;

    /// Connects to an address.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<RawConnection>>;

    /// The simulated time within a tick, in nanoseconds, if the engine knows it.
    fn now_ns(&self) -> u64 {
        0
    }

    /// Whether connections survive a temporary cut. If not, they are reset when it heals.
    fn sends_again(&self) -> bool;

    /// Why a fault isn't supported; `None` if it is.
    fn lacks(&self, fault: &Fault) -> Option<&'static str>;
}

/// Faults that only the default engine supports.
pub(crate) fn unsupported_by_adapters(fault: &Fault) -> Option<&'static str> {
    match fault {
        Fault::NarrowLink { .. } => Some("narrow-link: only the default engine limits bandwidth"),
        Fault::SlowAccept { .. } => Some("slow-accept: only the default engine delays accepts"),
        Fault::Bottleneck { .. } | Fault::SlowCatchUp { .. } => {
            Some("bottleneck: only the default engine limits bandwidth")
        }
        Fault::SlowDns { .. } | Fault::RestartWithSlowDns { .. } => {
            Some("slow-dns: only the default engine delays name lookups")
        }
        _ => None,
    }
}

/// Spawns a task on a host for one of its incarnations.
pub(crate) type SpawnFn = Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

/// The connections that arrive at a listener.
pub(crate) type Incoming = BoxStream<'static, io::Result<RawConnection>>;

/// A connection of an engine.
pub(crate) struct RawConnection {
    pub(crate) pipe: Box<dyn Pipe>,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

/// [`ExternalEngine::listen`] and [`ExternalEngine::connect`], for engines with socket types like tokio's.
macro_rules! sockets_like_tokios {
    ($listener:ty, $stream:ty) => {
        fn listen(&self, port: u16) -> BoxFuture<'static, io::Result<Incoming>> {
            async move {
                let listener = <$listener>::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
                let incoming = stream::unfold(listener, |listener| async move {
                    let accepted = listener.accept().await.and_then(|(stream, peer)| {
                        let (local, pipe) = (stream.local_addr()?, Box::new(stream));
                        Ok(RawConnection { pipe, local, peer })
                    });
                    Some((accepted, listener))
                });
                Ok(incoming.boxed())
            }
            .boxed()
        }

        fn connect(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<RawConnection>> {
            async move {
                let stream = <$stream>::connect(addr).await?;
                let (local, pipe) = (stream.local_addr()?, Box::new(stream));
                Ok(RawConnection {
                    pipe,
                    local,
                    peer: addr,
                })
            }
            .boxed()
        }
    };
}
pub(crate) use sockets_like_tokios;

/// A byte stream in both directions.
pub(crate) trait Pipe: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Pipe for T {}

/// A command that can only be executed between two ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HostCommand {
    /// A new host.
    Host(HostId),
    /// A host goes down.
    Crash(HostId),
    /// A host comes back, as this incarnation.
    Bounce(HostId, u64),
    /// Packets from the first to the second are lost from now on.
    Cut(HostId, HostId),
    /// They arrive again.
    Reopen(HostId, HostId),
    /// Sets the latency between two hosts.
    Latency(HostId, HostId, Link),
}

/// The address of a host, as with the default engine.
pub(crate) fn ip(host: HostId) -> IpAddr {
    Net::addr(host, 0).ip()
}

/// A failure of an engine itself.
pub(crate) fn engine_failure(engine: &'static str, message: String) -> HaltReason {
    HaltReason::Panic {
        host: "world".to_owned(),
        task: engine,
        message,
    }
}
