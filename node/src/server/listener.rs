//! Listener: accepts connections, tells them apart by their first bytes, and hands them to HTTP or to `peer`.
//!
//! One port serves clients, peers and operators; a second one does the same on another address, for example in a
//! private network. Clients are limited in number, and so are connections that have not sent anything yet: if there are
//! too many, the oldest is closed. So neither busy nor silent connections keep a node out of its cluster.
//!
//! A node that repairs its journal at startup listens before it can serve clients. Until then their connections are closed.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use hyper::{body::Incoming, service::service_fn};
use net::{
    encryption::{Encryption, Remote, is_encrypted},
    rt::{self, Either, Mutex, MutexGuard, TcpListener, TcpStream},
    serve::{self, Limits, Protocol, RequestBody, Shutdown, Sniffed},
};
use tokio::{
    io::AsyncWriteExt,
    sync::{OnceCell, Semaphore},
};

use super::peer_requests::PeerRequests;
use crate::{
    config,
    http::{ConnectionInfo, Http},
    peer::{self, Handler, NotExecuted, Reply},
    replication::RepairSource,
};

/// Connections that have not sent anything yet, on each listener.
const SILENT_MAX: usize = 1024;

/// At most as many as clients, but at least so many.
const SILENT_MIN: u32 = 64;

/// The pause after a failed accept, mostly for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The listeners with their connections.
pub(crate) struct Listener {
    address: SocketAddr,
    /// Begun to accept no more, and to end connections after their current request.
    shutdown: Shutdown,
    /// Begun to end connections at once.
    cut: Shutdown,
    /// One permit for each client connection.
    clients: Arc<Semaphore>,
    clients_max: u32,
    connections: Arc<Connections>,
}

/// What serves a connection.
struct Connections {
    /// Set when the node has started.
    http: OnceCell<Http>,
    peers: peer::Peers,
    handler: Arc<dyn Handler>,
    encryption: Option<Arc<dyn Encryption>>,
    /// Not without `[cluster]` if clients must prove who they are: nothing would ask that of a program that pretends to be a node.
    accepts_nodes: bool,
    limits: Limits,
    /// How long the first bytes may take.
    first_bytes_timeout: Duration,
}

impl Listener {
    /// Checks that the addresses are available, without keeping them: while a node recovers, the others must find its port closed.
    ///
    /// # Errors
    /// As [`Listener::open`].
    pub(crate) async fn check_addresses(config: &config::Config) -> Result<(), (String, io::Error)> {
        bind(config).await.map(drop)
    }

    /// Listens, and serves other nodes. See [`Listener::serve_clients`].
    ///
    /// # Errors
    /// The address that is not available, and the error of the operating system.
    pub(crate) async fn open(
        config: &config::Config,
        peers: peer::Peers,
        handler: Arc<dyn Handler>,
        encryption: Option<Arc<dyn Encryption>>,
    ) -> Result<Self, (String, io::Error)> {
        let (listener, second) = bind(config).await?;
        let clients_max = u32::try_from(config.http.max_connections)
            .unwrap_or(u32::MAX)
            .min(1 << 28);
        let limits = Limits {
            head_patience: config.http.idle_timeout.max(config.http.header_timeout),
            write_patience: config.http.stall_timeout,
            ..Limits::default()
        };
        let connections = Connections {
            http: OnceCell::new(),
            peers,
            handler,
            encryption,
            accepts_nodes: config.cluster.is_some() || !config.authenticates_clients(),
            limits,
            first_bytes_timeout: config.http.header_timeout,
        };
        let connections = Arc::new(connections);
        let listening = Self {
            address: listener
                .local_addr()
                .map_err(|error| (config.server.listen.clone(), error))?,
            shutdown: Shutdown::new(),
            cut: Shutdown::new(),
            clients: Arc::new(Semaphore::new(clients_max as usize)),
            clients_max,
            connections: connections.clone(),
        };
        // Without a second listener, operators use the machine of the node.
        let for_operators = match &second {
            Some(_) => OperatorsUse::OtherListener,
            None => OperatorsUse::OwnMachine,
        };
        let listeners = [(Some(listener), for_operators), (second, OperatorsUse::ThisListener)];
        for (listener, operators) in listeners {
            let Some(listener) = listener else { continue };
            let accepting = accept(
                listener,
                operators,
                connections.clone(),
                listening.shutdown.clone(),
                listening.cut.clone(),
                listening.clients.clone(),
                SILENT_MAX.min(clients_max.max(SILENT_MIN) as usize),
            );
            drop(rt::spawn("listener", accepting));
        }
        Ok(listening)
    }

    /// Serves clients from now on.
    pub(crate) fn serve_clients(&self, http: Http) {
        let is_first = self.connections.http.set(http).is_ok();
        debug_assert!(is_first, "a node starts once");
    }

    /// The address of the first listener.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// What requests hold before anything carries them out.
    pub(crate) fn reservations(&self) -> Vec<(&'static str, u64)> {
        let free = u32::try_from(self.clients.available_permits()).unwrap_or(u32::MAX);
        let mut all = vec![("connections", u64::from(self.clients_max.saturating_sub(free)))];
        all.extend(self.connections.http.get().into_iter().flat_map(Http::reservations));
        all
    }

