//! The part of an erasure that concerns the replicas and the disk of one node (docs/internals/erasure.md).
//!
//! | file | contents |
//! |---|---|
//! | `wait` | what a step waits for |
//! | `rows` | unfinished deletions, what forks and subscriptions retain, and partly trimmed chunks |
//! | `replicas` | removal of deleted data from the state and the log of each replica |
//! | `segments` | which journal segments contain deleted data |
//! | `disk` | rewriting of those segments, and of the index |
//!
//! Every step can be cancelled and repeated.

mod disk;
mod replicas;
pub(super) mod rows;
pub(super) mod segments;
pub(super) mod wait;
