//! Packets in flight: they arrive, wait for a link, or their connection breaks.

use std::io::ErrorKind;

use rand::Rng;

use super::flow::{Flow, Payload, Side, WakeList};
use super::{Inner, State, call};
use crate::engine::slots::Key;
use crate::engine::{HostId, scaled};

/// The longest interval between two retransmissions of TCP.
const RETRY_NS_MAX: u64 = 2_000_000_000;

impl Inner {
    /// The first packets of a flow arrive, if the link is open.
    pub(super) fn arrive(&self, state: &mut State, key: Key, side: usize, wakes: &mut WakeList) {
        let now_ns = self.control.now_ns();
        let (links, rng) = (&mut state.links, &mut state.rng);
        let Some(tcp) = state.connections.get_mut(key) else {
            return;
        };
        let (from, to) = tcp.hosts(side);
        let deliverable = links.can_deliver(from, to);
        let answered = deliverable && links.can_deliver(to, from);
        let there = tcp.sides[1 - side].takes();
        let (flow, mut delivered, mut end) = (&mut tcp.flows[side], 0, None);
        flow.called = false;
        while deliverable && end.is_none() {
            // A closed side answers with a reset; until that can be delivered, the packet is retransmitted.
            if !there && !answered {
                break;
            }
            let Some(packet) = flow.take(now_ns) else { break };
            delivered += packet.bytes() + 1;
            match packet.what {
                Payload::Data(data) if there => flow.deliver(data),
                Payload::Data(_) => end = Some(1 - side),
                Payload::End => flow.ended = true,
                Payload::Reset => end = Some(side),
            }
        }
        if delivered > 0 {
            wakes.wake(&mut tcp.sides[1 - side].reader);
            if tcp.flows[side].has_small_window {
                wakes.wake(&mut tcp.sides[side].writer);
            }
            self.control.tell(
                to,
                key.pack() ^ (delivered as u64) << 20,
                format_args!("{delivered} bytes arrive {}", tcp.route(side)),
            );
        }
        match end {
            Some(by) if by == side => self.break_side(state, key, 1 - side, ErrorKind::ConnectionReset, wakes),
            Some(_) => {
                tcp.flows[side].lose();
                let back = links.travel_ns(to, from, rng);
                self.call_at(now_ns + back, call::RESET, side, key);
            }
            None => {
                let flow = &mut tcp.flows[side];
                let due = flow.flying.front().is_some_and(|packet| packet.at_ns <= now_ns);
                // Packets, or their acknowledgements, don't get through: this starts the timeout.
                if !answered && (due || delivered > 0) && flow.blocked_since.is_none() {
                    flow.blocked_since = Some(now_ns);
                    if !links.waits_indefinitely(from, to) {
                        self.call_at(now_ns + tcp.timeout_ns, call::SILENCE, side, key);
                    }
                }
                if deliverable && !due {
                    self.call_next(flow, key, side);
                }
            }
        }
    }

    /// Schedules the arrival of the first packet in flight.
    pub(super) fn call_next(&self, flow: &mut Flow, key: Key, side: usize) {
        if let Some(packet) = flow.flying.front()
            && !flow.called
        {
            flow.called = true;
            self.call_at(packet.at_ns, call::ARRIVAL, side, key);
        }
    }

    /// The timeout of a side is over.
    pub(super) fn check_timeout(&self, state: &mut State, key: Key, side: usize, wakes: &mut WakeList) {
        let now_ns = self.control.now_ns();
        let Some(tcp) = state.connections.get(key) else { return };
        let (from, to) = tcp.hosts(side);
        let is_over = |since| now_ns >= since + tcp.timeout_ns;
        if tcp.flows[side].blocked_since.is_some_and(is_over) && !state.links.waits_indefinitely(from, to) {
            self.break_side(state, key, side, ErrorKind::TimedOut, wakes);
        }
    }

    /// The kernel of a side drops the connection. The other side learns of it when it sends something.
    pub(super) fn break_side(&self, state: &mut State, key: Key, side: usize, kind: ErrorKind, wakes: &mut WakeList) {
        let State { connections, rng, .. } = state;
        let Some(tcp) = connections.get_mut(key) else { return };
        if tcp.sides[side].gone {
            return;
        }
        let it = &mut tcp.sides[side];
        (it.gone, it.error) = (true, Some(kind));
        wakes.both(it);
        tcp.flows[side].lose();
        // Data that has arrived may still be read, or not.
        if rng.next_u64() & 1 == 0 {
            tcp.flows[1 - side].forget();
        }
        self.control.tell(
            tcp.sides[side].host,
            key.pack() ^ 0xe44,
            format_args!("connection {} fails: {kind}", tcp.route(side)),
        );
    }

    /// Resets both sides at once.
    pub(super) fn reset(&self, state: &mut State, key: Key, wakes: &mut WakeList) {
        for side in 0..2 {
            self.break_side(state, key, side, ErrorKind::ConnectionReset, wakes);
        }
    }

    pub(super) fn reset_where(&self, which: impl Fn(&[Side; 2]) -> bool) {
        self.update(|state, wakes| {
            for key in state.connections.keys_where(|tcp| which(&tcp.sides)) {
                self.reset(state, key, wakes);
            }
        });
    }

    /// After links have become fast again, TCP retransmits what is still in flight.
    pub(super) fn retransmit_all(&self, state: &mut State) {
        let at_ns = self.control.now_ns() + RETRY_NS_MAX;
        for (key, tcp) in state.connections.iter_mut() {
            for (side, flow) in tcp.flows.iter_mut().enumerate() {
                if flow.hasten(at_ns) {
                    flow.called = false;
                    self.call_next(flow, key, side);
                }
            }
        }
    }

    /// Changes links, and lets what waited for them go on.
    pub(super) fn reopen(&self, change: impl FnOnce(&mut State)) {
        let now_ns = self.control.now_ns();
        let mut state = self.state();
        change(&mut state);
        self.control
            .tell(HostId::WORLD, 0x3ea1, format_args!("links are opened"));
        let state = &mut *state;
        let (links, rng) = (&mut state.links, &mut state.rng);
        for (key, tcp) in state.connections.iter_mut() {
            for side in 0..2 {
                let (from, to) = tcp.hosts(side);
                let flow = &mut tcp.flows[side];
                let acknowledged = links.can_deliver(to, from);
                if acknowledged && flow.unacknowledged > 0 {
                    flow.unacknowledged = 0;
                    self.call_at(now_ns, call::ROOM, side, key);
                }
                if let Some(since) = flow.blocked_since
                    && links.can_deliver(from, to)
                {
                    if acknowledged {
                        flow.blocked_since = None;
                    }
                    // TCP retransmits at growing intervals: after a longer cut it notices later.
                    let noticed = scaled(rng.next_u64(), (now_ns - since).min(RETRY_NS_MAX) + 1);
                    flow.delay(now_ns + noticed);
                    self.call_next(flow, key, side);
                }
            }
        }
    }
}
