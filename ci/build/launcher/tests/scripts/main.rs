//! The launcher and the scripts behind it, with stand-ins for Cargo, compilers, package managers and the server.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests run processes, and belong to no node"
)]

mod launcher;
mod machine;
mod prepare;
mod rocksdb;
