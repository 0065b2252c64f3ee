//! The procedures of docs/operations/clusters.md, docs/operations/recovery.md and docs/operations/backup.md, as
//! an operator performs them.
//!
//! Each test ages a cluster, chains several procedures on it, and checks after each that every node serves every byte.
//! `cluster` configures and operates nodes, `dataset` ages and verifies data,
//! `directory` copies and inspects data directories, `golden` loads those of earlier versions, and `gateway` injects S3 errors.

mod cluster;
mod commands;
mod corruption;
mod dataset;
mod directory;
mod erasure;
#[cfg(target_os = "linux")]
mod full_disk;
mod gateway;
mod golden;
mod growth;
mod membership;
mod object_store;
mod placement;
mod recovery;
mod stale_copies;
mod upgrade;

use crate::process::run;
