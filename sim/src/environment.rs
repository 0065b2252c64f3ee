//! Simulation environment: what a cluster needs of the engine that runs it. The default engine implements the trait by
//! [`Control`], other engines by an adapter. Nodes, disks, indexes, clocks, invariants and checkers are the
//! same with all engines.

use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use net::rng::RngSource;
use net::rt::{self, JoinHandle};

use crate::engine::{Control, Down, HostId, Trace};

/// Hosts, time and events of an engine. See the methods of [`Control`].
pub trait Hosts: Send + Sync {
    /// The seed of the run.
    fn seed(&self) -> u64;

    /// The simulated time since the start, in nanoseconds. Clocks of hosts may show another.
    fn now_ns(&self) -> u64;

    /// Steps run so far.
    fn steps(&self) -> u64;

    /// The hash of all events.
    fn hash(&self) -> u64;

    /// A new host, running.
    fn host(&self, name: String) -> HostId;

    /// Whether a host is up (it may be frozen).
    fn is_up(&self, host: HostId) -> bool;

    /// Runs a function as code of a host.
    fn as_host(&self, host: HostId, code: &mut dyn FnMut());

    /// Takes a host down with everything that runs on it.
    fn kill(&self, host: HostId, how: Down);

    /// Starts a host that is down.
    fn boot(&self, host: HostId);

    /// Suspends a host.
    fn freeze(&self, host: HostId);

    /// Resumes a frozen host.
    fn thaw(&self, host: HostId);

    /// Makes a host's monotonic clock run too fast by so many parts in a million.
    fn set_drift(&self, host: HostId, ppm: i64);

    /// Sleeps by simulated time, whatever the clock of the host shows.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Traces every event from now on; `None` ends it.
    fn set_trace(&self, trace: Option<Box<dyn Trace>>);

    /// Records an event on a host; `word` goes into the hash of the run.
    fn tell(&self, host: HostId, word: u64, what: fmt::Arguments<'_>);

    /// Traces a log line of the running host. It doesn't change the hash.
    fn says(&self, what: fmt::Arguments<'_>);
}

/// A handle to the hosts of an engine. Clones are cheap.
#[derive(Clone)]
pub struct EngineHandle(Arc<dyn Hosts>);

impl EngineHandle {
    /// A handle to these hosts.
    pub fn new(hosts: impl Hosts + 'static) -> Self {
        Self(Arc::new(hosts))
    }

    /// Random numbers of the seed, for parts of the simulation to take streams from by name.
    #[must_use]
    pub fn rng(&self) -> RngSource {
        RngSource::from_seed(self.seed())
    }

    /// Starts a task on a host. On a host that is down it is dropped at once.
    pub fn spawn_on<T: Send + 'static>(
        &self,
        host: HostId,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.run_as(host, || rt::spawn(name, future))
    }

    /// Runs a function as code of a host, and returns its result.
    pub(crate) fn run_as<T>(&self, host: HostId, code: impl FnOnce() -> T) -> T {
        let (mut code, mut result) = (Some(code), None);
        self.as_host(host, &mut || result = code.take().map(|code| code()));
        result.expect("a host runs what it is given, once")
    }
}

impl Deref for EngineHandle {
    type Target = dyn Hosts;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl From<&Control> for EngineHandle {
    fn from(control: &Control) -> Self {
        Self::new(control.clone())
    }
}

impl From<&EngineHandle> for EngineHandle {
    fn from(handle: &EngineHandle) -> Self {
        handle.clone()
    }
}

impl fmt::Debug for EngineHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineHandle")
            .field("seed", &self.seed())
            .field("now_ns", &self.now_ns())
            .finish_non_exhaustive()
    }
}

/// Implements a trait by methods of the type that have the same names.
macro_rules! delegate {
    ($trait:ident for $type:ident {
        $(fn $method:ident(&self $(, $argument:ident: $of:ty)*) $(-> $result:ty)?;)*
    } $($sleep:ident)?) => {
        impl $trait for $type {
            $(fn $method(&self $(, $argument: $of)*) $(-> $result)? {
                $type::$method(self $(, $argument)*)
            })*
            $(fn $sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
                $type::$sleep(self, duration).boxed()
            })?
        }
    };
}

pub(crate) use delegate;

delegate! { Hosts for Control {
    fn seed(&self) -> u64;
    fn now_ns(&self) -> u64;
    fn steps(&self) -> u64;
    fn hash(&self) -> u64;
    fn host(&self, name: String) -> HostId;
    fn is_up(&self, host: HostId) -> bool;
    fn as_host(&self, host: HostId, code: &mut dyn FnMut());
    fn kill(&self, host: HostId, how: Down);
    fn boot(&self, host: HostId);
    fn freeze(&self, host: HostId);
    fn thaw(&self, host: HostId);
    fn set_drift(&self, host: HostId, ppm: i64);
    fn set_trace(&self, trace: Option<Box<dyn Trace>>);
    fn tell(&self, host: HostId, word: u64, what: fmt::Arguments<'_>);
    fn says(&self, what: fmt::Arguments<'_>);
} sleep }