    /// Accepts no more connections, and ends each after its current request.
    pub(crate) fn close(&self) {
        self.shutdown.begin();
        if let Some(http) = self.connections.http.get() {
            http.end_uploads();
        }
    }

    /// Ends every connection at once.
    pub(crate) fn cut(&self) {
        self.shutdown.begin();
        self.cut.begin();
    }

    /// Waits until the last client connection has ended.
    pub(crate) async fn drained(&self) {
        // All permits are free only when no connection holds one.
        let _all = self.clients.acquire_many(self.clients_max).await;
    }
}

/// Requests of other nodes, by the stage of the start: repairs are served as soon as the journal is open, all others once the groups run.
pub(super) struct StagedHandler {
    repairs: RepairSource,
    started: OnceCell<PeerRequests>,
}

impl StagedHandler {
    pub(super) fn new(repairs: RepairSource) -> Self {
        let started = OnceCell::new();
        Self { repairs, started }
    }

    /// Serves all requests from now on.
    pub(super) fn set_started(&self, requests: PeerRequests) {
        let is_first = self.started.set(requests).is_ok();
        debug_assert!(is_first, "a node starts once");
    }
}

impl Handler for StagedHandler {
    fn handle(&self, from: u64, kind: u8, group: u32, payload: Bytes) -> Reply {
        if RepairSource::handles(kind) {
            let repairs = self.repairs.clone();
            return Box::pin(async move { repairs.handle(group, payload).await.map_err(NotExecuted) });
        }
        match self.started.get() {
            Some(requests) => requests.handle(from, kind, group, payload),
            None => Box::pin(async { Err(NotExecuted("this node is starting, and repairs its journal".into())) }),
        }
    }
}

/// Binds the first address, and the second one if there is one.
async fn bind(config: &config::Config) -> Result<(TcpListener, Option<TcpListener>), (String, io::Error)> {
    let bind = async |address: &String| {
        let listener = TcpListener::bind(address).await;
        listener.map_err(|error| (address.clone(), error))
    };
    let first = bind(&config.server.listen).await?;
    let second = match &config.server.second_listen {
        Some(address) => Some(bind(address).await?),
        None => None,
    };
    Ok((first, second))
}

/// How operators reach a node without rules of access.
#[derive(Debug, Clone, Copy)]
enum OperatorsUse {
    /// Any connection to this listener.
    ThisListener,
    /// Another listener.
    OtherListener,
    /// Connections from the machine itself.
    OwnMachine,
}

impl OperatorsUse {
    fn is_used_by(self, from: SocketAddr) -> bool {
        match self {
            Self::ThisListener => true,
            Self::OtherListener => false,
            Self::OwnMachine => from.ip().to_canonical().is_loopback(),
        }
    }
}

