//! Connection establishment: listeners, and attempts to reach them.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use net::rt::engine::{Conn, Listener};
use rand::Rng;

use super::flow::{Flow, Side, Tcp, WakeList};
use super::link::Delivery;
use super::sockets::Socket;
use super::{Inner, Net, State, host_at, ip};
use crate::engine::slots::Key;
use crate::engine::{HostId, Network, nanos, scaled};

/// A listening socket. Dropping it frees the port, and resets connections that were not accepted.
struct ListeningSocket {
    net: Arc<Inner>,
    host: HostId,
    addr: SocketAddr,
    number: u64,
}

/// The result of an attempt to connect.
enum ConnectAttempt {
    Unanswered,
    Refused,
    Accepted(Socket),
}

/// The first ephemeral port.
const PORTS_FROM: u16 = 32_768;
/// When a connection attempt is repeated, the first time; then twice as long, each time.
const CONNECT_RETRY: Duration = Duration::from_secs(1);
/// How often a slow name lookup checks whether the fault has ended.
const LOOKUP_POLL: Duration = Duration::from_millis(100);

impl Network for Net {
    fn listen(&self, host: HostId, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let mine = IpAddr::V4(ip(host));
        if !addr.ip().is_unspecified() && !addr.ip().is_loopback() && addr.ip() != mine {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let mut state = self.0.state();
        let port = if addr.port() == 0 {
            state.fresh_port(host)
        } else {
            addr.port()
        };
        if state.listeners.contains_key(&(host, port)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let number = state.rng.next_u64();
        state.listeners.entry((host, port)).or_default().number = number;
        let ip = if addr.ip().is_loopback() { addr.ip() } else { mine };
        Ok(Box::new(ListeningSocket {
            net: Arc::clone(&self.0),
            host,
            addr: SocketAddr::new(ip, port),
            number,
        }))
    }

    fn lookup(&self, host: HostId) -> BoxFuture<'static, ()> {
        let net = Arc::clone(&self.0);
        Box::pin(async move {
            let began_ns = net.control.now_ns();
            let delay_ns = || net.state().lookup_delays.get(&host).copied().map_or(0, nanos);
            while net.control.now_ns() - began_ns < delay_ns() {
                net.control.sleep(LOOKUP_POLL).await;
            }
        })
    }

    fn connect(&self, host: HostId, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Conn>>> {
        let net = Arc::clone(&self.0);
        async move {
            let to = if addr.ip().is_loopback() {
                Some(host)
            } else {
                host_at(addr.ip())
            };
            let to = to.ok_or(ErrorKind::HostUnreachable)?;
            let deadline = net.control.now_ns() + nanos(net.options.connect_patience);
            let mut again = CONNECT_RETRY;
            loop {
                let (there, back) = net.sample_travel(host, to);
                if let Some(there) = there {
                    net.control.sleep(there).await;
                    match net.attempt_connect(host, to, addr) {
                        ConnectAttempt::Unanswered => {}
                        ConnectAttempt::Refused => {
                            net.control.sleep(back).await;
                            return Err(ErrorKind::ConnectionRefused.into());
                        }
                        ConnectAttempt::Accepted(socket) => {
                            net.control.sleep(back).await;
                            return Ok(Box::new(socket) as Box<dyn Conn>);
                        }
                    }
                }
                let left = Duration::from_nanos(deadline.saturating_sub(net.control.now_ns()));
                net.control.sleep(again.min(left)).await;
                if left <= again {
                    return Err(ErrorKind::TimedOut.into());
                }
                again *= 2;
            }
        }
        .boxed()
    }
}

impl State {
    /// A connection waits at the listener with this number. `false`: that one is closed, even if another has its port.
    fn enqueue(&mut self, place: (HostId, u16), number: u64, key: Key, wakes: &mut WakeList) -> bool {
        let listening = self.listeners.get_mut(&place).filter(|it| it.number == number);
        let Some(listening) = listening else {
            if let Some(tcp) = self.connections.get_mut(key) {
                tcp.sides[1].crashed = true;
            }
            return false;
        };
        listening.backlog.push_back(key);
        wakes.wake(&mut listening.acceptor);
        true
    }

    fn fresh_port(&mut self, host: HostId) -> u16 {
        let port = self.ports.entry(host).or_insert(PORTS_FROM);
        *port = port.checked_add(1).unwrap_or(PORTS_FROM);
        *port
    }
}

impl Inner {
    /// The latency of an attempt, if it is not lost, and of the response.
    fn sample_travel(&self, from: HostId, to: HostId) -> (Option<Duration>, Duration) {
        let now_ns = self.control.now_ns();
        let mut state = self.state();
        let State { links, rng, .. } = &mut *state;
        let there = match links.send(from, to, 0, now_ns, rng) {
            Delivery::Arrives { at_ns, .. } => Some(Duration::from_nanos(at_ns - now_ns)),
            Delivery::Lost | Delivery::Resets => None,
        };
        (there, Duration::from_nanos(links.travel_ns(to, from, rng)))
    }

    fn socket(self: &Arc<Self>, key: Key, side: usize, local: SocketAddr, peer: SocketAddr) -> Socket {
        Socket {
            net: Arc::clone(self),
            key,
            side,
            local,
            peer,
        }
    }

    /// An attempt to connect arrives.
    fn attempt_connect(self: &Arc<Self>, from: HostId, to: HostId, addr: SocketAddr) -> ConnectAttempt {
        self.update(|state, wakes| {
            if !state.links.can_deliver(from, to) || !state.links.can_deliver(to, from) {
                return ConnectAttempt::Unanswered;
            }
            let (number, waiting) = match state.listeners.get(&(to, addr.port())) {
                None => return ConnectAttempt::Refused,
                Some(listening) => (listening.number, listening.backlog.len()),
            };
            if waiting >= self.options.backlog_max {
                return ConnectAttempt::Unanswered;
            }
            let from_ip = if addr.ip().is_loopback() {
                addr.ip()
            } else {
                IpAddr::V4(ip(from))
            };
            let local = SocketAddr::new(from_ip, state.fresh_port(from));
            let (least, most) = (nanos(self.options.silence_min), nanos(self.options.silence_max));
            let key = state.connections.insert(Tcp {
                sides: [Side::new(from, local), Side::new(to, addr)],
                flows: [Flow::default(), Flow::default()],
                timeout_ns: least + scaled(state.rng.next_u64(), most.saturating_sub(least) + 1),
            });
            if let Some(accept_delays) = state.accept_delays.get(&to).copied() {
                let net = Arc::clone(self);
                let arrives = async move {
                    net.control.sleep(accept_delays).await;
                    if !net.update(|state, wakes| state.enqueue((to, addr.port()), number, key, wakes)) {
                        net.close(key, 1);
                    }
                };
                drop(self.control.spawn_on(HostId::WORLD, "late connection", arrives));
            } else {
                state.enqueue((to, addr.port()), number, key, wakes);
            }
            self.control.tell(
                to,
                key.pack() ^ 0xc0,
                format_args!("a connection from {local} to {addr}"),
            );
            ConnectAttempt::Accepted(self.socket(key, 0, local, addr))
        })
    }
}

impl Listener for ListeningSocket {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Conn>, SocketAddr)>> {
        self.net.update(|state, wakes| {
            let listening = state.listeners.get_mut(&(self.host, self.addr.port()));
            let Some(listening) = listening.filter(|it| it.number == self.number) else {
                return Poll::Ready(Err(ErrorKind::NotConnected.into()));
            };
            let Some(key) = listening.backlog.pop_front() else {
                wakes.set(&mut listening.acceptor, cx.waker());
                return Poll::Pending;
            };
            let tcp = state.connections.get(key);
            let [peer, local] = tcp.map_or([self.addr; 2], |tcp| tcp.sides.each_ref().map(|side| side.addr));
            let socket = self.net.socket(key, 1, local, peer);
            Poll::Ready(Ok((Box::new(socket) as Box<dyn Conn>, peer)))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for ListeningSocket {
    fn drop(&mut self) {
        let place = (self.host, self.addr.port());
        let mut state = self.net.state();
        let is_own = |_: &_, listening: &mut super::Listening| listening.number == self.number;
        let Some((_, listening)) = state.listeners.extract_if(place..=place, is_own).next() else {
            return;
        };
        for key in &listening.backlog {
            if let Some(tcp) = state.connections.get_mut(*key) {
                tcp.sides[1].crashed = true;
            }
        }
        drop(state);
        // These connections will never be accepted.
        listening.backlog.iter().for_each(|key| self.net.close(*key, 1));
    }
}
