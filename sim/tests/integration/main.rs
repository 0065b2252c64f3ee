//! The integration tests of this crate, in one binary: each further one would be compiled and linked separately.

mod bootstrap;
mod cluster;
mod disk_model;
mod engine;
mod engines;
mod holds;
mod journal_on_simulated_disk;
mod network;
mod rt_contract;
mod support;
