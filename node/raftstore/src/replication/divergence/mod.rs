//! Divergence: detects replicas with different states, and leaders that contradict what is committed here.
//!
//! | file | what it does |
//! |---|---|
//! | `comparison` | compares the digests of replicas that have applied the same entries |
//! | `contradiction` | checks what a leader sends against what is committed here |
//! | `entry_checksums` | finds two different entries with the same id |
//!
//! `groups::history` runs these checks on the requests of a leader, and stops the node if one fails.

pub(super) mod comparison;
pub(super) mod contradiction;
mod entry_checksums;
