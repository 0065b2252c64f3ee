//! The archive: a tar file (docs/internals/formats.md). Its members are numbered, so a stream's name is never a path.
//!
//! | file | holds |
//! |---|---|
//! | `reader`, `stream`, `verify` | the archive as a source; one of its streams; which items are intact |
//! | `writer`, `previous` | the archive as a destination; the archive that it replaces |
//! | `member`, `record`, `checksum` | the format: names and limits of members; their JSON; their checksums |
//! | `index`, `damage` | where the members are; what is wrong with them |
//! | `tar_reader`, `tar_writer`, `compression` | the container |
//! | `files`, `extent` | files, pipes, directories and links; bytes that may not fit in memory |

mod checksum;
mod compression;
mod damage;
mod extent;
mod files;
mod index;
mod member;
mod previous;
mod reader;
mod record;
mod stream;
mod tar_reader;
mod tar_writer;
mod verify;
mod writer;

pub use damage::OnDamage;
pub use files::{is_stdin, is_stdout};
pub use previous::Lost;
pub use reader::Archive;
pub use stream::ArchivedStream;
pub use writer::{ArchiveWriter, MemoryArchive};
