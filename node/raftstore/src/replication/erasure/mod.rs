//! The part of an erasure that concerns the replicas and the disk of one node (docs/internals/erasure.md).
//!
//! | file | contents |
//! |---|---|
//! | `wait` | what a step waits for |
//! | `rows` | unfinished deletions, and what forks and subscriptions retain |
//! | `chunks` | chunks with dead bytes that garbage collection leaves |
//! | `replicas` | removal of deleted data from the state and the log of each replica |
//! | `segments` | which journal segments contain deleted data |
//! | `disk` | rewriting of those segments, and of the index |
//! | `foreign` | files in the data directory that the node does not manage |
//!
//! Every step can be cancelled and repeated.

pub(super) mod chunks;
mod disk;
mod foreign;
mod replicas;
mod rows;
pub(super) mod segments;
pub(super) mod wait;
