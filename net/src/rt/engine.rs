//! Engine interface: what [`crate::rt`] needs of a simulator, and how a thread enters one.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::panic::Location;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use super::Quantum;

/// A simulated environment with its own time, tasks, sockets and random numbers.
pub trait Engine: Send + Sync {
    /// Starts a task.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> Arc<dyn TaskHandle>;

    /// The monotonic clock of the current task's node, in nanoseconds.
    fn now_ns(&self) -> u64;

    /// Ready once [`Engine::now_ns`] has reached `at_ns`; until then the engine wakes `waker` when it may have.
    ///
    /// The engine stores the number of an armed timer in `timer`. The caller passes it with every further poll, or cancels it by
    /// [`Engine::cancel_timer`].
    fn poll_timer(&self, timer: &mut Option<u64>, at_ns: u64, waker: &Waker) -> Poll<()>;

    /// Cancels an armed timer.
    fn cancel_timer(&self, timer: u64);

    /// A random number of the engine.
    fn random_u64(&self) -> u64;

    /// Whether [`race`](super::race()) polls its second future before its first.
    fn asks_the_other_first(&self) -> bool {
        self.random_u64() & 1 == 1
    }

    /// Whether another task may be ready to run; see [`may_others_run`](super::may_others_run).
    fn may_others_run(&self) -> bool {
        true
    }

    /// The size of a quantum. It must be one of its valid sizes, and always the same.
    fn quantum(&self, quantum: &Quantum) -> usize {
        *quantum.sizes().end()
    }

    /// An event has occurred; see [`note`](super::note).
    fn note(&self, _event: &'static str) {}

    /// Whether tasks may be suspended before they take a lock; see [`Engine::before_acquisition`].
    fn suspends_tasks(&self) -> bool {
        false
    }

    /// The running task is about to take a [`Mutex`](super::Mutex). The engine may suspend it here, as an operating
    /// system may suspend a thread.
    fn before_acquisition(&self, _acquisition: Acquisition) {}

    /// The running task has taken a [`Mutex`](super::Mutex).
    fn after_lock(&self) {}

    /// The running task has released a [`Mutex`](super::Mutex).
    fn after_unlock(&self) {}

    /// Listens on an address of the current task's node.
    ///
    /// # Errors
    /// Those of `bind` and `listen`, for example [`io::ErrorKind::AddrInUse`].
    fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// The addresses of `host:port`. By default the host must be an IP address.
    fn resolve(&self, addr: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(parse(addr).map(|addr| vec![addr])))
    }

    /// Connects to an address.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Conn>>>;
}

/// An acquisition of a [`Mutex`](super::Mutex).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Acquisition {
    /// The type of the protected value.
    pub type_name: &'static str,
    /// The label that was given to [`Mutex::acquire_as`](super::Mutex::acquire_as).
    pub label: Option<&'static str>,
    /// The lock site: the place in the source code that takes the lock.
    pub site: &'static Location<'static>,
    /// The address of the mutex. It differs between runs, so only compare it with that of another live mutex.
    pub mutex: usize,
}

/// A task of an engine. Dropping it detaches the task.
pub trait TaskHandle: Send + Sync {
    /// Aborts the task: it is not polled again, and dropped soon.
    fn abort(&self);

    /// Whether the task has ended or was dropped.
    fn is_finished(&self) -> bool;
}

/// A listening socket of an engine.
pub trait Listener: Send + Sync {
    /// The next connection and its remote address.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Conn>, SocketAddr)>>;

    /// The local address.
    fn local_addr(&self) -> SocketAddr;
}

/// A connection of an engine.
pub trait Conn: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    /// The local address.
    fn local_addr(&self) -> SocketAddr;

    /// The remote address.
    fn peer_addr(&self) -> SocketAddr;
}

thread_local! {
    static ENGINE: RefCell<Option<Arc<dyn Engine>>> = const { RefCell::new(None) };
}

/// Makes the functions of [`crate::rt`] use this engine on this thread until the guard is dropped. Calls can be nested.
pub fn enter(engine: Arc<dyn Engine>) -> Guard {
    let before = ENGINE.with(|current| current.replace(Some(engine)));
    Guard {
        before,
        _not_send: PhantomData,
    }
}

/// The engine that this thread has entered, if any.
pub fn current() -> Option<Arc<dyn Engine>> {
    ENGINE.try_with(|current| current.borrow().clone()).ok().flatten()
}

/// Passes the engine of this thread to a function, without cloning the `Arc`.
pub(crate) fn with<T>(use_engine: impl FnOnce(Option<&Arc<dyn Engine>>) -> T) -> T {
    ENGINE.with(|current| use_engine(current.borrow().as_ref()))
}

impl Quantum {
    /// The size to use.
    #[must_use]
    pub fn get(&self) -> usize {
        with(|engine| engine.map_or(self.max, |engine| engine.quantum(self)))
    }

    /// The same as a `u64`.
    #[must_use]
    pub fn get_u64(&self) -> u64 {
        self.get() as u64
    }
}

/// Leaves the engine when it is dropped.
#[must_use = "the engine is left when the guard is dropped"]
pub struct Guard {
    before: Option<Arc<dyn Engine>>,
    /// It must be dropped on the thread that created it.
    _not_send: PhantomData<*const ()>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let left = ENGINE.with(|current| current.replace(self.before.take()));
        drop(left);
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Guard")
    }
}

/// Parses `IP:port`, without name resolution.
pub(super) fn parse(addr: &str) -> io::Result<SocketAddr> {
    addr.parse()
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("invalid address `{addr}`")))
}
