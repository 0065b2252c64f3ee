//! Empty files in the data directory, whose existence is the record. These functions call the disk, so they must run
//! where that may block.

use std::io;

use storage::disk::Disk;

pub(super) async fn exists(disk: &dyn Disk, name: &str) -> io::Result<bool> {
    match disk.open(name).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        opened => opened.map(|_| true),
    }
}

/// Creates or removes the file, durably.
pub(super) async fn set(disk: &dyn Disk, name: &str, is_set: bool) -> io::Result<()> {
    let (changed, unchanged) = if is_set {
        (disk.create(name).await.map(drop), io::ErrorKind::AlreadyExists)
    } else {
        (disk.remove(name).await, io::ErrorKind::NotFound)
    };
    match changed {
        Err(error) if error.kind() != unchanged => Err(error),
        _ => disk.sync_dir("").await,
    }
}
