//! Only the build script of this crate does something: it fails if RocksDB can't be compiled.
//!
//! Cargo first runs what most other steps wait for. As a build dependency of `storage-rocks`, this check comes before RocksDB's own
//! build script; in the build script of the program it would come last.
