//! Errors of the cold store, and the classification of disk errors.

use std::io;

/// An error of a [`ColdStore`](crate::cold::ColdStore).
#[derive(Debug, thiserror::Error)]
pub enum ColdError {
    /// An object of this name exists.
    #[error("object already exists")]
    Exists,
    /// The object doesn't exist.
    #[error("object not found")]
    NotFound,
    /// The request failed. Whether a write took effect is unknown.
    #[error("object store: {0}")]
    Io(#[from] io::Error),
}

/// Whether an operation failed because the disk is full or a file system quota is exhausted. It may succeed once there is space.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
