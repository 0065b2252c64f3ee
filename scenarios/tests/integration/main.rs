//! The integration tests of this crate, in one binary: each further one would be compiled and linked separately.
#![cfg(feature = "sim")]

mod commit_delay;
mod common_time;
mod corpus;
mod crash_points;
mod damage;
mod deadlines;
#[cfg(feature = "slow-tests")]
mod determinism;
mod directed;
mod elections;
mod engines;
mod eras;
#[path = "../every/mod.rs"]
mod every;
mod follow_races;
mod holds;
mod index_rebuild;
mod key_rotation;
mod members;
mod rare_rows;
mod request_costs;
mod reset_time;
mod restart;
mod revocations;
mod shapes;
mod silent_replicas;
#[cfg(feature = "slow-tests")]
mod sweep;
mod tail_cost;
