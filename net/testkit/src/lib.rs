//! Runs a test in virtual time, so that it never waits, and its result does not depend on the speed of the machine.
//!
//! This is a minimal engine of [`net::rt`]: one thread, sockets in memory, and no faults. The simulator cannot serve
//! here, because it depends on the crates under test.

mod executor;
mod sockets;

pub use executor::run;
use net::clock::{Clock, SystemClock};
use net::rt::{self, engine};

/// The wall-clock time at which virtual time is zero: 2027-01-01T00:00:00Z.
const EPOCH_MS: u64 = 1_798_761_600_000;

/// The wall clock of a test: virtual within [`run`], and otherwise that of the system.
#[derive(Clone, Copy, Debug, Default)]
pub struct TestClock;

impl Clock for TestClock {
    fn now_ms(&self) -> u64 {
        match engine::current() {
            Some(_) => EPOCH_MS + rt::Instant::now().as_nanos() / 1_000_000,
            None => SystemClock.now_ms(),
        }
    }
}
