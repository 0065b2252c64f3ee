//! Control of a simulation: creates hosts, runs code on them, takes them down.

use std::fmt;
use std::future::Future;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use net::rng::RngSource;
use net::rt::{self, JoinHandle};
use rand::Rng;

use super::hosts::{Host, HostClock};
use super::timer_queue::Due;
use super::{Down, HoldCoverage, HostId, Network, Part, Shared, Trace, TrueSleep, nanos, scaled};

/// A handle to a simulation. Clones are cheap; one that outlives the [`super::Engine`] does nothing.
#[derive(Clone)]
pub struct Control(pub(super) Arc<Shared>);

/// The id of a part of the simulation, from [`Control::join`].
#[derive(Clone, Copy, Debug)]
pub struct PartId(usize);

impl Control {
    /// The seed of the run.
    pub fn seed(&self) -> u64 {
        self.0.seed
    }

    /// Random numbers of the seed, for parts of the simulation to take streams from by name.
    pub fn rng(&self) -> RngSource {
        RngSource::from_seed(self.0.seed)
    }

    /// The simulated time since the start, in nanoseconds. Clocks of hosts may show another.
    pub fn now_ns(&self) -> u64 {
        self.0.now_ns()
    }

    /// Steps run so far.
    pub fn steps(&self) -> u64 {
        self.0.state().steps
    }

    /// The hash of all events: two runs with the same hash were the same run.
    pub fn hash(&self) -> u64 {
        self.0.state().hash
    }

    /// How many tasks there are.
    pub fn task_count(&self) -> usize {
        self.0.state().tasks.len()
    }

    /// The lock sites and events that holds have covered so far.
    pub fn hold_coverage(&self) -> HoldCoverage {
        self.0.state().holds.coverage()
    }

