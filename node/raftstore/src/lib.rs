//! Replicated storage: Raft groups, and their data in the index and the object store.
//!
//! | module | contents |
//! |---|---|
//! | [`subscription_repair`] | the repair of subscriptions after a restore |
//! | [`replication`] | Raft groups: consensus, log, state machine, snapshots |
//! | [`objects`] | the object store client and its caches |
//! | [`keys`] | the layout of the index |
//! | [`coalesce`] | identical calls that share a response |
//! | `ticks` | when background tasks wake |
//! | `eviction` | the map behind the caches |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

pub mod coalesce;
mod eviction;
pub mod keys;
pub mod objects;
pub mod replication;
pub mod subscription_repair;
mod ticks;
