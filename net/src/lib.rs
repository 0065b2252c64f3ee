//! Runtime and network layer: time, tasks, sockets and random numbers, and HTTP on top of them.
//!
//! Everything goes through [`rt`], which uses tokio in production, and a simulation engine on threads that have entered one.
//! This crate doesn't know what a stream is.
// The lint can only be lifted for a whole crate. The one use is in `rt::engine`.
#![expect(
    clippy::disallowed_macros,
    reason = "the engine that a thread has entered is the one per-thread state"
)]

pub mod clock;
pub mod conn;
pub mod encryption;
pub mod entropy;
pub mod rng;
pub mod rt;
pub mod serve;
