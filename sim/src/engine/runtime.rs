//! Implementation of the `net::rt` engine, for the host that is running.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use net::rt::Quantum;
use net::rt::engine::{Acquisition, Conn, Engine, Listener, TaskHandle};
use rand::Rng;

use super::holds::PollLocks;
use super::ready::{Entry, Handle, TaskRef};
use super::slots::Key;
use super::stalls::TakenLocks;
use super::{Control, HostId, Shared, Task, quanta};

/// The network that sockets use.
pub trait Network: Send + Sync {
    /// Listens on an address of a host.
    ///
    /// # Errors
    /// As `bind` and `listen`.
    fn listen(&self, host: HostId, addr: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Completes when a name lookup that this host begins now does; by default at once.
    fn lookup(&self, _host: HostId) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    /// Connects from a host to an address.
    fn connect(&self, host: HostId, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Conn>>>;
}

impl Engine for Shared {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> Arc<dyn TaskHandle> {
        let mut state = self.state();
        let host = state.host;
        if state.closing || !state.hosts[host.index()].alive {
            // A destructor of a host that goes down may spawn; such tasks never run.
            drop(state);
            drop(future);
            let never = TaskRef::new(Entry::Main, Arc::clone(&self.ready));
            never.finish();
            return Arc::new(Handle(never));
        }
        let may_suspend = host != HostId::WORLD && !state.is_outside;
        let key = state.tasks.insert_with(|key| {
            let shared = TaskRef::new(Entry::Task(key), Arc::clone(&self.ready));
            Task {
                name,
                host,
                sleeping: Some((future, Waker::from(Arc::clone(&shared)))),
                may_suspend,
                taken_locks: TakenLocks::default(),
                poll_locks: PollLocks::default(),
                suspended: None,
                shared,
                steps: 0,
            }
        });
        let shared = Arc::clone(&state.tasks.get(key).expect("it was just inserted").shared);
        drop(state);
        Waker::from(Arc::clone(&shared)).wake();
        Arc::new(Handle(shared))
    }

    fn now_ns(&self) -> u64 {
        let now_ns = self.now_ns();
        let state = self.state();
        state.hosts[state.host.index()].clock.local(now_ns)
    }

    fn poll_timer(&self, timer: &mut Option<u64>, at_ns: u64, waker: &Waker) -> Poll<()> {
        self.poll_timer_of(None, timer, at_ns, waker)
    }

    fn cancel_timer(&self, timer: u64) {
        let cancelled = self.state().timer_queue.cancel(Key::unpack(timer));
        drop(cancelled);
    }

    fn random_u64(&self) -> u64 {
        self.state().chance.next_u64()
    }

    fn asks_the_other_first(&self) -> bool {
        self.options.any_branch && self.state().branches.next_u64() & 1 == 1
    }

    /// Only tasks of the same host count: others send it messages. If just one other is ready, yielding is rarely worth
    /// a step, so it happens at random.
    fn may_others_run(&self) -> bool {
        let mut state = self.state();
        let is_here = |entry: &&Entry| match entry {
            Entry::Main => state.host == HostId::WORLD,
            Entry::Task(key) => state.tasks.get(*key).is_some_and(|task| task.host == state.host),
        };
        match self.ready.borrow_mut().iter().filter(is_here).take(2).count() {
            0 => false,
            1 => state.branches.next_u64() & 7 == 0,
            _ => true,
        }
    }

    fn quantum(&self, quantum: &Quantum) -> usize {
        quanta::size_of(quantum, self.seed, self.options.small_quanta)
    }

    fn note(&self, event: &'static str) {
        self.state().notes.insert(event);
    }

    fn suspends_tasks(&self) -> bool {
        self.options.suspend > 0.0
    }

    fn before_acquisition(&self, lock: Acquisition) {
        self.may_suspend(lock);
        self.end_holds(lock);
    }

    fn after_lock(&self) {
        self.count_lock(true);
    }

    fn after_unlock(&self) {
        self.count_lock(false);
    }

    fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let (host, network) = self.network()?;
        network.listen(host, addr)
    }

    /// There is no name server: a name consists of its addresses, as in `10.0.0.1_10.0.0.2:4437`.
    fn resolve(&self, addr: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, format!("invalid address `{addr}`"));
        let (hosts, port) = addr.rsplit_once(':').unwrap_or_default();
        let parsed: Result<Vec<SocketAddr>, _> = hosts.split('_').map(|ip| format!("{ip}:{port}").parse()).collect();
        let (parsed, network) = (parsed.map_err(invalid), self.network());
        Box::pin(async move {
            let (addresses, (host, network)) = (parsed?, network?);
            network.lookup(host).await;
            Ok(addresses)
        })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Conn>>> {
        match self.network() {
            Ok((host, network)) => network.connect(host, addr),
            Err(error) => async { Err(error) }.boxed(),
        }
    }
}

impl Shared {
    fn network(&self) -> io::Result<(HostId, Arc<dyn super::Network>)> {
        let state = self.state();
        let none = || io::Error::new(io::ErrorKind::NetworkDown, "the simulation has no network");
        Ok((state.host, state.network.clone().ok_or_else(none)?))
    }

    /// `host`: whose clock counts; `None`: that of the running host.
    fn poll_timer_of(&self, host: Option<HostId>, timer: &mut Option<u64>, at_ns: u64, waker: &Waker) -> Poll<()> {
        let now_ns = self.now_ns();
        let mut state = self.state();
        let host = host.unwrap_or(state.host);
        if state.closing {
            return Poll::Pending;
        }
        let clock = state.hosts[host.index()].clock;
        if clock.local(now_ns) >= at_ns {
            let cancelled = timer
                .take()
                .and_then(|timer| state.timer_queue.cancel(Key::unpack(timer)));
            drop(state);
            drop(cancelled);
            return Poll::Ready(());
        }
        let armed = timer
            .map(Key::unpack)
            .filter(|key| state.timer_queue.timer(*key).is_some());
        match armed {
            None => {
                let key = state.timer_queue.arm(host, at_ns, clock.true_at(at_ns), waker.clone());
                *timer = Some(key.pack());
            }
            Some(key) => {
                let before = state.timer_queue.set_waker(key, waker);
                // The clock has changed its pace, so the timer fired too early.
                if !state.timer_queue.is_armed(key) {
                    state.timer_queue.move_to(key, clock.true_at(at_ns));
                }
                drop(state);
                drop(before);
            }
        }
        Poll::Pending
    }
}

/// Sleeps until a simulated time; see [`Control::sleep`].
#[derive(Debug)]
pub struct TrueSleep {
    pub(super) control: Control,
    pub(super) at_ns: u64,
    pub(super) timer: Option<u64>,
}

impl Future for TrueSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        this.control
            .0
            .poll_timer_of(Some(HostId::WORLD), &mut this.timer, this.at_ns, cx.waker())
    }
}

impl Drop for TrueSleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            self.control.0.cancel_timer(timer);
        }
    }
}
