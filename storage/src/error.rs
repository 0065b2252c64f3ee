//! Errors of the cold store, and the classification of disk errors.

use std::io;

use rustix::io::Errno;

/// How often a read is attempted before a [media error](is_media_error) counts as corruption.
pub const READ_ATTEMPTS: usize = 3;

/// An error of a [`ColdStore`](crate::cold::ColdStore).
#[derive(Debug, thiserror::Error)]
pub enum ColdError {
    /// An object of this name exists.
    #[error("object already exists")]
    Exists,
    /// The object doesn't exist.
    #[error("object not found")]
    NotFound,
    /// The object is in a storage class from which an operator must restore it, which takes minutes to hours.
    #[error("the object is archived; restore it, and remove the lifecycle rule that archives objects")]
    Archived,
    /// The request failed. Whether a write took effect is unknown.
    #[error("object store: {0}")]
    Io(#[from] io::Error),
}

/// Whether an operation failed because the disk is full or a file system quota is exhausted. It may succeed once there is space.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A media error of a library that reports `errno` only as text.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct MediaError(String);

/// An error for which [`is_media_error`] is true.
pub fn media_error(message: impl Into<String>) -> io::Error {
    io::Error::other(MediaError(message.into()))
}

/// Whether a read failed as it does on a bad sector, or on a file system whose own checksum does not match. It may also be transient.
pub fn is_media_error(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
        || error.get_ref().is_some_and(|inner| inner.is::<MediaError>())
}
