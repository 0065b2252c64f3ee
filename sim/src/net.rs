//! Simulated TCP network. Every host has the address 10.0.0.N, where N is its number. Connections are ordered byte
//! streams: packets have latency, are retransmitted when lost, and are held back by a cut. A connection ends by a
//! reset, or by a timeout. A host learns of a peer's power loss only as in reality: from resets and silence.
//!
//! | file | holds |
//! |---|---|
//! | `net.rs` | the network and its faults |
//! | `link.rs` | latency, loss and bandwidth of links |
//! | `bottleneck.rs` | bandwidth that all links of a host share |
//! | `flow.rs` | the state of a connection |
//! | `delivery.rs` | packets in flight |
//! | `dial.rs`, `sockets.rs` | listeners, connection attempts, sockets |

mod bottleneck;
mod delivery;
mod dial;
mod flow;
mod link;
mod sockets;

use std::cell::RefMut;
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use net::rng::RngStream;
use rand::Rng;
use tokio::sync::OnceCell;

use crate::engine::slots::{Key, Slots};
use crate::engine::{Control, Down, HostId, Network, Part, PartId, scaled};
use crate::thread_bound::ThreadBound;

pub use link::Link;

use bottleneck::Bottlenecks;
use flow::{Packet, Payload, Tcp, WakeList};
use link::{Delivery, LinkTable};

/// Settings of a network.
#[derive(Clone, Debug)]
pub struct NetOptions {
    /// The default of every link.
    pub link: Link,
    /// The most bytes of one direction in flight or unread; then the writer waits.
    pub window_bytes: usize,
    /// How likely a read or a write is partial (0 to 1).
    pub partial: f64,
    /// How likely the window shrinks during a write (0 to 1). The write is then partial, and the next one blocks until
    /// the data in flight has arrived. It does not apply to links that a fault has made slow or unreliable.
    pub small_windows: f64,
    /// How long connecting to a silent host takes before it fails.
    pub connect_patience: Duration,
    /// The shortest time without acknowledgement after which a connection breaks.
    pub silence_min: Duration,
    /// The longest; each connection has a random one.
    pub silence_max: Duration,
    /// The most connections that wait at a listener; further attempts are ignored.
    pub backlog_max: usize,
}

impl Default for NetOptions {
    fn default() -> Self {
        Self {
            link: Link::default(),
            window_bytes: 256 * 1024,
            partial: 0.1,
            small_windows: 0.0,
            connect_patience: Duration::from_secs(20),
            silence_min: Duration::from_secs(5),
            silence_max: Duration::from_secs(20),
            backlog_max: 128,
        }
    }
}

/// A simulated network. Clones are the same network.
#[derive(Clone, Debug)]
pub struct Net(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    control: Control,
    options: NetOptions,
    /// Set right after construction.
    part_id: OnceCell<PartId>,
    state: ThreadBound<State>,
}

#[derive(Debug)]
struct State {
    rng: RngStream,
    links: LinkTable,
    connections: Slots<Tcp>,
    listeners: BTreeMap<(HostId, u16), Listening>,
    /// The last ephemeral port, by host.
    ports: BTreeMap<HostId, u16>,
    /// Delays between the handshake and the program, by host.
    accept_delays: BTreeMap<HostId, Duration>,
    /// How long name lookups take, by host.
    lookup_delays: BTreeMap<HostId, Duration>,
    bottlenecks: Bottlenecks,
    /// Complete writes to sockets.
    messages: u64,
    /// Bytes written to sockets.
    bytes: u64,
}

#[derive(Debug, Default)]
struct Listening {
    /// Tells it from a later listener on the same port.
    number: u64,
    backlog: VecDeque<Key>,
    acceptor: Option<Waker>,
}

/// What a timer call is about; the lowest bit is the side or flow.
mod call {
    pub(super) const ARRIVAL: u32 = 0;
    pub(super) const ROOM: u32 = 2;
    pub(super) const RESET: u32 = 4;
    pub(super) const SILENCE: u32 = 6;
}

impl Net {
    /// Creates the network of a simulation.
    pub fn new(control: &Control, options: NetOptions) -> Self {
        let state = State {
            rng: control.rng().stream("net"),
            links: LinkTable::new(options.link),
            connections: Slots::default(),
            listeners: BTreeMap::new(),
            ports: BTreeMap::new(),
            accept_delays: BTreeMap::new(),
            lookup_delays: BTreeMap::new(),
            bottlenecks: Bottlenecks::default(),
            messages: 0,
            bytes: 0,
        };
        let inner = Arc::new(Inner {
            control: control.clone(),
            options,
            part_id: OnceCell::new(),
            state: ThreadBound::new(state),
        });
        let part_id = control.join(Arc::clone(&inner) as Arc<dyn Part>);
        inner.part_id.set(part_id).expect("it is set once");
        let net = Self(inner);
        control.set_network(Arc::new(net.clone()) as Arc<dyn Network>);
        net
    }

