//! Faithful copies of streams, usually between clusters.
//!
//! Ordinary appends cannot reproduce a stream: they get new commit times, and cannot set the state by which a stream
//! fences and deduplicates its writers. An [`Import`] sets both. The copy remembers its [`Origin`], so that a later
//! pass can continue it, or skip it, without comparing data.
//!
//! | file | contents |
//! |---|---|
//! | `state` | what is copied besides the bytes |
//! | `origin` | how a copy relates to its source |
//! | `import` | the command; `copy_apply` has its transition |
//!
//! Most of these types are both JSON in the HTTP API and `postcard` in the log: keep the names and the order of fields.

mod import;
mod origin;
mod state;

pub use super::row::{CopySource, CopyStatus, Origin};
pub use import::{BadImport, Import, Imported};
pub use origin::{CopyOrigin, Version, fingerprint};
pub use state::{AppendInfo, PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, ProducerInfo, ProducerPage, WriterState};
