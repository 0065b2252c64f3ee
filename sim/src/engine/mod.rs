//! Default simulation engine: a deterministic, seeded executor with simulated time, on one thread.
//!
//! Time advances a little with every step, and jumps to the next timer when no task can run. The next task is a random one of those that
//! are ready, its step may be deferred, and [`rt::race`] polls a random branch first: so every order that the program allows can occur,
//! and the same seed repeats it. Code uses the engine by way of `net::rt`, once it is entered on the thread.
//!
//! | file | holds |
//! |---|---|
//! | `mod.rs` | options, state, and the main loop |
//! | `step.rs` | one step: fires timers, picks a task, polls it |
//! | `suspension.rs` | lets others run before a task takes a lock |
//! | `stalls.rs`, `holds.rs` | long suspensions: for a random time; until an event |
//! | `control.rs` | what may be done to hosts ([`Control`]) |
//! | `runtime.rs` | the engine behind `net::rt` |
//! | `ready.rs`, `timer_queue.rs` | tasks that can run; what is due |
//! | `hosts.rs` | hosts and their clocks |
//! | `halt.rs` | errors that end a run early |

mod control;
mod halt;
mod hold_coverage;
mod holds;
mod hosts;
mod quanta;
mod ready;
mod runtime;
pub(crate) mod slots;
mod stalls;
pub(crate) mod step;
mod suspension;
mod timer_queue;
pub(crate) mod word;

use std::cell::RefMut;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use net::rng::{RngSource, RngStream};
use net::rt;

pub use control::{Control, PartId};
pub use halt::{Halt, HaltReason};
pub use hold_coverage::HoldCoverage;
pub use hosts::{Down, HostId};
pub use runtime::{Network, TrueSleep};

use holds::{Holds, PollLocks};
use hosts::Host;
pub(crate) use hosts::HostClock;
use ready::{Entry, Ready, TaskRef};
use slots::{Key, Slots};
use stalls::TakenLocks;
use step::Pick;
use suspension::{Stack, Stacks};
use timer_queue::TimerQueue;

use crate::thread_bound::ThreadBound;

/// Settings of an engine.
#[derive(Clone, Debug)]
pub struct Options {
    /// The least simulated time of a step, in nanoseconds.
    pub step_ns_min: u32,
    /// The most simulated time of a step, in nanoseconds; each takes a random time between the two.
    pub step_ns_max: u32,
    /// Whether a random ready task runs next; else they run in the order in which they were woken.
    pub any_order: bool,
    /// Whether a random branch of [`rt::race`] is polled first; else it is the first.
    pub any_branch: bool,
    /// How likely a picked task is deferred instead of run (0 to 1).
    pub defer: f64,
    /// The longest deferral; each is random.
    pub defer_max: Duration,
    /// How likely a task is suspended where it takes a [`rt::Mutex`] (0 to 1). Others run meanwhile, for up to `defer_max`.
    pub suspend: f64,
    /// If tasks are suspended: the longest stall of one that takes a lock again within a poll. Zero: there are none.
    pub stall_max: Duration,
    /// If tasks are suspended: the longest time for which one is held at a lock site, until an event such as an apply has occurred on
    /// its host. Holds take at most a quarter of a host's time. Zero: there are none.
    pub hold_max: Duration,
    /// How likely each [`rt::Quantum`] is small throughout the run (0 to 1).
    pub small_quanta: f64,
    /// Due times are rounded up to multiples of this, unless it is zero: more events then coincide.
    pub tick: Duration,
    /// The most steps of a run.
    pub steps_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            step_ns_min: 200,
            step_ns_max: 2_000,
            any_order: true,
            any_branch: true,
            defer: 0.01,
            defer_max: Duration::from_millis(2),
            suspend: 0.0,
            stall_max: Duration::ZERO,
            hold_max: Duration::ZERO,
            small_quanta: 0.0,
            tick: Duration::ZERO,
            steps_max: 50_000_000,
        }
    }
}

/// A part of the simulation that is called at times it asks for, and when hosts go down or up.
pub trait Part: Send + Sync {
    /// A time that it asked for with [`Control::call_at`] has come.
    fn fire(&self, kind: u32, token: u64) {
        let _ = (kind, token);
    }

    /// A host goes down. Its tasks are still there, and are dropped next.
    fn host_down(&self, host: HostId, how: Down) {
        let _ = (host, how);
    }

