//! Storage: traits for disk, index and cold store with their implementations, and the journal.
//!
//! | trait | for | contract suite |
//! |---|---|---|
//! | [`disk::Disk`] | files | [`contract::disk`] |
//! | [`index::Index`] | ordered key-value pairs | [`contract::index`] |
//! | [`cold::ColdStore`] | immutable objects | [`contract::cold`] |
//!
//! Production and simulated implementations pass the same suite. The [`journal`] holds all data of a node until it moves to the cold
//! store.
//!
//! This crate doesn't know sockets, tasks or clocks: the caller drives its futures. Implementations with native dependencies are
//! separate crates, `storage-rocks` and `storage-s3`.

pub mod bad_sectors;
pub mod checksum;
pub mod cold;
pub mod contract;
pub mod disk;
pub mod error;
pub mod index;
pub mod journal;
pub mod local;
pub mod memory;
