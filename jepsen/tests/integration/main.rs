//! The integration tests of this crate, in one binary: each further one would be compiled and linked separately.

mod faulty_servers;
#[cfg(feature = "slow-tests")]
mod independent_checkers;
#[cfg(feature = "slow-tests")]
mod program;
mod simulation;
