//! State of a TCP connection, as the two kernels have it.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::task::Waker;

use bytes::Bytes;

use crate::engine::HostId;

/// A connection. Side 0 connected, side 1 accepted; flow `i` carries what side `i` writes.
#[derive(Debug)]
pub(super) struct Tcp {
    pub(super) sides: [Side; 2],
    pub(super) flows: [Flow; 2],
    /// How long it goes without acknowledgement before it breaks.
    pub(super) timeout_ns: u64,
}

impl Tcp {
    /// The hosts at the beginning and the end of a flow.
    pub(super) fn hosts(&self, side: usize) -> (HostId, HostId) {
        (self.sides[side].host, self.sides[1 - side].host)
    }

    /// The addresses at the beginning and the end of a flow, for traces.
    pub(super) fn route(&self, side: usize) -> impl fmt::Display {
        fmt::from_fn(move |f| write!(f, "from {} to {}", self.sides[side].addr, self.sides[1 - side].addr))
    }
}

#[derive(Debug)]
pub(super) struct Side {
    pub(super) host: HostId,
    pub(super) addr: SocketAddr,
    /// Whether the program holds the socket, or the connection waits to be accepted.
    pub(super) open: bool,
    /// The kernel has dropped the connection: it answers packets with a reset.
    pub(super) gone: bool,
    /// The error that the program gets.
    pub(super) error: Option<io::ErrorKind>,
    /// Its process crashed, and the kernel resets the connection instead of closing it.
    pub(super) crashed: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Side {
    pub(super) fn new(host: HostId, addr: SocketAddr) -> Self {
        Self {
            host,
            addr,
            open: true,
            gone: false,
            error: None,
            crashed: false,
            reader: None,
            writer: None,
        }
    }

    /// Whether this side receives data.
    pub(super) fn takes(&self) -> bool {
        self.open && !self.gone
    }
}

/// One direction. Data in flight, unread, or read without acknowledgement fits the window.
#[derive(Debug, Default)]
pub(super) struct Flow {
    pub(super) flying: VecDeque<Packet>,
    pub(super) flying_bytes: usize,
    /// Whether the arrival of the first packet is scheduled.
    pub(super) called: bool,
    /// The arrival of the last packet: order is kept.
    pub(super) last_ns: u64,
    pub(super) arrived: VecDeque<Bytes>,
    pub(super) arrived_bytes: usize,
    /// Bytes read whose acknowledgement can't reach the writer.
    pub(super) unacknowledged: usize,
    /// The last write has shrunk the window to the data in flight.
    pub(super) has_small_window: bool,
    /// The writer has shut down.
    pub(super) shut: bool,
    /// The reader has got the end.
    pub(super) ended: bool,
    /// Since when packets or their acknowledgements don't get through.
    pub(super) blocked_since: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Packet {
    pub(super) leaves_ns: u64,
    pub(super) at_ns: u64,
    pub(super) what: Payload,
}

#[derive(Debug)]
pub(super) enum Payload {
    Data(Bytes),
    /// The writer has shut down.
    End,
    /// The writer's kernel doesn't know the connection.
    Reset,
}

impl Packet {
    pub(super) fn bytes(&self) -> usize {
        match &self.what {
            Payload::Data(data) => data.len(),
            Payload::End | Payload::Reset => 0,
        }
    }
}

impl Flow {
    /// Takes the first packet, if it has arrived.
    pub(super) fn take(&mut self, now_ns: u64) -> Option<Packet> {
        let packet = self.flying.pop_front_if(|packet| packet.at_ns <= now_ns)?;
        self.flying_bytes -= packet.bytes();
        Some(packet)
    }

    pub(super) fn deliver(&mut self, data: Bytes) {
        self.arrived_bytes += data.len();
        self.arrived.push_back(data);
    }

    /// How many bytes may be written.
    pub(super) fn room(&self, window: usize) -> usize {
        if self.has_small_window && !self.flying.is_empty() {
            return 0;
        }
        window.saturating_sub(self.flying_bytes + self.arrived_bytes + self.unacknowledged)
    }

    /// Drops packets in flight.
    pub(super) fn lose(&mut self) {
        self.flying.clear();
        self.flying_bytes = 0;
    }

    /// Drops unread data.
    pub(super) fn forget(&mut self) {
        self.arrived.clear();
        self.arrived_bytes = 0;
    }

    /// Lets packets in flight arrive by this time. Returns whether the first one does so sooner than it would have.
    pub(super) fn hasten(&mut self, at_ns: u64) -> bool {
        let is_sooner = self.flying.front().is_some_and(|first| first.at_ns > at_ns);
        for packet in &mut self.flying {
            (packet.leaves_ns, packet.at_ns) = (packet.leaves_ns.min(at_ns), packet.at_ns.min(at_ns));
        }
        self.last_ns = self.last_ns.min(at_ns);
        is_sooner
    }

    /// Delays packets in flight to this time at least, in order.
    pub(super) fn delay(&mut self, at_ns: u64) {
        let mut at = at_ns;
        for packet in &mut self.flying {
            at = at.max(packet.at_ns);
            packet.at_ns = at;
        }
        self.last_ns = self.last_ns.max(at);
    }
}

/// Wakers to be woken, and others to be dropped, once no state is borrowed.
#[derive(Debug, Default)]
pub(super) struct WakeList {
    wake: Vec<Waker>,
    old: Vec<Waker>,
}

impl WakeList {
    pub(super) fn wake(&mut self, waker: &mut Option<Waker>) {
        self.wake.extend(waker.take());
    }

    pub(super) fn both(&mut self, side: &mut Side) {
        self.wake(&mut side.reader);
        self.wake(&mut side.writer);
    }

    pub(super) fn set(&mut self, place: &mut Option<Waker>, waker: &Waker) {
        if !place.as_ref().is_some_and(|old| old.will_wake(waker)) {
            self.old.extend(place.replace(waker.clone()));
        }
    }

    /// Wakes them.
    pub(super) fn go(self) {
        for waker in self.wake {
            waker.wake();
        }
    }
}
