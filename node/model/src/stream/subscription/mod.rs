//! The subscription state machine: which streams have data that a subscription's workers have not acknowledged, and who
//! may acknowledge it. The design is in `docs/internals/subscriptions.md`.
//!
//! A subscription lives in the group of its id, and its streams in any group. So there are two sides:
//!
//! - The **subscription's group** holds the [`Subscription`], a [`Link`] with a cursor for each stream, the queues of
//!   pending links, a [`Lease`] for each wake in flight, and a [`Registration`] for each watch that it needs.
//! - A **stream's group** holds the [`Watch`]es, and an outbox with a [`Change`] for each watched stream that has
//!   changed since its subscription was last notified.
//!
//! The leaders carry commands between the two. Each may be lost, repeated or late, so each is idempotent, and names the
//! incarnation or version that it is for.
//!
//! The entry points are [`Transaction::apply`] for a command and [`Transaction::stream_changed`] for a change of a stream.
//!
//! | file | contents |
//! |---|---|
//! | `op`, `pool_op`, `operands`, `outcome` | commands, the values in them, and their outcomes |
//! | `row`, `pool_row`, `config`, `key`, `extension` | what is stored, and in which order; added fields |
//! | `view`, `wake_view` | reading rows |
//! | `transaction`, `catalog`, `audit` | writing rows; what is derived from them in memory; their consistency |
//! | `lifecycle`, `link`, `ack`, `backoff` | transitions in the subscription's group |
//! | `pool`, `single_wake` | those of wakes: since log format 9, and before |
//! | `triggers` | which data causes wakes, and so where a link starts |
//! | `watch` | transitions in a stream's group |
//! | `restore` | transitions after groups were restored from different moments |
//! | `id`, `pattern`, `spelling`, `trie`, `token`, `cursor`, `limits` | ids; patterns and their matching; wake tokens; cursors of pages; bounds |

mod ack;
mod audit;
mod backoff;
mod catalog;
mod config;
mod cursor;
mod extension;
mod id;
mod key;
mod lifecycle;
mod limits;
mod link;
mod op;
mod operands;
mod outcome;
mod pattern;
mod pool;
mod pool_op;
mod pool_row;
mod restore;
mod row;
mod single_wake;
mod spelling;
#[cfg(test)]
mod tests;
mod token;
mod transaction;
mod trie;
mod triggers;
mod view;
mod wake_view;
mod watch;

pub use audit::inconsistency;
pub use catalog::{SubscriptionCatalog, Timer};
pub use config::{Config, Delivery};
pub use cursor::PageCursor;
pub use id::{BadId, SubscriptionId, SubscriptionRef};
pub use limits::*;
pub use op::{Action, Notification, Receipt, RestoreStep, Settlement, SubscriptionOp, WatchAction, WatchStep};
pub use operands::{Ack, CreateSubscription, Observation, StreamTail};
pub use outcome::{BadAck, BadRequest, SubscriptionOutcome, SubscriptionRefusal, WakeView, WatchResult};
pub use pattern::{BadPattern, Pattern};
pub use pool_op::{Cause, Changes, ControlAction, CopiedCursor, LinkStep, Operation, PoolAction};
pub use pool_row::{
    Backfill, Confirmation, Control, Disposition, EndReason, Failures, Origin, Owner, PARKED, Pool, PoolLimits,
    Progress, Provisional, Queue, QueueState, StreamFailure, Transfers,
};
pub use row::{
    Change, Close, EntryDetails, Holder, Lease, Link, Phase, Registration, RegistrationState, SnapshotEntry,
    Subscription, SubscriptionRow, Target, Wake, WakeStep, Watch,
};
pub use spelling::check_spelling;
pub use token::{Claimant, Secret, WakeClaims, WakeId};
pub use transaction::Transaction;
pub use triggers::Triggers;
pub use view::{RowSource, RowWrites, View};
