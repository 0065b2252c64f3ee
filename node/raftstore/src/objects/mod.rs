//! Object store client: reads verified runs through two caches, puts objects, and checks which cluster they belong to.
//!
//! | file | holds |
//! |---|---|
//! | `envelope` | what every object begins with |
//! | `object` | the format and name of an object of old bytes |
//! | `packing` | chunks become runs, and runs an object |
//! | `frame` | compression |
//! | `store` | the client, and its range requests |
//! | `run`, `fetch`, `run_cache` | verified reads of runs, which share requests; the memory cache |
//! | `blocks` | ranges of objects from which a copy reads many short streams |
//! | `refetch` | when bytes that fail verification are fetched again |
//! | `damage` | the objects in which reads have failed |
//! | `calls` | put, list and delete, with retries |
//! | `error` | the errors of all calls |
//! | `blocking` | an adapter for stores whose calls block |
//! | `disk_cache` | runs on the node's own disk |
//! | `names` | names of objects, and those of them that a command of unknown outcome may refer to |
//! | `garbage_report` | what will be deleted or rewritten, for operators |
//! | `audit` | what a restore of a group would lack, for operators |
//! | `integrity` | which referenced objects are missing, truncated or archived |
//! | `requests`, `request_state` | requests to back up, or to delete garbage, ahead of schedule |
//! | `discovery` | the clusters in a store that other programs may share |
//! | `owner`, `claim` | which cluster the objects belong to |
//! | `directory_claims` | which copy of a data directory uses them |
//! | `silence` | whether their cluster still runs |
//! | `protection` | the record that they hold protected data |
//! | `marks` | objects by which nodes recognise that they use the same store |
//!
//! An object is put under a name that no other node can choose (cluster, group, term, sequence), then a
//! [`Tiered`](node_model::stream::Tiered) is committed, and only then, when the index is durable, may the segments of the journal
//! go. A crash in between leaves an object that nothing refers to, never a hole.

mod audit;
mod blocking;
mod blocks;
mod calls;
mod claim;
mod damage;
mod directory_claims;
mod discovery;
mod disk_cache;
mod envelope;
mod error;
mod fetch;
pub mod frame;
mod garbage_report;
mod integrity;
mod marks;
mod names;
mod object;
mod owner;
mod packing;
mod protection;
mod refetch;
mod request_state;
mod requests;
mod run;
mod run_cache;
mod silence;
mod store;
#[cfg(test)]
mod tests;

pub use audit::{Audit, Defect, ObjectAudit, RestorablePeriod};
pub use blocking::Blocking;
pub use calls::{PAGE, Put, upload_timeout};
pub use claim::Owner;
pub use damage::KnownDamage;
pub use directory_claims::{ClaimChain, LastClaim};
pub(crate) use disk_cache::FOLDER as DISK_CACHE_FOLDER;
pub use envelope::{BadObject, Kind};
pub use error::{ColdReadError, StoreError};
pub use garbage_report::{GarbageReport, ToDelete, ToRewrite, first_listed};
pub use marks::MARK_PREFIX;
pub use names::{Name, Names};
pub use object::{Directory, Packed, RunEntry, key_of, named, object_of, prefix_of};
pub use owner::{
    HEARTBEAT, HEARTBEATS_MISSED, Heartbeat, heartbeat_every, heartbeat_prefix, is_taken_over, packed,
    wait_for_new_owner,
};
pub use packing::{ObjectBuilder, StreamChunk, next_run};
pub use request_state::{BackupState, Purge, PurgeProgress, Purged};
pub use run::StoredRun;
pub use silence::{Silence, is_running};
pub use store::{Options, READS_MAX, Store, Traffic, TrafficNow, count};
