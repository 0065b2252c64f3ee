//! Tasks and timers. When no task is ready, the clock jumps to the next timer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::{future, io, mem};

use futures_util::future::{AbortHandle, BoxFuture, FutureExt, LocalBoxFuture, abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use net::rng::{RngSource, RngStream};
use net::rt::engine::{self, Conn, Engine, Listener, TaskHandle};
use rand::Rng;

use crate::sockets::Network;

const HOUR_NS: u64 = 3_600_000_000_000;
/// Not zero, so that tests can compute instants in the past.
const START_NS: u64 = 24 * HOUR_NS;
/// Each round of the ready tasks takes this long, so that timers also fire beside a task that only yields.
const ROUND_NS: u64 = 1_000;

/// Runs a test in virtual time, and then drops its remaining tasks.
///
/// # Panics
/// If a task panics, or the test does not finish within an hour of virtual time.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    let (mut output, test) = (None, Box::pin(test));
    drive(Box::pin(async { output = Some(test.await) }));
    output.expect("the test has finished")
}

fn drive(mut test: LocalBoxFuture<'_, ()>) {
    let executor = Arc::new(Executor::new());
    let _entered = engine::enter(executor.clone());
    let mut tasks = FuturesUnordered::new();
    let [test_woken, task_woken] = [(); 2].map(|()| Arc::new(Woken(AtomicBool::new(true))));
    let [test_waker, task_waker] = [&test_woken, &task_woken].map(|woken| Waker::from(woken.clone()));
    while !test_woken.take() || test.poll_unpin(&mut Context::from_waker(&test_waker)).is_pending() {
        tasks.extend(executor.take_spawned());
        while let Poll::Ready(Some(())) = tasks.poll_next_unpin(&mut Context::from_waker(&task_waker)) {}
        let is_ready = task_woken.take() || test_woken.0.load(Ordering::SeqCst);
        executor.advance(is_ready).into_iter().for_each(Waker::wake);
    }
    // Destructors may spawn tasks.
    drop(tasks);
    while !executor.take_spawned().is_empty() {}
}

struct Woken(AtomicBool);

impl Woken {
    fn take(&self) -> bool {
        self.0.swap(false, Ordering::SeqCst)
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

struct Executor(Mutex<State>);

struct State {
    now_ns: u64,
    spawned: Vec<BoxFuture<'static, ()>>,
    /// By deadline and timer id.
    timers: BTreeMap<(u64, u64), Waker>,
    /// By timer id.
    deadlines: BTreeMap<u64, u64>,
    last_timer: u64,
    rng: RngStream,
    network: Network,
}

impl Executor {
    fn new() -> Self {
        Self(Mutex::new(State {
            now_ns: START_NS,
            spawned: Vec::new(),
            timers: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            last_timer: 0,
            rng: RngSource::from_seed(0).stream("test"),
            network: Network::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_spawned(&self) -> Vec<BoxFuture<'static, ()>> {
        mem::take(&mut self.state().spawned)
    }

    /// Advances the clock, and returns the wakers of the timers that have expired.
    fn advance(&self, is_task_ready: bool) -> Vec<Waker> {
        let state = &mut *self.state();
        state.now_ns = match state.timers.keys().next() {
            _ if is_task_ready || !state.spawned.is_empty() => state.now_ns + ROUND_NS,
            Some((deadline, _)) => *deadline,
            None => panic!("deadlock: no task is ready, and no timer is armed"),
        };
        assert!(
            state.now_ns < START_NS + HOUR_NS,
            "the test did not finish within an hour of virtual time"
        );
        let expired = state.timers.extract_if(..=(state.now_ns, u64::MAX), |_, _| true);
        expired.map(|(_, waker)| waker).collect()
    }
}

impl Engine for Executor {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Arc<dyn TaskHandle> {
        let (future, abort) = abortable(future);
        let is_finished = AtomicBool::new(false);
        let task = Arc::new(Task { abort, is_finished });
        let handle = task.clone();
        let future = future.map(move |_| task.is_finished.store(true, Ordering::SeqCst));
        self.state().spawned.push(future.boxed());
        handle
    }

    fn now_ns(&self) -> u64 {
        self.state().now_ns
    }

    fn poll_timer(&self, timer: &mut Option<u64>, at_ns: u64, waker: &Waker) -> Poll<()> {
        let state = &mut *self.state();
        if state.now_ns >= at_ns {
            return Poll::Ready(());
        }
        let id = *timer.get_or_insert_with(|| {
            state.last_timer += 1;
            state.deadlines.insert(state.last_timer, at_ns);
            state.last_timer
        });
        state.timers.insert((at_ns, id), waker.clone());
        Poll::Pending
    }

    fn cancel_timer(&self, timer: u64) {
        let mut state = self.state();
        if let Some(deadline) = state.deadlines.remove(&timer) {
            state.timers.remove(&(deadline, timer));
        }
    }

    fn random_u64(&self) -> u64 {
        self.state().rng.next_u64()
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        self.state().network.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Conn>>> {
        future::ready(self.state().network.connect(address)).boxed()
    }
}

struct Task {
    abort: AbortHandle,
    is_finished: AtomicBool,
}

impl TaskHandle for Task {
    fn abort(&self) {
        self.abort.abort();
    }

    fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::SeqCst)
    }
}
