//! The archive: a tar file (docs/internals/formats.md). Its members are numbered, so a stream's name is never a path.
//!
//! | file | holds |
//! |---|---|
//! | `container` | members and their checksums |
//! | `reader`, `writer` | the archive as a source; as a destination |

mod container;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use serde::{Deserialize, Serialize};

pub(super) use reader::Archive;
pub(super) use writer::ArchiveWriter;

use super::StreamInfo;

const VERSION: u64 = 1;

/// The first member.
const MANIFEST: &str = "holdfast-archive.json";

/// The members of an item's directory. `DATA` and then `SNAPSHOT`, if there is one, follow `STREAM`.
const BUCKET: &str = "bucket.json";
const SUBSCRIPTION: &str = "subscription.json";
const STREAM: &str = "stream.json";
const DATA: &str = "data";
const SNAPSHOT: &str = "snapshot";

#[derive(Serialize, Deserialize)]
struct Manifest {
    version: u64,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct StreamRecord {
    name: String,
    #[serde(flatten)]
    info: StreamInfo,
    snapshot_content_type: Option<String>,
}