    /// A host is started again. It has no tasks yet.
    fn host_up(&self, host: HostId) {
        let _ = host;
    }
}

/// A writer of the events of a run.
pub trait Trace: Send {
    /// An event on a host, at a simulated time in nanoseconds. Called while the engine's state is borrowed: it must not
    /// call [`Control`].
    fn line(&mut self, at_ns: u64, host: &str, what: fmt::Arguments<'_>);
}

/// A simulation. Dropping it drops all its tasks, connections and timers.
pub struct Engine(Control);

/// The state of an engine. The ready tasks are apart, so that wakers may add to them while `state` is borrowed. Foreign
/// code (futures, destructors, wakers, parts) never runs during that.
pub(crate) struct Shared {
    seed: u64,
    options: Options,
    /// Simulated time.
    now_ns: AtomicU64,
    ready: Arc<Ready>,
    state: ThreadBound<State>,
}

struct State {
    /// Picks of tasks, durations of steps, deferrals.
    rng: RngStream,
    /// For `net::rt::random_u64`.
    chance: RngStream,
    /// For `net::rt::race`.
    branches: RngStream,
    /// For `suspension.rs`.
    suspensions: RngStream,
    stacks: Stacks,
    holds: Holds,
    /// The events of [`rt::note`].
    notes: BTreeSet<&'static str>,
    /// Stacks of removed tasks, to be dropped when nothing runs.
    removed_stacks: Vec<(HostId, Stack)>,
    tasks: Slots<Task>,
    timer_queue: TimerQueue,
    hosts: Vec<Host>,
    /// The host whose code is running.
    host: HostId,
    /// The task that is running.
    running: Option<Key>,
    /// It is code of the simulation itself, see [`Control::as_host`].
    is_outside: bool,
    /// Futures of removed tasks, to be dropped when nothing runs.
    removed: Vec<(HostId, BoxFuture<'static, ()>)>,
    parts: Vec<Arc<dyn Part>>,
    network: Option<Arc<dyn Network>>,
    steps: u64,
    hash: u64,
    trace: Option<Box<dyn Trace>>,
    failed: Option<HaltReason>,
    closing: bool,
}

/// A future to poll, and its waker.
type Job = (BoxFuture<'static, ()>, Waker);

struct Task {
    name: &'static str,
    host: HostId,
    /// `None` while it runs.
    sleeping: Option<Job>,
    /// Code of a node started it. Tasks of the simulation borrow what others need, and are never suspended within a poll.
    may_suspend: bool,
    taken_locks: TakenLocks,
    poll_locks: PollLocks,
    /// Where it was suspended within a poll.
    suspended: Option<Stack>,
    shared: Arc<TaskRef>,
    steps: u64,
}

impl Engine {
    /// A simulation at its start.
    pub fn new(seed: u64, options: Options) -> Self {
        let rng = RngSource::from_seed(seed);
        let state = State {
            rng: rng.stream("engine"),
            chance: rng.stream("chance"),
            branches: rng.stream("branches"),
            suspensions: rng.stream("suspensions"),
            stacks: Stacks::default(),
            holds: Holds::new(rng.stream("holds")),
            notes: BTreeSet::new(),
            removed_stacks: Vec::new(),
            tasks: Slots::default(),
            timer_queue: TimerQueue::of_ticks(nanos(options.tick)),
            hosts: vec![Host::new("world".to_owned(), HostClock::default())],
            host: HostId::WORLD,
            running: None,
            is_outside: false,
            removed: Vec::new(),
            parts: Vec::new(),
            network: None,
            steps: 0,
            hash: seed,
            trace: None,
            failed: None,
            closing: false,
        };
        let shared = Shared {
            seed,
            options,
            now_ns: AtomicU64::new(0),
            ready: Arc::default(),
            state: ThreadBound::new(state),
        };
        Self(Control(Arc::new(shared)))
    }

    /// A handle to the simulation.
    pub fn control(&self) -> Control {
        self.0.clone()
    }

    /// Returns a check, for after the engine was dropped, whether all its state was freed. What is left is a leak.
    pub fn freed(&self) -> impl Fn() -> bool + use<> {
        let shared = Arc::downgrade(&self.0.0);
        move || shared.strong_count() == 0
    }

    /// Runs the simulation until a future is done. The future is a task like any other, on [`HostId::WORLD`].
    ///
    /// # Errors
    /// If the run ends early. The engine is unusable afterwards.
    pub fn run_until<F: Future>(&mut self, future: F) -> Result<F::Output, Halt> {
        let shared = &self.0.0;
        let _entered = rt::engine::enter(Arc::clone(shared) as Arc<dyn rt::engine::Engine>);
        let main = TaskRef::new(Entry::Main, Arc::clone(&shared.ready));
        let waker = Waker::from(Arc::clone(&main));
        let mut future = pin!(future);
        waker.wake_by_ref();
        loop {
            match shared.pick() {
                Pick::Halt(why) => return Err(shared.halt(why)),
                Pick::Again => {}
                Pick::Main => {
                    main.picked();
                    let polled = shared.catch_panic("main", || future.as_mut().poll(&mut Context::from_waker(&waker)));
                    if let Some(Poll::Ready(output)) = polled {
                        main.finish();
                        return Ok(output);
                    }
                }
                Pick::Suspended { key, name } => shared.poll_on_stack(key, name, None),
                Pick::Task { key, name, job } if shared.options.suspend > 0.0 => {
                    shared.poll_on_stack(key, name, Some(job))
                }
                Pick::Task { key, name, job } => {
                    let (mut future, waker) = job;
                    let mut context = Context::from_waker(&waker);
                    let polled = shared.catch_panic(name, || future.as_mut().poll(&mut context));
                    shared.finish_poll(key, future, waker, polled.is_none_or(|polled| polled.is_ready()));
                }
                Pick::Nothing => {
                    if !shared.advance() {
                        return Err(shared.halt(HaltReason::Deadlock));
                    }
                }
            }
        }
    }

    /// Runs the simulation for a simulated duration.
    ///
    /// # Errors
    /// If the run ends early.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Halt> {
        self.run_until(async move { rt::sleep(duration).await })
    }
}

impl std::ops::Deref for Engine {
    type Target = Control;
    fn deref(&self) -> &Control {
        &self.0
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let shared = &self.0.0;
        let _entered = rt::engine::enter(Arc::clone(shared) as Arc<dyn rt::engine::Engine>);
        let tasks = {
            let mut state = shared.state();
            state.closing = true;
            state.tasks.keys_where(|_| true)
        };
        for key in tasks {
            shared.remove_task(key);
        }
        shared.drop_removed();
        // These may hold the engine, and end with it.
        let mut state = shared.state();
        let parts = (
            mem::take(&mut state.parts),
            state.network.take(),
            state.timer_queue.clear(),
            state.trace.take(),
        );
        drop(state);
        drop(parts);
        shared.ready.borrow_mut().clear();
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Shared {
    fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    fn now_ns(&self) -> u64 {
        self.now_ns.load(Ordering::Relaxed)
    }
}

impl State {
    /// A task of the running host has panicked, which ends the run.
    fn panicked(&mut self, task: &'static str, panic: &(dyn std::any::Any + Send)) {
        let (host, message) = (self.hosts[self.host.index()].name.clone(), step::message(panic));
        self.failed.get_or_insert(HaltReason::Panic { host, task, message });
    }

    /// Mixes two words into the hash of the run.
    fn mix(&mut self, a: u64, b: u64) {
        let mut hash = self.hash ^ a.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) ^ b;
        self.hash = hash.rotate_left(27).wrapping_mul(0x94d0_49bb_1331_11eb);
    }
}

/// A duration in nanoseconds, at most `u64::MAX`.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Scales a random number to one below `end`.
pub(crate) fn scaled(sample: u64, end: u64) -> u64 {
    u64::try_from((u128::from(sample) * u128::from(end)) >> 64).expect("below end")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_is_freed_though_its_tasks_parts_and_timers_hold_it() {
        struct Holder(Control);
        impl Part for Holder {
            fn fire(&self, _: u32, _: u64) {
                self.0.steps();
            }
        }
        let mut engine = Engine::new(1, Options::default());
        let freed = engine.freed();
        let part_id = engine.join(Arc::new(Holder(engine.control())));
        engine.call_at(part_id, 1, 0, 0);
        engine.call_at(part_id, u64::MAX, 0, 0);
        let control = engine.control();
        drop(engine.spawn_on(HostId::WORLD, "sleeper", async move {
            futures_util::future::join(control.sleep(Duration::MAX), rt::sleep(Duration::MAX)).await;
        }));
        engine.run_for(Duration::from_millis(1)).expect("a run");
        drop(engine);
        assert!(freed());
    }
}
