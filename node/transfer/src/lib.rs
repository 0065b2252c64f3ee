//! Copies streams from a [`Source`] to a [`Destination`], each of which is a server or an archive.
//!
//! The commands and the simulator run the same code. Each provides a [`Transport`], a [`Console`] and a clock.
//!
//! | file | holds |
//! |---|---|
//! | `transfer`, `selection` | the order of a transfer; the streams that it applies to |
//! | `model` | what a source provides |
//! | `server_source`, `server_stream`, `foreign` | a server as the source; one of its streams; opaque offsets |
//! | `server_destination`, `relation`, `appender` | a server as the destination; existing streams; verified appends |
//! | `subscriptions` | subscriptions and their positions |
//! | `backup`, `erasure` | a backup as the source; the warning about erased data |
//! | `archive` | the archive as source and destination |
//! | `messages` | JSON arrays, and the stored form of their messages |
//! | `report`, `text` | progress and summary; their wording |
//! | `client` | requests, retries and errors, which all commands share |

mod appender;
pub mod archive;
pub mod client;
pub mod erasure;
mod foreign;
mod messages;
mod model;
mod relation;
mod report;
pub mod selection;
mod server_destination;
mod server_source;
mod server_stream;
mod subscriptions;
pub mod text;
mod transfer;

pub use client::failure::Failure;
pub use client::remote::{Remote, Transport};
pub use model::{BucketInfo, Item, Limits, SnapshotInfo, Source, SourceStream, StreamInfo};
pub use report::{Console, Copied, Notice, Plan, Report, Totals};
pub use selection::Selection;
pub use server_source::ServerSource;
pub use subscriptions::SubscriptionItem;
use transfer::{CHANGED, PIECE_BYTES, conflict};
pub use transfer::{DEFAULT_JOBS, Destination, Transfer};
