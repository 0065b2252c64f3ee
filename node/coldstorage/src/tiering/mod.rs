//! Tiering: moves old bytes from the journal to the object store, and removes what nothing refers to any more.
//!
//! | file | holds |
//! |---|---|
//! | `duties` | the loops of tiering and collection, and what they record |
//! | `worker` | a round of tiering: which bytes move when, and how that is committed |
//! | `compaction` | compaction of objects that are mostly garbage |
//! | `garbage_collector` | garbage collection of objects that nothing refers to |
//! | `erasure` | rewriting of all objects with dead bytes |
//! | `local_space` | free space for a store that shares the disk of the journal |
//! | `setbacks` | the streams and objects on which work has failed |
//! | `error` | why a round was abandoned |

mod compaction;
mod duties;
mod erasure;
mod error;
mod garbage_collector;
mod local_space;
mod setbacks;
mod worker;

pub(crate) use duties::run_worker;
pub use error::TieringError;
pub use garbage_collector::GarbageCollector;
pub use setbacks::Setbacks;
pub use worker::GroupRound;
