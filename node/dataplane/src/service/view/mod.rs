//! Views of groups: reads that run on this node's replica if it has one, and otherwise on a replica elsewhere.
//!
//! A replica answers only if it has applied this node's [read floor](node_raftstore::replication::Groups::read_floor), which barriers and
//! responses raise. So a query after a barrier is linearizable, and successive queries never go back, wherever each of them runs. See
//! `docs/internals/remote-reads.md`.
//!
//! | file | holds |
//! |---|---|
//! | `views` | [`Views`]: the views of all groups, and the responses to other nodes |
//! | `handle` | [`View`], which decides where a query runs |
//! | `rows`, `chunks` | the queries for streams, buckets and members; for bytes and their layout |
//! | `lease` | retention guards on a remote replica |
//! | `remote` | selects a remote replica, and calls it |
//! | `hedge` | calls the next replica while one is slow to respond |
//! | `query` | [`Query`], which other modules implement, and its [`Handler`] |
//! | `wire` | the payloads of [`Message::Query`](node_membership::peer::Message::Query) |

mod chunks;
mod handle;
mod hedge;
mod lease;
mod query;
mod remote;
mod rows;
mod views;
mod wire;

pub use chunks::TimedRun;
pub use handle::View;
pub(crate) use lease::{Held, Hold};
pub use query::{Handler, Query};
pub use views::Views;
pub(crate) use wire::WireRow;
