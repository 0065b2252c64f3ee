//! Runtime: time, tasks, sockets and random numbers as free functions.
//!
//! Each function uses the engine that the thread has [entered](engine::enter) (a simulator), or else tokio. So the same
//! compiled node runs in production and in a simulation, and code that uses only this module can't tell them apart.
//!
//! In production the functions need a tokio runtime, which [`block_on`] starts.

mod backoff;
mod dial;
pub mod engine;
mod forward;
mod mutex;
mod quantum;
mod race;
mod task;
mod tcp;
mod time;
mod tokio_backend;

pub use backoff::Backoff;
pub use dial::resolve;
pub(crate) use forward::forward_writes;
pub use mutex::{Mutex, MutexGuard};
pub use quantum::Quantum;
pub use race::{Either, Race, race};
pub use task::{
    JoinError, JoinHandle, blocking, dedicated, may_others_run, offload, spawn, yield_now, yield_until_idle,
};
pub use tcp::{TcpListener, TcpStream};
pub use time::{Elapsed, Instant, Sleep, Timeout, sleep, sleep_until, timeout, timeout_at};
pub use tokio_backend::{block_on, block_on_and_shut_down, stand_aside};

/// A random number: seeded by the operating system in production, by the engine in a simulation.
///
/// For libraries that need random numbers of their own, such as election timeouts. Other code draws from a named stream of
/// [`crate::rng`].
pub fn random_u64() -> u64 {
    engine::with(|engine| match engine {
        Some(engine) => engine.random_u64(),
        None => crate::rng::os_random_u64(),
    })
}

/// Tells the engine that a named event has occurred which is too frequent or too minor for the log. Tokio ignores it.
pub fn note(event: &'static str) {
    engine::with(|engine| engine.map_or((), |engine| engine.note(event)));
}