    /// The address of a port of a host.
    pub fn addr(host: HostId, port: u16) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(ip(host)), port)
    }

    /// How many connections there are, half-closed ones included.
    pub fn connection_count(&self) -> usize {
        self.0.state().connections.len()
    }

    /// How many messages and bytes all hosts have written. The parts of a partial write count as one message.
    pub fn traffic(&self) -> Option<(u64, u64)> {
        let state = self.0.state();
        Some((state.messages, state.bytes))
    }

    // ---- faults ----

    /// Cuts the link between two hosts, in both directions.
    pub fn cut(&self, a: HostId, b: HostId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Cuts the link from one host to the other.
    pub fn cut_one_way(&self, from: HostId, to: HostId) {
        let (control, mut state) = (&self.0.control, self.0.state());
        state.links.direction(from, to).cut = true;
        // A connection that waited for a clogged link indefinitely times out on a cut one.
        let at_ns = self.0.control.now_ns();
        for (key, tcp) in state.connections.iter() {
            for side in (0..2).filter(|side| tcp.flows[*side].blocked_since.is_some()) {
                self.0.call_at(at_ns + tcp.timeout_ns, call::SILENCE, side, key);
            }
        }
        control.tell(from, 0xc07, format_args!("cut to {}", control.name_of(to)));
    }

    /// Holds back packets from one host to the other; connections don't time out.
    pub fn clog(&self, from: HostId, to: HostId) {
        self.0.state().links.direction(from, to).clogged = true;
        let control = &self.0.control;
        control.tell(from, 0xc106, format_args!("clogged to {}", control.name_of(to)));
    }

    /// Reopens the links between two hosts.
    pub fn heal(&self, a: HostId, b: HostId) {
        self.0.reopen(|state| {
            for (from, to) in [(a, b), (b, a)] {
                let direction = state.links.direction(from, to);
                (direction.cut, direction.clogged) = (false, false);
            }
        });
    }

    /// Reopens every link, and resets its quality. Packets in flight arrive within two seconds.
    pub fn heal_all(&self) {
        self.0.reopen(|state| {
            state.accept_delays.clear();
            state.lookup_delays.clear();
            state.bottlenecks = Bottlenecks::default();
            state.links.reopen();
            self.0.retransmit_all(state);
        });
    }

    /// Delays connections to a host between the handshake and the program.
    pub fn accept_late(&self, host: HostId, by: Duration) {
        self.0.state().accept_delays.insert(host, by);
    }

    /// Delays the name lookups of a host. Every address that it connects to counts as a name.
    pub fn delay_lookups(&self, host: HostId, by: Duration) {
        self.0.state().lookup_delays.insert(host, by);
    }

    /// Limits the bytes per second of all connections of a host together, in each direction.
    pub fn limit_bandwidth(&self, host: HostId, per_second: u64) {
        self.0.state().bottlenecks.set(host, per_second);
    }

    /// Sets the quality of the links between two hosts, in both directions.
    pub fn set_link(&self, a: HostId, b: HostId, link: Link) {
        self.set_link_one_way(a, b, link);
        self.set_link_one_way(b, a, link);
    }

    /// Sets the quality of the link from one host to the other.
    pub fn set_link_one_way(&self, from: HostId, to: HostId, link: Link) {
        self.0.state().links.direction(from, to).link = link;
    }

    /// The quality of the link from one host to the other.
    pub fn link(&self, from: HostId, to: HostId) -> Link {
        self.0.state().links.direction(from, to).link
    }

    /// Whether packets get from one host to the other.
    pub fn is_open(&self, from: HostId, to: HostId) -> bool {
        self.0.state().links.is_open(from, to)
    }

    /// Resets the open connections between two hosts.
    pub fn reset_connections(&self, a: HostId, b: HostId) {
        self.0
            .reset_where(|[x, y]| (x.host, y.host) == (a, b) || (x.host, y.host) == (b, a));
    }

    /// Resets the open connections of a host.
    pub fn reset_all_of(&self, host: HostId) {
        self.0.reset_where(|[x, y]| x.host == host || y.host == host);
    }

    /// Resets the open connection between two sockets.
    pub fn reset_between(&self, a: SocketAddr, b: SocketAddr) {
        self.0
            .reset_where(|[x, y]| (x.addr, y.addr) == (a, b) || (x.addr, y.addr) == (b, a));
    }
}

