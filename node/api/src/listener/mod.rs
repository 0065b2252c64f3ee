//! Listener: accepts connections, and hands them to HTTP or to `peer`.
//!
//! One port serves clients, peers and operators; a second one does the same on another address, for example in a private network.
//! Clients are limited by `http.max_connections`, and connections that are not admitted yet by `pending`. So neither busy nor silent
//! clients lock out peers, probes or operators.
//!
//! A node listens before it recovers its data, for probes (`startup`). It closes the connections of peers until it can serve them.

mod connection;
mod pending;
mod slot;
mod startup;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use net::{
    encryption::Encryption,
    rt::{self, Either, TcpListener},
};
use node_controlplane::admin::connections::ConnectionCounts;
use node_membership::peer::{self, Handler};
use node_policy::config;

use crate::http::Http;
use connection::Connections;
use pending::PendingConnections;

/// Each listener has as many slots for pending connections as the node has for clients, within these bounds.
const PENDING_MIN: u32 = 64;
const PENDING_MAX: u32 = 1024;

/// The pause after a failed accept, mostly for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a failed start waits for its last responses to be sent.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The listeners with their connections.
pub struct Listener {
    address: SocketAddr,
    connections: Arc<Connections>,
    pending: Arc<PendingConnections>,
}

impl Listener {
    /// Checks that the addresses are available, without keeping them: nothing would respond until the index is open.
    ///
    /// # Errors
    /// As [`Listener::open`].
    pub async fn check_addresses(config: &config::Config) -> Result<(), (String, io::Error)> {
        bind(config).await.map(drop)
    }

    /// Listens, and responds to probes. See [`Listener::serve_peers`] and [`Listener::serve_clients`].
    ///
    /// # Errors
    /// The address that is not available, and the error of the operating system.
    pub async fn open(
        config: &config::Config,
        peers: peer::Peers,
        encryption: Option<Arc<dyn Encryption>>,
        counts: Arc<ConnectionCounts>,
    ) -> Result<Self, (String, io::Error)> {
        Self::accept_on(bind(config).await?, config, peers, encryption, counts)
    }

    /// Not `async`, so that all handlers are compiled in this crate.
    fn accept_on(
        (listener, second): (TcpListener, Option<TcpListener>),
        config: &config::Config,
        peers: peer::Peers,
        encryption: Option<Arc<dyn Encryption>>,
        counts: Arc<ConnectionCounts>,
    ) -> Result<Self, (String, io::Error)> {
        let address = listener
            .local_addr()
            .map_err(|error| (config.server.listen.clone(), error))?;
        let connections = Arc::new(Connections::new(config, peers, encryption, counts));
        // Without a second listener, operators use the machine of the node.
        let for_operators = match &second {
            Some(_) => OperatorsUse::OtherListener,
            None => OperatorsUse::OwnMachine,
        };
        let listeners = [(Some(listener), for_operators), (second, OperatorsUse::ThisListener)];
        let slots = connections.counts.max.clamp(PENDING_MIN, PENDING_MAX) as usize;
        let pending = PendingConnections::new(listeners.len(), slots, connections.counts.clone());
        for (number, (listener, operators)) in listeners.into_iter().enumerate() {
            let Some(listener) = listener else { continue };
            drop(rt::spawn(
                "listener",
                accept(listener, number, operators, connections.clone(), pending.clone()),
            ));
        }
        Ok(Self {
            address,
            connections,
            pending,
        })
    }

    /// Serves other nodes from now on, unless it does already.
    pub fn serve_peers(&self, handler: Arc<dyn Handler>) {
        let _is_first = self.connections.handler.set(handler);
    }

    /// Serves clients from now on.
    pub fn serve_clients(&self, http: Http) {
        let is_first = self.connections.http.started.set(http).is_ok();
        debug_assert!(is_first, "a node starts once");
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What requests hold before anything carries them out.
    pub fn reservations(&self) -> Vec<(&'static str, u64)> {
        let mut all = vec![
            ("connections", self.connections.counts.open()),
            ("pending connections", self.pending.count()),
            ("bytes of unread HTTP/2 bodies", self.connections.unread.reserved()),
        ];
        all.extend(
            self.connections
                .http
                .started
                .get()
                .into_iter()
                .flat_map(Http::reservations),
        );
        all
    }

    /// Accepts no more connections, and ends each after its current request.
    pub fn close(&self) {
        self.connections.shutdown.begin();
        if let Some(http) = self.connections.http.started.get() {
            http.end_uploads();
        }
    }

    /// Ends every connection at once.
    pub fn cut(&self) {
        self.connections.shutdown.begin();
        self.connections.cut.begin();
    }

    /// Closes the port after a failed start. Requests that wait for the start are rejected.
    pub async fn abort(&self) {
        self.close();
        let _drained = rt::timeout(ABORT_TIMEOUT, self.drained()).await;
        self.cut();
    }

    /// Waits until the last client connection has ended.
    pub async fn drained(&self) {
        // All permits are free only when no connection holds one.
        let counts = &self.connections.counts;
        let _all = counts.permits.acquire_many(counts.max).await;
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
    /// Whether a connection from `remote` to the address `local` of this node is an operator's.
    fn is_used_by(self, remote: IpAddr, local: Option<IpAddr>) -> bool {
        let remote = remote.to_canonical();
        match self {
            Self::ThisListener => true,
            Self::OtherListener => false,
            // A connection to one of the machine's own addresses has that address as its source.
            Self::OwnMachine => remote.is_loopback() || local.is_some_and(|local| local.to_canonical() == remote),
        }
    }
}

async fn accept(
    listener: TcpListener,
    number: usize,
    operators: OperatorsUse,
    connections: Arc<Connections>,
    pending: Arc<PendingConnections>,
) {
    loop {
        let next = async { (pending.admission(number).await, listener.accept().await) };
        let Either::Right((admission, accepted)) = rt::race(connections.shutdown.begun(), next).await else {
            return;
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                rt::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let local = stream.local_addr().ok().map(|local| local.ip());
        let from_operator = operators.is_used_by(from.ip(), local);
        let serving = connections
            .clone()
            .serve(stream, from, from_operator, admission.enter());
        drop(rt::spawn("connection", serving));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_machine_is_recognized_on_every_address() {
        for (remote, local, is_own) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "10.0.0.1", true),
            ("::1", "::1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("::ffff:10.0.0.1", "::ffff:10.0.0.1", true),
            ("fd00::1", "fd00::1", true),
            ("10.0.0.2", "10.0.0.1", false),
            ("::ffff:10.0.0.2", "::ffff:10.0.0.1", false),
        ] {
            let is_used = |operators: OperatorsUse| operators.is_used_by(remote.parse().unwrap(), local.parse().ok());
            assert_eq!(is_used(OperatorsUse::OwnMachine), is_own, "{remote} to {local}");
            assert!(is_used(OperatorsUse::ThisListener) && !is_used(OperatorsUse::OtherListener));
        }
    }
}
