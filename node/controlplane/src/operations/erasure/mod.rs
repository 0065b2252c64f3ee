//! Erasure: removes deleted data from all disks and objects (docs/internals/erasure.md).
//!
//! | file | contents |
//! |---|---|
//! | `record` | the replicated progress of the latest erasure |
//! | `coordinator` | assigns the steps of each phase, and collects their confirmations |
//! | `worker` | runs the steps of this node in the background |
//! | `steps` | what a step does in each phase |
//!
//! An erasure is not in the roster, so it never blocks the replacement of a node that it waits for.

mod coordinator;
mod record;
mod steps;
mod worker;

pub use coordinator::Erasures;
pub use record::ErasureError;
