//! Leadership: heartbeats and elections. Transfers are in `groups::transfer`.
//!
//! | file | what it does |
//! |---|---|
//! | `heartbeat` | one timer that sends the heartbeats of all groups |
//! | `election` | when a follower asks for votes, and why leases hold |
//! | `disk_stall` | detects a disk that hangs, so that its node gives up leadership |

pub(super) mod disk_stall;
pub(super) mod election;
pub(super) mod heartbeat;
