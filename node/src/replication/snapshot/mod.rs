//! Snapshots: the state of a group, for followers that fell behind.
//!
//! | file | what it does |
//! |---|---|
//! | `view` | the state at one moment, read page by page |
//! | `pieces`, `runs` | cutting it into pieces; how these describe bytes |
//! | `send`, `receive` | the leader's side of a transfer, and the follower's |
//! | `admission` | whether the follower's disk has space for a piece |
//! | `incoming` | a snapshot that is being received, until it is installed |
//! | `recall` | old bytes back from a cold store that is no longer configured |
//! | `resumable` | bytes of unfinished transfers, which are not sent again |
//!
//! What openraft calls a snapshot holds nothing: the state is taken when it is sent. See `state_machine::applier`.

mod admission;
pub(super) mod incoming;
pub(super) mod pieces;
pub(super) mod recall;
pub(super) mod receive;
pub(super) mod resumable;
pub(super) mod runs;
mod send;
pub(super) mod view;
