//! All connections of a node to its peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use net::{
    rng::RngSource,
    rt::{self, Instant, Mutex, MutexGuard},
};
use node_model::ids::{GroupId, MemberId};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    ConnectError, Handler, HandshakePolicy, Lane, Message, PeerError, PeerErrorKind, PeerOptions, PeerStatus,
    connection::Channel,
    handshake::{self, FrameReader, Purpose, Welcome},
    inbound::{InboundConnection, InboundHandle},
    link::Link,
};
use crate::identity::Hello;

/// The other nodes, and the connections to and from them. Clones share them; dropping the last one closes them.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    options: PeerOptions,
    me: MemberId,
    policy: Arc<dyn HandshakePolicy>,
    rng: RngSource,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    links: BTreeMap<MemberId, Arc<Link>>,
    inbound: BTreeMap<(MemberId, Channel), Arc<InboundHandle>>,
    closed: bool,
}

impl Peers {
    /// Starts without any peer: nodes are added by [`Peers::set_address`].
    pub fn start(policy: Arc<dyn HandshakePolicy>, options: PeerOptions, rng: &RngSource) -> Peers {
        Peers(Arc::new(Inner {
            options,
            me: policy.hello().member_id,
            policy,
            rng: rng.clone(),
            connections: Mutex::default(),
        }))
    }

    /// See [`HandshakePolicy::needs_plain_peers`].
    pub fn needs_plain_peers(&self) -> bool {
        self.0.policy.needs_plain_peers()
    }

