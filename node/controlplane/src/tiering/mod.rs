//! Tiering: moves old bytes from the journal to the object store, and removes what nothing refers to any more.
//!
//! | file | holds |
//! |---|---|
//! | `worker` | the worker: which bytes move when, and how that is committed |
//! | `compaction` | compaction of objects that are mostly garbage |
//! | `garbage_collector` | garbage collection of objects that nothing refers to |
//! | `erasure` | rewriting of all objects with dead bytes |
//! | `local_space` | free space for a store that shares the disk of the journal |
//! | `error` | why a round was abandoned |

mod compaction;
mod erasure;
mod error;
mod garbage_collector;
mod local_space;
mod worker;

pub(crate) use error::TieringError;
pub use garbage_collector::GarbageCollector;
pub use worker::GroupRound;
pub(crate) use worker::run_worker;
