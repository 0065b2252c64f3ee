//! The subscription state machine: which streams have data that a subscription's workers have not acknowledged, and who
//! may acknowledge it. The design is in `docs/internals/subscriptions.md`.
//!
//! A subscription lives in the group of its id, and its streams in any group. So there are two sides:
//!
//! - The **subscription's group** holds the [`Subscription`], a [`Link`] with a cursor for each stream, the queue of
//!   pending links, the snapshot of the current wake, and a [`Registration`] for each watch that it needs.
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
//! | `op`, `outcome` | commands and their outcomes |
//! | `row`, `key` | what is stored, and in which order |
//! | `view` | reading rows |
//! | `transaction`, `catalog` | writing rows; what is derived from them in memory |
//! | `lifecycle`, `link`, `wake` | transitions in the subscription's group |
//! | `watch` | transitions in a stream's group |
//! | `restore` | transitions after groups were restored from different moments |
//! | `id`, `pattern`, `trie`, `token`, `cursor`, `limits` | ids; patterns and their matching; wake tokens; cursors of pages; bounds |

mod catalog;
mod cursor;
mod id;
mod key;
mod lifecycle;
mod limits;
mod link;
mod op;
mod outcome;
mod pattern;
mod restore;
mod row;
#[cfg(test)]
mod tests;
mod token;
mod transaction;
mod trie;
mod view;
mod wake;
mod watch;

pub use catalog::SubscriptionCatalog;
pub use cursor::PageCursor;
pub use id::{BadId, SubscriptionId, SubscriptionRef};
pub use limits::*;
pub use op::{
    Ack, Action, CreateSubscription, Notification, Observation, Receipt, RestoreStep, Settlement, SubscriptionOp,
    WatchAction, WatchStep,
};
pub use outcome::{BadAck, BadRequest, Limit, SubscriptionOutcome, SubscriptionRefusal, WakeView, WatchResult};
pub use pattern::{BadPattern, Pattern};
pub use row::{
    Change, Config, Delivery, Holder, Link, Phase, Registration, RegistrationState, SnapshotEntry, Subscription,
    SubscriptionRow, Target, Wake, WakeStep, Watch,
};
pub use token::{Secret, WakeClaims, WakeId};
pub use transaction::{RowWrites, Transaction};
pub use view::{RowSource, StreamTail, View};
