//! The integration tests of this crate, in one binary: each further one would be compiled and linked separately.

mod calling;
mod contract;
mod rt_in_virtual_time;
mod rt_on_tokio;
mod serving;
mod stalling;
mod waiting_bodies;
