//! Clusters in which nodes lack the replicas of some groups, or of all.
//!
//! | file | tests |
//! |---|---|
//! | `requests` | every node gives the same responses, whether or not it has the replica |
//! | `outages` | requests while replicas are unreachable |
//! | `slow_reads` | responses in progress when a replica is lost or the stream is deleted |
//! | `changes` | add, move, set, drain and remove; zones, learners and self-repair; rejected operations |

mod changes;
mod outages;
mod requests;
mod slow_reads;
