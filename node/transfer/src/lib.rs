//! Copies streams from a [`Source`] to a [`Destination`], each of which is a server or an archive.
//!
//! The commands and the simulator run the same code. Each provides a [`Transport`], a [`Console`] and a clock.
//!
//! | file | holds |
//! |---|---|
//! | `transfer`, `selection` | the order of a transfer; the streams that it applies to |
//! | `to_server` | the entry points of copy, mirror and import |
//! | `pass`, `survey`, `lineage` | a copy between servers, with its plan; their listings; what is a copy of what |
//! | `model`, `pieces`, `turn` | what a source provides; its division into writes; the bound on memory |
//! | `server_source`, `server_stream`, `foreign` | a server as the source; one of its streams; opaque offsets |
//! | `server_destination`, `appender` | a server as the destination; verified writes |
//! | `server_bucket` | the default retention of a bucket, on either side, and the buckets of an import |
//! | `decision`, `relation` | what happens to an existing stream; how its data compares |
//! | `subscriptions` | subscriptions and their positions |
//! | `backup`, `erasure` | a backup as the source; the warning about erased data |
//! | `protection` | passes on that a source has access rules, and the tokens that it has revoked |
//! | `archive` | the archive as source and destination |
//! | `state` | what restores and transfers do to each kind of state |
//! | `messages` | JSON arrays, and the stored form of their messages |
//! | `report`, `text` | progress and summary; their wording |
//! | `client` | requests, retries and errors, which all commands share |

mod appender;
pub mod archive;
pub mod backup;
pub mod client;
mod decision;
pub mod erasure;
mod foreign;
mod lineage;
mod messages;
mod model;
mod pass;
mod pieces;
mod protection;
mod relation;
mod report;
pub mod selection;
mod server_bucket;
mod server_destination;
mod server_source;
mod server_stream;
pub mod state;
mod subscriptions;
mod survey;
pub mod text;
mod to_server;
mod transfer;
mod turn;

pub use client::failure::Failure;
pub use client::remote::{Remote, Transport};
pub use model::{BucketInfo, Item, Limits, SnapshotInfo, Source, SourceStream, StreamInfo};
pub use protection::Protection;
pub use report::{Console, Copied, Notice, Plan, Report, Totals};
pub use selection::Selection;
pub use server_source::ServerSource;
pub use subscriptions::SubscriptionItem;
use transfer::{CHANGED, PIECE_BYTES, conflict};
pub use transfer::{DEFAULT_JOBS, Destination, Transfer};