    #[track_caller]
    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.0.connections()
    }

    /// Sends a message to node `to` in its [`Lane`], and waits for the response for at most `deadline`. For log entries, Raft snapshots
    /// and repairs, that is measured from the last progress of the connection.
    ///
    /// # Errors
    /// As [`Peers::call`].
    pub async fn request(
        &self,
        to: MemberId,
        message: Message,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        let is_urgent = message.lane() == Lane::Urgent;
        self.link(to)?
            .call(message.kind(), group, parts, deadline, is_urgent)
            .await
    }

    /// Sends a request of any kind to node `to`, and waits for the response for at most `deadline`.
    ///
    /// The payload is the concatenation of the parts, none of which is copied. Kinds from [`super::BULK`] on are sent
    /// after others.
    ///
    /// # Errors
    /// When there is no answer. [`PeerError::sent`] says whether the peer may have executed the request.
    pub async fn call(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        self.link(to)?.call(kind, group, parts, deadline, false).await
    }

    /// As [`Peers::call`], but sent before all calls that wait: for a few bytes that must not be late, and whose order
    /// among other calls does not matter.
    ///
    /// # Errors
    /// As [`Peers::call`].
    pub async fn call_urgent(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        self.link(to)?.call(kind, group, parts, deadline, true).await
    }

    /// Whether the link to a node is slower than its senders of this message. Each group then keeps at most one transfer in flight, which
    /// bounds their memory.
    pub fn is_backlogged(&self, to: MemberId, message: Message) -> bool {
        self.link(to).is_ok_and(|link| link.is_backlogged(message))
    }

    fn link(&self, to: MemberId) -> Result<Arc<Link>, PeerError> {
        let connections = self.connections();
        connections.links.get(&to).cloned().ok_or_else(|| {
            PeerError::unsent(match connections.closed {
                true => PeerErrorKind::Closed,
                false => PeerErrorKind::NoAddress,
            })
        })
    }

    /// Asks the node at an address for its hello, on a separate connection.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub async fn fetch_hello(&self, address: &str) -> Result<Hello, ConnectError> {
        let Inner { policy, options, .. } = &*self.0;
        Ok(handshake::identify(&**policy, address, options).await?.0)
    }

    /// Sets the address of a node, and keeps a connection to it from now on.
    pub fn set_address(&self, id: MemberId, address: &str) {
        let mut connections = self.connections();
        if connections.closed || id == self.0.me {
            return;
        }
        if let Some(link) = connections.links.get(&id) {
            return link.set_address(address);
        }
        let link = Link::new(id, address.to_owned(), self.0.options.clone(), self.0.policy.clone());
        let link = Arc::new(link);
        connections.links.insert(id, link.clone());
        let rng = self.0.rng.stream(&format!("peer {id}"));
        drop(rt::spawn("peer", link.run(rng)));
    }

    /// Closes the connections to and from all other nodes than these.
    pub fn keep_only(&self, ids: BTreeSet<MemberId>) {
        let mut connections = self.connections();
        let Connections { links, inbound, .. } = &mut *connections;
        let gone = |id: &MemberId| !ids.contains(id);
        let links: Vec<_> = links.extract_if(.., |id, _| gone(id)).collect();
        let inbound: Vec<_> = inbound.extract_if(.., |(id, _), _| gone(id)).collect();
        drop(connections);
        links.iter().for_each(|(_, link)| link.close());
        inbound.iter().for_each(|(_, handle)| handle.end());
    }

    /// The nodes that this one keeps connections to, and their addresses.
    pub fn known(&self) -> BTreeMap<MemberId, String> {
        let connections = self.connections();
        let links = connections.links.iter();
        links.map(|(id, link)| (*id, link.address())).collect()
    }

    /// How many of them there are.
    pub fn count(&self) -> usize {
        self.connections().links.len()
    }

    /// Whether the connection to a node is established.
    pub fn is_connected(&self, id: MemberId) -> bool {
        self.link(id).is_ok_and(|link| link.is_connected())
    }

    /// When an attempt to connect to a node was last refused by its operating system, so that its process must have
    /// ended.
    pub fn refused_at(&self, id: MemberId) -> Option<Instant> {
        self.connections().links.get(&id)?.refused_at()
    }

    /// The status of every connection.
    pub fn status(&self) -> Vec<PeerStatus> {
        let connections = self.connections();
        let links = connections.links.iter();
        links
            .map(|(id, link)| link.status(connections.inbound.contains_key(&(*id, Channel::Main))))
            .collect()
    }

    /// Capacity of the connections that no call in flight accounts for, by kind. Calls in flight are not reported, because heartbeats
    /// never stop.
    pub fn reservations(&self) -> [(&'static str, u64); 3] {
        let connections = self.connections();
        let leaked: Vec<_> = connections.links.values().map(|link| link.leaked()).collect();
        let inbound = connections
            .inbound
            .values()
            .map(|handle| handle.leaked.load(Ordering::Relaxed) as u64);
        [
            (
                "abandoned peer calls",
                leaked.iter().map(|(calls, _)| *calls as u64).sum(),
            ),
            (
                "queued bytes of abandoned peer calls",
                leaked.iter().map(|(_, bytes)| *bytes as u64).sum(),
            ),
            ("capacity held by finished peer requests", inbound.sum()),
        ]
    }

    /// Answers the hello on a connection that began with [`super::MAGIC`], which has been read, and closes it.
    pub async fn answer_hello(&self, io: impl AsyncRead + AsyncWrite + Send + Unpin) {
        self.accept(&mut handshake::frames(io)).await;
    }

    /// The handshake of an inbound connection. `None` if no requests may follow.
    async fn accept<IO>(&self, frames: &mut FrameReader<IO>) -> Option<(Purpose, Hello)>
    where
        IO: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let Inner { policy, options, .. } = &*self.0;
        let (purpose, theirs, extension) = rt::timeout(options.handshake, handshake::read_hello(frames))
            .await
            .inspect_err(|_| tracing::debug!("inbound peer handshake timed out"))
            .ok()?
            .inspect_err(|reason| tracing::debug!(%reason, "inbound peer handshake failed"))
            .ok()?;
        policy.observe(&theirs, &extension);
        let refusal = match purpose {
            Purpose::Identify => None,
            Purpose::Connect | Purpose::Urgent => policy.admit(&theirs, &extension).await.err(),
        };
        // The peer may have been removed while it was being admitted. It would then be added to the links again.
        let exclusion = refusal.as_ref().and_then(|refusal| refusal.exclusion);
        let exclusion = exclusion.or_else(|| policy.exclusion(&theirs));
        let ends = refusal.is_some() || exclusion.is_some() || purpose == Purpose::Identify;
        let extension = policy.extension(exclusion);
        let welcome = Welcome {
            hello: policy.hello(),
            refusal: refusal.map(|refusal| refusal.reason),
        };
        let sending = handshake::send_welcome(frames, &welcome, &extension);
        let sent = rt::timeout(options.handshake, sending).await;
        (!ends && matches!(sent, Ok(Ok(())))).then_some((purpose, theirs))
    }

    /// Serves a connection that began with [`super::MAGIC`], which has been read. Returns when the connection ends.
    pub async fn serve<IO>(&self, io: IO, handler: Arc<dyn Handler>)
    where
        IO: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let (mut frames, options) = (handshake::frames(io), &self.0.options);
        let Some((purpose, theirs)) = self.accept(&mut frames).await else {
            return;
        };
        handshake::allow_payloads(&mut frames, options.payload_bytes_max);

        let from = theirs.member_id;
        let key = match purpose {
            Purpose::Urgent => (from, Channel::Urgent),
            Purpose::Connect | Purpose::Identify => (from, Channel::Main),
        };
        let handle = Arc::new(InboundHandle::default());
        {
            let mut connections = self.connections();
            if connections.closed {
                return;
            }
            // A peer that connects again has given up its earlier connection, and with the main one also the urgent one.
            let earlier = connections
                .inbound
                .extract_if(key..=(from, Channel::Urgent), |_, _| true);
            earlier.for_each(|(_, earlier)| earlier.end());
            connections.inbound.insert(key, handle.clone());
        }
        let _registration = Registration {
            peers: self,
            key,
            handle: &handle,
        };
        self.set_address(from, &theirs.advertise);
        if let Some(link) = self.connections().links.get(&from) {
            link.reconnect_now();
        }
        let reason = InboundConnection::new(frames, from, handler, &handle, options).await;
        tracing::debug!(peer = from.0, %reason, "inbound peer connection closed");
    }

    /// Whether [`Peers::shutdown`] was called.
    pub fn is_closed(&self) -> bool {
        self.connections().closed
    }

    /// Closes all connections, permanently. Calls that wait fail at once.
    pub fn shutdown(&self) {
        self.0.shutdown();
    }
}

impl Inner {
    #[track_caller]
    fn connections(&self) -> MutexGuard<'_, Connections> {
        let connections = self.connections.lock();
        connections.expect("nothing panics while it holds the connections")
    }

    fn shutdown(&self) {
        let closed = Connections {
            closed: true,
            ..Connections::default()
        };
        let connections = mem::replace(&mut *self.connections(), closed);
        connections.links.values().for_each(|link| link.close());
        connections.inbound.values().for_each(|handle| handle.end());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// Removes an inbound connection from the list when it ends or its task is dropped, unless a newer one has replaced it.
struct Registration<'a> {
    peers: &'a Peers,
    key: (MemberId, Channel),
    handle: &'a Arc<InboundHandle>,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let inbound = &mut self.peers.connections().inbound;
        if inbound
            .get(&self.key)
            .is_some_and(|current| Arc::ptr_eq(current, self.handle))
        {
            inbound.remove(&self.key);
        }
    }
}