async fn accept(
    listener: TcpListener,
    operators: OperatorsUse,
    connections: Arc<Connections>,
    shutdown: Shutdown,
    cut: Shutdown,
    clients: Arc<Semaphore>,
    silent_max: usize,
) {
    let silent = Arc::new(SilentConnections::new(silent_max));
    loop {
        let Either::Right(accepted) = rt::race(shutdown.begun(), listener.accept()).await else {
            return;
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                rt::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (connections, shutdown, cut, clients) =
            (connections.clone(), shutdown.clone(), cut.clone(), clients.clone());
        let connection = silent.enter();
        drop(rt::spawn("connection", async move {
            // Small responses must not wait for the acknowledgement of the previous one.
            if let Err(error) = stream.set_nodelay(true) {
                return tracing::debug!(%error, "a connection ended before it began");
            }
            let told_to_close = rt::race(shutdown.begun(), connection.out.begun());
            let sniffed = match rt::race(told_to_close, connections.identify(stream)).await {
                Either::Left(Either::Left(())) => return,
                Either::Left(Either::Right(())) => {
                    return tracing::debug!("a silent connection was closed to make room");
                }
                Either::Right(sniffed) => sniffed,
            };
            drop(connection);
            let (sniffed, is_encrypted) = match sniffed {
                Ok(sniffed) => sniffed,
                Err(error) => return tracing::debug!(%error, %from, "a connection ended before its first request"),
            };
            let info = ConnectionInfo {
                from_operator: operators.is_used_by(from),
                is_encrypted,
            };
            rt::race(cut.begun(), connections.serve(sniffed, info, &shutdown, &clients)).await;
        }));
    }
}

/// Connections that have not sent anything yet.
struct SilentConnections {
    max: usize,
    inner: Mutex<Oldest>,
}

#[derive(Default)]
struct Oldest {
    /// How many there ever were.
    total: u64,
    /// The signal to close, for each by its number: the oldest first.
    out: BTreeMap<u64, Shutdown>,
}

/// One of them, until it is dropped.
struct SilentConnection {
    silent: Arc<SilentConnections>,
    number: u64,
    /// The signal to close.
    out: Shutdown,
}

impl SilentConnections {
    fn new(max: usize) -> Self {
        Self {
            max,
            inner: Mutex::default(),
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Oldest> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds one, and closes the oldest if there are too many.
    fn enter(self: &Arc<Self>) -> SilentConnection {
        let out = Shutdown::new();
        let mut waiting = self.waiting();
        let number = waiting.total;
        waiting.total += 1;
        waiting.out.insert(number, out.clone());
        let oldest = (waiting.out.len() > self.max)
            .then(|| waiting.out.pop_first())
            .flatten();
        drop(waiting);
        if let Some((_, oldest)) = oldest {
            oldest.begin();
        }
        let silent = self.clone();
        SilentConnection { silent, number, out }
    }
}

impl Drop for SilentConnection {
    fn drop(&mut self) {
        self.silent.waiting().out.remove(&self.number);
    }
}

/// The response to a request without encryption. Its end is that of the connection.
const NOT_ENCRYPTED: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    This port takes encrypted requests only: write https:// instead of http://\n";

impl Connections {
    /// Detects who has connected, and decrypts what comes and goes. Whether the connection is encrypted.
    async fn identify(&self, stream: TcpStream) -> io::Result<(Sniffed<TcpStream>, bool)> {
        let sniffed = serve::sniff(stream, self.first_bytes_timeout).await?;
        let Some(encryption) = &self.encryption else {
            return Ok((sniffed, false));
        };
        let refused = |reason| Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        match sniffed {
            Sniffed::Http1(io) if is_encrypted(io.first()) => {
                let accepting = rt::timeout(self.first_bytes_timeout, encryption.accept(io));
                let (io, remote) = accepting.await.map_err(io::Error::from)??;
                let sniffed = serve::sniff(io, self.first_bytes_timeout).await?;
                if remote == Remote::Client && matches!(sniffed, Sniffed::Peer(_)) && !encryption.allows_plain_nodes() {
                    return refused("a node has not proved that it belongs to this cluster");
                }
                Ok((sniffed, true))
            }
            Sniffed::Peer(_) if !encryption.allows_plain_nodes() => refused("a node does not encrypt its connection"),
            Sniffed::Http1(mut io) if !encryption.allows_plain_clients() => {
                io.write_all(NOT_ENCRYPTED).await?;
                io.shutdown().await?;
                refused("a client does not encrypt its connection")
            }
            Sniffed::Http2(_) if !encryption.allows_plain_clients() => {
                refused("a client does not encrypt its connection")
            }
            sniffed => Ok((sniffed, false)),
        }
    }

    async fn serve(
        self: Arc<Self>,
        sniffed: Sniffed<TcpStream>,
        info: ConnectionInfo,
        shutdown: &Shutdown,
        clients: &Semaphore,
    ) {
        let (io, protocol) = match sniffed {
            Sniffed::Peer(_) if !self.accepts_nodes => {
                return tracing::debug!("a node has connected, and this one has no [cluster]");
            }
            // Boxed: peers are few, and the many clients need not take as much memory.
            Sniffed::Peer(io) => return Box::pin(self.peers.serve(io, self.handler.clone())).await,
            Sniffed::Http1(io) => (io, Protocol::Http1),
            Sniffed::Http2(io) => (io, Protocol::Http2),
        };
        if !self.http.initialized() {
            return tracing::debug!("a connection was closed: this node is starting");
        }
        let Ok(_place) = clients.try_acquire() else {
            return tracing::debug!("a connection was closed: http.max_connections are open");
        };
        let connections = self.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let connections = connections.clone();
            // Boxed while it is answered: hyper keeps the memory for as long as the connection lives, and most are idle
            // or wait at the tail of a stream.
            let answering = Box::pin(async move {
                let (mut head, body) = request.into_parts();
                if info != ConnectionInfo::default() {
                    head.extensions.insert(info);
                }
                let mut body = RequestBody::new(&head, body);
                let http = connections.http.get().expect("checked when the connection began");
                let mut answer = http.answer(Request::from_parts(head, &mut body)).await;
                body.finish(&mut answer).await;
                answer
            });
            async move { Ok::<_, Infallible>(answering.await) }
        });
        match serve::serve_connection(io, protocol, service, &self.limits, shutdown).await {
            Ok(()) => {}
            Err(error) if error.is_client_fault() => tracing::trace!(%error, "a connection ended"),
            Err(error) => tracing::debug!(%error, "a connection ended"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_silent_connection_is_closed_when_there_are_too_many() {
        let silent = Arc::new(SilentConnections::new(2));
        let (first, second) = (silent.enter(), silent.enter());
        assert!(!first.out.is_begun());
        let third = silent.enter();
        assert!(first.out.is_begun() && !second.out.is_begun() && !third.out.is_begun());
        // An identified connection makes room, and is not closed.
        drop((first, second));
        let fourth = silent.enter();
        assert!(!third.out.is_begun() && !fourth.out.is_begun());
        assert_eq!(silent.waiting().out.len(), 2);
        drop((third, fourth));
        assert!(silent.waiting().out.is_empty());
    }
}
