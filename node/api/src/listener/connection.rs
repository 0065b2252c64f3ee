//! One connection: detects its protocol, decrypts it, and serves it in full, in part, or not at all.
//!
//! A client beyond `http.max_connections`, or without a required certificate, is restricted. It holds no permit, stays among the
//! pending connections, and is closed after its first request. That request is served if it is a probe or, depending on the
//! restriction, an admin request. At the limit, any other request is served if another connection gives way to it.

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use http::{HeaderValue, Request, Response, Version, header, request::Parts};
use hyper::{body::Incoming, service::service_fn};
use net::{
    conn::Replayed,
    encryption::{Encryption, Remote, is_encrypted},
    rt::{self, Either, TcpStream},
    serve::{self, BudgetedBody, Limits, Protocol, RequestBody, ServeError, Shutdown, Sniffed, UnreadBudget},
};
use node_controlplane::admin::connections::{ConnectionCounts, Rejection};
use node_membership::peer::{Handler, Peers};
use node_policy::budget::{Budget, ClientId};
use node_policy::config::{ClientCaExempt, Config};
use tokio::{io::AsyncWriteExt, sync::OnceCell};

use super::{
    pending::PendingConnection,
    slot::{InFlight, InFlightBody, Slot},
    startup::StartingHttp,
};
use crate::http::{ConnectionInfo, Http, NotAdmitted, Origin, RequestClass};

/// The response to a plain request on a TLS port. It ends with the connection.
const NOT_ENCRYPTED: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    This port requires TLS; use https:// instead of http://\n";

/// The most concurrent requests of a restricted HTTP/2 connection.
const RESTRICTED_STREAMS_MAX: u32 = 4;

/// A connection without a request for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// What serves the connections of all listeners.
pub(super) struct Connections {
    pub(super) http: StartingHttp,
    pub(super) counts: Arc<ConnectionCounts>,
    /// Decides which connections get the permits.
    budget: Arc<Budget>,
    /// Begun to accept no more connections, and to close each after its current request.
    pub(super) shutdown: Shutdown,
    /// Begun to close all connections at once.
    pub(super) cut: Shutdown,
    peers: Peers,
    /// Set when the node can serve peers.
    pub(super) handler: OnceCell<Arc<dyn Handler>>,
    encryption: Option<Arc<dyn Encryption>>,
    /// False for a single node that authenticates clients: nothing would authenticate a program that poses as a peer.
    accepts_peers: bool,
    exempt: ClientCaExempt,
    limits: Limits,
    pub(super) unread: UnreadBudget,
    first_bytes_timeout: Duration,
}

/// The other side of a connection.
#[derive(Clone, Copy)]
struct Client {
    address: SocketAddr,
    id: ClientId,
    from_operator: bool,
    info: ConnectionInfo,
}

/// Why a client is not served in full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Restriction {
    ConnectionLimit,
    NoCertificate(ClientCaExempt),
}

impl Restriction {
    fn admits(self, class: RequestClass) -> bool {
        match self {
            Self::ConnectionLimit | Self::NoCertificate(ClientCaExempt::Admin) => class != RequestClass::Data,
            Self::NoCertificate(ClientCaExempt::Probes) => class == RequestClass::Probe,
            Self::NoCertificate(ClientCaExempt::None) => false,
        }
    }
}

/// Why a connection ends before its first request.
enum Unidentified {
    /// The other side closed it, or sent nothing in time.
    Ended(io::Error),
    Rejected(Rejection, String),
}

impl From<io::Error> for Unidentified {
    fn from(error: io::Error) -> Self {
        Self::Ended(error)
    }
}