    /// The events of [`net::rt::note`] so far.
    pub fn notes(&self) -> Vec<&'static str> {
        self.0.state().notes.iter().copied().collect()
    }

    // ---- hosts ----

    /// A new host, running. The first is number 1.
    pub fn host(&self, name: impl Into<String>) -> HostId {
        let mut state = self.0.state();
        let id = HostId(u32::try_from(state.hosts.len()).expect("fewer than 2^32 hosts"));
        let initial_ns = 1_000_000_000 + scaled(state.rng.next_u64(), 1 << 50);
        let clock = HostClock::new(self.now_ns(), initial_ns);
        state.hosts.push(Host::new(name.into(), clock));
        id
    }

    /// The name of a host.
    pub fn name_of(&self, host: HostId) -> String {
        self.0.state().hosts[host.index()].name.clone()
    }

    /// Whether a host is up (it may be frozen).
    pub fn is_up(&self, host: HostId) -> bool {
        self.0.state().hosts[host.index()].alive
    }

    /// How often a host has been started.
    pub fn incarnation(&self, host: HostId) -> u64 {
        self.0.state().hosts[host.index()].incarnation
    }

    /// Runs a function as code of a host: it owns the tasks it spawns and the sockets it opens, and its clock counts.
    pub fn as_host<T>(&self, host: HostId, code: impl FnOnce() -> T) -> T {
        let _entered = rt::engine::enter(Arc::clone(&self.0) as Arc<dyn rt::engine::Engine>);
        let swap = |host, is_outside| {
            let state = &mut *self.0.state();
            let host = mem::replace(&mut state.host, host);
            (host, mem::replace(&mut state.is_outside, is_outside))
        };
        let (host, is_outside) = swap(host, true);
        let value = code();
        swap(host, is_outside);
        value
    }

    /// Starts a task on a host. On a host that is down it is dropped at once.
    pub fn spawn_on<T: Send + 'static>(
        &self,
        host: HostId,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.as_host(host, || rt::spawn(name, future))
    }

    // ---- host faults ----

    /// Takes a host down with everything that runs on it. Its futures are dropped at once, or, if code of this host
    /// asks, after the running step.
    pub fn kill(&self, host: HostId, how: Down) {
        assert!(host != HostId::WORLD, "the simulation itself cannot be killed");
        let (parts, tasks, myself) = {
            let mut state = self.0.state();
            let it = &mut state.hosts[host.index()];
            if !it.alive {
                return;
            }
            it.alive = false;
            it.frozen = false;
            it.parked.clear();
            let now_ns = self.now_ns();
            state.mix(0xdead ^ u64::from(host.0) << 16, now_ns);
            let tasks = state.tasks.keys_where(|task| task.host == host);
            (state.parts.clone(), tasks, state.host == host)
        };
        for part in &parts {
            part.host_down(host, how);
        }
        for key in tasks {
            self.0.remove_task(key);
        }
        if !myself {
            let _entered = rt::engine::enter(Arc::clone(&self.0) as Arc<dyn rt::engine::Engine>);
            self.0.drop_removed();
        }
    }

    /// Starts a host that is down: a new incarnation without tasks, with a new clock.
    pub fn boot(&self, host: HostId) {
        let parts = {
            let mut state = self.0.state();
            if state.hosts[host.index()].alive {
                return;
            }
            let now_ns = self.now_ns();
            let initial_ns = 1_000_000_000 + scaled(state.rng.next_u64(), 1 << 50);
            let it = &mut state.hosts[host.index()];
            it.alive = true;
            it.incarnation += 1;
            it.clock = HostClock::new(now_ns, initial_ns);
            state.mix(0xb007 ^ u64::from(host.0) << 16, now_ns);
            state.parts.clone()
        };
        for part in &parts {
            part.host_up(host);
        }
    }

    /// Suspends a host: it runs nothing, while time passes for all others.
    pub fn freeze(&self, host: HostId) {
        assert!(host != HostId::WORLD, "the simulation itself cannot be frozen");
        let mut state = self.0.state();
        let it = &mut state.hosts[host.index()];
        it.frozen = it.alive;
    }

    /// Resumes a frozen host. What it waited for may have happened meanwhile.
    pub fn thaw(&self, host: HostId) {
        let mut state = self.0.state();
        let it = &mut state.hosts[host.index()];
        it.frozen = false;
        let parked = mem::take(&mut it.parked);
        self.0.ready.borrow_mut().extend(parked);
    }

    /// Makes a host's monotonic clock run too fast by so many parts in a million (negative: too slow).
    pub fn set_drift(&self, host: HostId, ppm: i64) {
        assert!(
            host != HostId::WORLD,
            "the clock of the simulation itself is the true one"
        );
        let now_ns = self.now_ns();
        let mut state = self.0.state();
        let state = &mut *state;
        let clock = &mut state.hosts[host.index()].clock;
        clock.set_ppm(now_ns, ppm);
        for (key, at_local) in state.timer_queue.armed_of(host) {
            state.timer_queue.move_to(key, clock.true_at(at_local));
        }
    }

    // ---- for parts of the simulation ----

    /// Adds a part to the simulation.
    pub fn join(&self, part: Arc<dyn Part>) -> PartId {
        let mut state = self.0.state();
        state.parts.push(part);
        PartId(state.parts.len() - 1)
    }

    /// Calls [`Part::fire`] with these arguments at a simulated time.
    pub fn call_at(&self, part_id: PartId, at_ns: u64, kind: u32, token: u64) {
        let PartId(part) = part_id;
        self.0.state().timer_queue.at(at_ns, Due::Part { part, kind, token });
    }

    /// Sets the network that sockets use.
    pub fn set_network(&self, network: Arc<dyn Network>) {
        let before = self.0.state().network.replace(network);
        drop(before);
    }

    /// Sleeps by simulated time, whatever the clock of the host shows.
    pub fn sleep(&self, duration: Duration) -> TrueSleep {
        TrueSleep {
            control: self.clone(),
            at_ns: self.now_ns().saturating_add(nanos(duration)),
            timer: None,
        }
    }

    // ---- for observers ----

    /// Traces every event from now on; `None` ends it.
    pub fn set_trace(&self, trace: Option<Box<dyn Trace>>) {
        let before = mem::replace(&mut self.0.state().trace, trace);
        drop(before);
    }

    /// Records an event on a host. `word` goes into the hash of the run; `what` is formatted only for a trace.
    pub fn tell(&self, host: HostId, word: u64, what: fmt::Arguments<'_>) {
        let now_ns = self.now_ns();
        let mut state = self.0.state();
        state.mix(word ^ u64::from(host.0) << 48, now_ns);
        let state = &mut *state;
        if let Some(trace) = &mut state.trace {
            trace.line(now_ns, &state.hosts[host.index()].name, what);
        }
    }

    /// Traces a log line of the running host. It doesn't change the hash.
    pub fn says(&self, what: fmt::Arguments<'_>) {
        let now_ns = self.now_ns();
        let mut state = self.0.state();
        let state = &mut *state;
        if let Some(trace) = &mut state.trace {
            trace.line(now_ns, &state.hosts[state.host.index()].name, what);
        }
    }
}

impl fmt::Debug for Control {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Control")
            .field("seed", &self.0.seed)
            .field("now_ns", &self.now_ns())
            .finish_non_exhaustive()
    }
}
