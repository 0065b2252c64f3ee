//! Reads of a replica's rows and bytes.
//!
//! | file | what it does |
//! |---|---|
//! | `view` | rows and bytes of a group, as of the last entry applied |
//! | `layout` | where appends end in a range, and which of its chunks are cold |
//! | `times` | commit times of appends, and the history of the group |
//! | `copy` | the appends and producers of a stream, for a copy |
//! | `observed_row` | what live readers on other nodes are sent |
//! | `tiers`, `pending` | what background tasks read: the tiers; unfinished forks and bucket deletions |
//! | `filling` | objects with the hot data of many streams |
//! | `forks` | what sources keep for their forks |
//! | `subscriptions` | rows of subscriptions, watches and the outbox, and the wait for their changes |
//! | `lookup` | the chunks for one read |
//! | `prefetch` | read-ahead of cold chunks |
//! | `chunks` | verified bytes from the journal and the object store |
//! | `at_hand` | the same from the page cache, without a blocking thread |
//! | `error` | why bytes cannot be read |

mod at_hand;
pub(super) mod chunks;
mod copy;
pub(super) mod error;
pub(super) mod filling;
pub(super) mod forks;
pub(super) mod layout;
mod lookup;
pub(super) mod observed_row;
pub(super) mod pending;
mod prefetch;
pub(super) mod subscriptions;
pub(super) mod tiers;
mod times;
pub(super) mod view;