fn ip(host: HostId) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() | host.0)
}

pub(crate) fn host_at(ip: IpAddr) -> Option<HostId> {
    match ip {
        IpAddr::V4(ip) if ip.octets()[0] == 10 => Some(HostId(ip.to_bits() & 0x00ff_ffff)),
        _ => None,
    }
}

impl Part for Inner {
    fn fire(&self, kind: u32, token: u64) {
        let key = Key::unpack(token);
        let side = (kind & 1) as usize;
        self.update(|state, wakes| match kind & !1 {
            call::ARRIVAL => self.arrive(state, key, side, wakes),
            call::ROOM => {
                if let Some(tcp) = state.connections.get_mut(key) {
                    wakes.wake(&mut tcp.sides[side].writer);
                }
            }
            call::RESET => self.break_side(state, key, side, ErrorKind::ConnectionReset, wakes),
            _ => self.check_timeout(state, key, side, wakes),
        });
    }

    fn host_down(&self, host: HostId, how: Down) {
        let now_ns = self.control.now_ns();
        let mut state = self.state();
        let state = &mut *state;
        if how == Down::PowerLoss {
            state.links.unpowered.push(host);
        }
        for (_, tcp) in state.connections.iter_mut() {
            for side in 0..2 {
                if tcp.sides[side].host != host {
                    continue;
                }
                match how {
                    // A kernel resets connections with unread data, and a quick restart resets the rest.
                    Down::Crash => tcp.sides[side].crashed = state.rng.next_u64() & 1 == 0,
                    Down::PowerLoss => {
                        tcp.sides[side].gone = true;
                        // Packets that had left the machine may arrive, up to some point; the rest is lost.
                        let flow = &mut tcp.flows[side];
                        let left = flow.flying.iter().take_while(|it| it.leaves_ns <= now_ns).count();
                        let kept = scaled(state.rng.next_u64(), left as u64 + 1);
                        flow.flying.truncate(usize::try_from(kept).expect("a length"));
                        flow.flying_bytes = flow.flying.iter().map(Packet::bytes).sum();
                    }
                }
            }
        }
    }

    fn host_up(&self, host: HostId) {
        // Packets in flight are retransmitted, to a kernel that doesn't know their connections.
        self.reopen(|state| state.links.unpowered.retain(|unpowered| *unpowered != host));
    }
}

impl Inner {
    fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Changes the state, and wakes tasks afterwards: wakers are foreign code, which must not run while it is borrowed.
    fn update<T>(&self, change: impl FnOnce(&mut State, &mut WakeList) -> T) -> T {
        let mut wakes = WakeList::default();
        let result = change(&mut self.state(), &mut wakes);
        wakes.go();
        result
    }

    fn call_at(&self, at_ns: u64, what: u32, side: usize, key: Key) {
        if let Some(part_id) = self.part_id.get().copied() {
            self.control
                .call_at(part_id, at_ns, what | u32::from(side == 1), key.pack());
        }
    }

    /// Sends a packet.
    fn send(&self, state: &mut State, key: Key, side: usize, what: Payload, wakes: &mut WakeList) {
        let now_ns = self.control.now_ns();
        let Some(tcp) = state.connections.get_mut(key) else {
            return;
        };
        let (from, to) = tcp.hosts(side);
        let mut packet = Packet {
            leaves_ns: now_ns,
            at_ns: now_ns,
            what,
        };
        let bytes = packet.bytes();
        let passed_ns = state.bottlenecks.pass(from, to, key.pack(), bytes, now_ns);
        match state.links.send(from, to, bytes, passed_ns, &mut state.rng) {
            Delivery::Arrives { leaves_ns, at_ns } => (packet.leaves_ns, packet.at_ns) = (leaves_ns, at_ns),
            Delivery::Lost => {
                // The other side is reset, or left waiting: both happen.
                let sample = state.rng.next_u64();
                if sample & 1 == 0 {
                    self.call_at(now_ns + (sample >> 32), call::RESET, 1 - side, key);
                }
                self.break_side(state, key, side, ErrorKind::TimedOut, wakes);
                return;
            }
            Delivery::Resets => {
                self.reset(state, key, wakes);
                return;
            }
        }
        let flow = &mut tcp.flows[side];
        packet.at_ns = packet.at_ns.max(flow.last_ns);
        flow.last_ns = packet.at_ns;
        flow.flying.push_back(packet);
        flow.flying_bytes += bytes;
        // Later packets are scheduled when the first has arrived.
        if flow.flying.len() == 1 {
            self.call_next(flow, key, side);
        }
    }
}
