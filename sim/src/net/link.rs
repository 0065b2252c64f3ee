//! Links between hosts: latency, bandwidth, loss, and cuts.

use std::time::Duration;

use rand::Rng;

use crate::engine::{HostId, nanos, scaled};

/// The quality of the link from one host to another.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// The least latency of a packet.
    pub latency: Duration,
    /// The most that is added at random; now and then, eight times as much.
    pub jitter: Duration,
    /// How likely a packet is lost (0 to 1). TCP retransmits it: the connection stalls, and breaks after too many
    /// losses in a row.
    pub loss: f64,
    /// How likely a packet resets its connection (0 to 1).
    pub reset: f64,
    /// Bytes a second, of all connections together; `None`: unlimited.
    pub bandwidth: Option<u64>,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            latency: Duration::from_micros(200),
            jitter: Duration::from_micros(300),
            loss: 0.0,
            reset: 0.0,
            bandwidth: None,
        }
    }
}

/// One direction between two hosts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Direction {
    pub(super) link: Link,
    /// Nothing gets through, and connections break.
    pub(super) cut: bool,
    /// Nothing gets through until it is reopened, and connections wait.
    pub(super) clogged: bool,
    /// Until when earlier packets use the bandwidth.
    busy_until: u64,
}

impl Direction {
    pub(super) fn is_open(&self) -> bool {
        !self.cut && !self.clogged
    }
}

/// What happens to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// It leaves and arrives at these times.
    Arrives { leaves_ns: u64, at_ns: u64 },
    /// It and its retransmissions are lost.
    Lost,
    /// It causes a reset.
    Resets,
}

/// All links, by the numbers of the hosts.
#[derive(Debug)]
pub(super) struct LinkTable {
    usual: Link,
    rows: Vec<Vec<Direction>>,
    /// Hosts without power.
    pub(super) unpowered: Vec<HostId>,
}

/// When TCP retransmits a lost packet, the first time; then after twice as long, each time.
const RETRANSMIT_NS: u64 = 200_000_000;
/// After so many losses in a row a connection breaks.
const LOSSES_MAX: u32 = 6;

impl LinkTable {
    pub(super) fn new(usual: Link) -> Self {
        Self {
            usual,
            rows: Vec::new(),
            unpowered: Vec::new(),
        }
    }

    pub(super) fn direction(&mut self, from: HostId, to: HostId) -> &mut Direction {
        let (from, to) = (from.index(), to.index());
        let fresh = Direction {
            link: self.usual,
            ..Direction::default()
        };
        if self.rows.len() <= from {
            self.rows.resize(from + 1, Vec::new());
        }
        let row = &mut self.rows[from];
        if row.len() <= to {
            row.resize(to + 1, fresh);
        }
        &mut row[to]
    }

    /// Whether packets get from one host to the other.
    pub(super) fn is_open(&mut self, from: HostId, to: HostId) -> bool {
        from == to || self.direction(from, to).is_open()
    }

    /// Whether packets get from one host to the other, which has power.
    pub(super) fn can_deliver(&mut self, from: HostId, to: HostId) -> bool {
        // The sender may have lost power since: its packets are in flight.
        !self.unpowered.contains(&to) && self.is_open(from, to)
    }

    /// Whether connections wait for this link without a timeout.
    pub(super) fn waits_indefinitely(&mut self, from: HostId, to: HostId) -> bool {
        let (there, back) = (*self.direction(from, to), *self.direction(to, from));
        (there.clogged || back.clogged) && !there.cut && !back.cut && !self.unpowered.contains(&to)
    }

    /// Reopens every link, and resets its quality.
    pub(super) fn reopen(&mut self) {
        for direction in self.rows.iter_mut().flatten() {
            (direction.link, direction.cut, direction.clogged) = (self.usual, false, false);
            direction.busy_until = 0;
        }
    }

    /// A random latency of a packet.
    pub(super) fn travel_ns(&mut self, from: HostId, to: HostId, rng: &mut impl Rng) -> u64 {
        let sample = rng.next_u64();
        if from == to {
            return 5_000 + scaled(sample, 15_000);
        }
        let link = self.direction(from, to).link;
        let far = if sample & 63 == 0 { 8 } else { 1 };
        nanos(link.latency) + scaled(sample, nanos(link.jitter) * far + 1)
    }

    /// Sends a packet.
    pub(super) fn send(&mut self, from: HostId, to: HostId, bytes: usize, now_ns: u64, rng: &mut impl Rng) -> Delivery {
        let travel = self.travel_ns(from, to, rng);
        let mut leaves_ns = now_ns;
        let mut delay = 0;
        if from != to {
            let direction = self.direction(from, to);
            if let Some(bandwidth) = direction.link.bandwidth {
                let takes = bytes as u64 * 1_000_000_000 / bandwidth.max(1);
                leaves_ns = direction.busy_until.max(now_ns) + takes;
                direction.busy_until = leaves_ns;
            }
            if direction.link.reset > 0.0 && chance(rng, direction.link.reset) {
                return Delivery::Resets;
            }
            if direction.link.loss > 0.0 {
                let mut losses = 0;
                while chance(rng, direction.link.loss) {
                    delay += RETRANSMIT_NS << losses;
                    losses += 1;
                    if losses == LOSSES_MAX {
                        return Delivery::Lost;
                    }
                }
            }
        }
        Delivery::Arrives {
            leaves_ns,
            at_ns: leaves_ns + travel + delay,
        }
    }
}

/// True with this probability (0 to 1).
pub(super) fn chance(rng: &mut impl Rng, probability: f64) -> bool {
    ((rng.next_u64() >> 11) as f64) < probability * (1_u64 << 53) as f64
}