impl Connections {
    pub(super) fn new(
        config: &Config,
        peers: Peers,
        encryption: Option<Arc<dyn Encryption>>,
        counts: Arc<ConnectionCounts>,
    ) -> Self {
        let http = &config.http;
        let window = u32::try_from(http.h2_window).unwrap_or(u32::MAX);
        Self {
            http: StartingHttp::new(config),
            budget: Budget::new(counts.max.into(), IDLE_AFTER),
            counts,
            shutdown: Shutdown::new(),
            cut: Shutdown::new(),
            peers,
            handler: OnceCell::new(),
            encryption,
            accepts_peers: config.cluster.is_some() || !config.authenticates_clients(),
            exempt: config.tls.client_ca_exempt,
            limits: Limits {
                head_patience: http.idle_timeout.max(http.header_timeout),
                write_patience: http.stall_timeout,
                streams_max: u32::try_from(http.h2_max_streams).unwrap_or(u32::MAX),
                window_bytes: window,
                ..Limits::default()
            },
            // At least one window, or an upload that is read in parts could never succeed.
            unread: UnreadBudget::new(http.max_inflight.max(http.h2_window), window),
            first_bytes_timeout: http.header_timeout,
        }
    }

    /// Serves a connection to its end.
    pub(super) async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        from_operator: bool,
        pending: PendingConnection,
    ) {
        let Some(identified) = self
            .while_pending(&pending, address, pin!(self.identify(stream, &pending)))
            .await
        else {
            return;
        };
        let (sniffed, remote) = match identified {
            Ok(identified) => identified,
            Err(Unidentified::Rejected(reason, cause)) => return self.counts.reject(reason, address, cause),
            Err(Unidentified::Ended(error)) => {
                return tracing::debug!(%error, from = %address, "connection closed before its first request");
            }
        };
        let (io, protocol) = match sniffed {
            Sniffed::Peer(_) if !self.accepts_peers => {
                let cause = "a peer connected, but this node has no [cluster] section";
                return self.counts.reject(Rejection::Peer, address, cause);
            }
            Sniffed::Peer(io) => {
                drop(pending);
                let Some(handler) = self.handler.get() else {
                    return tracing::debug!("peer connection closed: this node is still starting");
                };
                // Boxed to keep the future small for clients, which are far more numerous.
                let serving = Box::pin(self.peers.serve(io, handler.clone()));
                rt::race(self.cut.begun(), serving).await;
                return;
            }
            Sniffed::Http1(io) => (io, Protocol::Http1),
            Sniffed::Http2(io) => (io, Protocol::Http2),
        };
        let info = ConnectionInfo {
            is_encrypted: remote.is_some(),
        };
        let id = ClientId::of_address(address.ip());
        let client = Client {
            address,
            id,
            from_operator,
            info,
        };
        let slot = Arc::<Slot>::default();
        let restriction = match remote {
            Some(Remote::Uncertified) => Some(Restriction::NoCertificate(self.exempt)),
            _ => (!self.admit(&slot, id)).then_some(Restriction::ConnectionLimit),
        };
        let served = match restriction {
            None => {
                drop(pending);
                self.while_admitted(
                    &slot,
                    address,
                    pin!(self.serve_in_full(io, protocol, client, slot.clone())),
                )
                .await
            }
            Some(restriction) => {
                let mut serving = Box::pin(self.serve_restricted(io, protocol, client, slot.clone(), restriction));
                let restricted = rt::race(pending.await_input(serving.as_mut()), slot.filled.notified());
                let restricted = self
                    .while_pending(&pending, address, Box::pin(restricted).as_mut())
                    .await;
                drop(pending);
                match restricted {
                    Some(Either::Left(served)) => Some(served),
                    _ if slot.is_filled() => self.while_admitted(&slot, address, serving.as_mut()).await,
                    _ => None,
                }
            }
        };
        slot.release();
        match served {
            None | Some(Ok(())) => {}
            Some(Err(error)) if error.is_client_fault() => tracing::trace!(%error, "connection closed with an error"),
            Some(Err(error)) => tracing::debug!(%error, "connection closed with an error"),
        }
    }

    /// Admits a connection below the limit.
    fn admit(&self, slot: &Slot, client: ClientId) -> bool {
        let mut claim = self.budget.claim(client).held_by(&slot.holder);
        claim.try_resize(1) && slot.fill(claim, &self.counts.permits)
    }

    /// Admits a connection at the limit, if another one gives way. Only a request shows whose connection it is.
    async fn admit_at_limit(&self, http: &Http, head: &Parts, slot: &Slot, address: ClientId) -> bool {
        if slot.is_filled() {
            return true;
        }
        let mut claim = self.budget.claim(http.identify(head).await.unwrap_or(address));
        claim.resize(1).await.is_ok() && slot.fill(claim, &self.counts.permits)
    }

    /// Runs `work` until the connection must give way or all connections are cut.
    async fn while_admitted<F: Future>(
        &self,
        slot: &Slot,
        address: SocketAddr,
        work: Pin<&mut F>,
    ) -> Option<F::Output> {
        match rt::race(self.cut.begun(), rt::race(slot.holder.revoked(), work)).await {
            Either::Left(()) => None,
            Either::Right(Either::Left(())) => {
                let cause = "http.max_connections reached; evicted a connection that is idle, or of the largest client";
                self.counts.reject(Rejection::Evicted, address, cause);
                None
            }
            Either::Right(Either::Right(output)) => Some(output),
        }
    }

    /// Runs `work` until the connection is evicted or the node shuts down.
    async fn while_pending<F: Future>(
        &self,
        pending: &PendingConnection,
        address: SocketAddr,
        work: Pin<&mut F>,
    ) -> Option<F::Output> {
        // `work` precedes the eviction, so that input which has arrived is not lost.
        match rt::race(self.shutdown.begun(), rt::race(work, pending.evicted())).await {
            Either::Left(()) => None,
            Either::Right(Either::Right(())) => {
                let cause = "too many pending connections; evicted the oldest";
                self.counts.reject(Rejection::Evicted, address, cause);
                None
            }
            Either::Right(Either::Left(output)) => Some(output),
        }
    }

    /// Detects the protocol, after a TLS handshake if the other side begins one. Returns what the handshake proved.
    async fn identify(
        &self,
        stream: TcpStream,
        pending: &PendingConnection,
    ) -> Result<(Sniffed<TcpStream>, Option<Remote>), Unidentified> {
        // Small responses must not wait for the acknowledgement of the previous one.
        stream.set_nodelay(true)?;
        let sniffed = pending
            .await_input(pin!(serve::sniff(stream, self.first_bytes_timeout)))
            .await?;
        let Some(encryption) = &self.encryption else {
            return Ok((sniffed, None));
        };
        let plaintext =
            || Unidentified::Rejected(Rejection::Plaintext, "the client did not use TLS (tls.plain)".into());
        let (sniffed, remote) = match sniffed {
            Sniffed::Http1(io) if is_encrypted(io.first()) => {
                let accepted = rt::timeout(self.first_bytes_timeout, encryption.accept(io)).await;
                let (io, remote) = accepted.map_err(io::Error::from).flatten().map_err(|error| {
                    Unidentified::Rejected(Rejection::Handshake, format!("TLS handshake failed: {error}"))
                })?;
                (serve::sniff(io, self.first_bytes_timeout).await?, Some(remote))
            }
            Sniffed::Http1(mut io) if !encryption.allows_plain_clients() => {
                io.write_all(NOT_ENCRYPTED).await?;
                io.shutdown().await?;
                return Err(plaintext());
            }
            Sniffed::Http2(_) if !encryption.allows_plain_clients() => return Err(plaintext()),
            sniffed => (sniffed, None),
        };
        let is_plain_peer = matches!(sniffed, Sniffed::Peer(_)) && remote != Some(Remote::Node);
        if is_plain_peer && !(encryption.allows_plain_nodes() && self.peers.needs_plain_peers()) {
            let cause = "a peer connected without cluster.secret or cluster.ca";
            return Err(Unidentified::Rejected(Rejection::Peer, cause.into()));
        }
        Ok((sniffed, remote))
    }

    async fn serve_in_full(
        self: &Arc<Self>,
        io: Replayed<TcpStream>,
        protocol: Protocol,
        client: Client,
        slot: Arc<Slot>,
    ) -> Result<(), ServeError> {
        let connections = self.clone();
        // Boxed: hyper keeps the memory of the future for as long as the connection lives, and most are idle or in a live read.
        let service = service_fn(move |request| {
            Box::pin(connections.clone().respond(request, client, slot.begin_request(), None))
        });
        serve::serve_connection(io, protocol, service, &self.limits, &self.shutdown).await
    }

    async fn serve_restricted(
        self: &Arc<Self>,
        io: Replayed<TcpStream>,
        protocol: Protocol,
        client: Client,
        slot: Arc<Slot>,
        restriction: Restriction,
    ) -> Result<(), ServeError> {
        let limits = Limits {
            head_patience: self.first_bytes_timeout,
            streams_max: RESTRICTED_STREAMS_MAX,
            window_bytes: Limits::default().window_bytes,
            ..self.limits.clone()
        };
        let has_request = Shutdown::new();
        let (connections, on_request) = (self.clone(), has_request.clone());
        let service = service_fn(move |request| {
            on_request.begin();
            Box::pin(
                connections
                    .clone()
                    .respond(request, client, slot.begin_request(), Some(restriction)),
            )
        });
        serve::serve_connection(io, protocol, service, &limits, &has_request).await
    }

    /// Not `async`, which would keep the request in the future twice.
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: Client,
        in_flight: InFlight,
        restriction: Option<Restriction>,
    ) -> impl Future<Output = Result<Response<InFlightBody>, Infallible>> {
        let (mut head, body) = request.into_parts();
        async move {
            let http = if let Some(http) = self.http.started.get() {
                http
            } else {
                let is_admitted = restriction.is_none_or(|restriction| restriction.admits(RequestClass::of(&head)));
                // Boxed to keep the future small.
                match Box::pin(self.http.wait(&head, is_admitted, &self.shutdown)).await {
                    Ok(http) => http,
                    Err(mut response) => {
                        Box::pin(RequestBody::new(&head, body).finish(&mut response)).await;
                        return Ok(response.map(|body| in_flight.until_end_of(body)));
                    }
                }
            };
            if client.info != ConnectionInfo::default() {
                head.extensions.insert(client.info);
            }
            let budgeted = BudgetedBody::new(&head, body, &self.unread);
            let mut body = RequestBody::new(&head, &budgeted);
            let slot = &*in_flight.0;
            let mut rejection = restriction.filter(|restriction| !restriction.admits(RequestClass::of(&head)));
            // Boxed to keep the future small.
            if rejection == Some(Restriction::ConnectionLimit)
                && Box::pin(self.admit_at_limit(http, &head, slot, client.id)).await
            {
                rejection = None;
            }
            let mut response = match rejection {
                Some(restriction) => http.reject(&head, self.reject(restriction, client)),
                None => {
                    let origin = Origin {
                        address: client.id,
                        ip: Some(client.address.ip()),
                        from_operator: client.from_operator,
                        on_authenticated: &|client| slot.attribute_to(client),
                    };
                    let responding = pin!(http.answer_from(origin, &mut head, &mut body));
                    budgeted.supervise(responding).await
                }
            };
            if budgeted.was_missed() {
                response = http.reject(&head, NotAdmitted::UnreadBodies);
            }
            body.finish(&mut response).await;
            if restriction.is_some() && head.version <= Version::HTTP_11 {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            Ok(response.map(|body| in_flight.until_end_of(body)))
        }
    }

    /// Records the rejection of a restricted client.
    fn reject(&self, restriction: Restriction, client: Client) -> NotAdmitted {
        match restriction {
            Restriction::ConnectionLimit => {
                let cause = format_args!("http.max_connections ({}) reached", self.counts.max);
                self.counts.reject(Rejection::Limit, client.address, cause);
                NotAdmitted::ConnectionLimit
            }
            Restriction::NoCertificate(_) => {
                let cause = "the client presented no certificate (tls.client_ca)";
                self.counts.reject(Rejection::ClientCertificate, client.address, cause);
                NotAdmitted::NoClientCertificate
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restricted_client_never_reaches_data() {
        let classes = [RequestClass::Probe, RequestClass::Admin, RequestClass::Data];
        for (restriction, admitted) in [
            (Restriction::ConnectionLimit, [true, true, false]),
            (Restriction::NoCertificate(ClientCaExempt::Admin), [true, true, false]),
            (Restriction::NoCertificate(ClientCaExempt::Probes), [true, false, false]),
            (Restriction::NoCertificate(ClientCaExempt::None), [false, false, false]),
        ] {
            assert_eq!(
                classes.map(|class| restriction.admits(class)),
                admitted,
                "{restriction:?}"
            );
        }
    }
}
