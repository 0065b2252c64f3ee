//! Disk interface: files in one directory tree, with only the operations that the journal needs.
//!
//! After a power loss, production disks may have lost the following, and simulated ones must lose some of it:
//!
//! - writes without a later [`File::sync`], whole or torn at any byte, and in any combination across files;
//! - creations, renames and removals of files without a later [`Disk::sync_dir`].

use std::{collections::BTreeSet, future::Future, io, pin::Pin, sync::Arc};

use bytes::Bytes;

/// A boxed future, because the traits are used as trait objects.
pub type Fut<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The space of a [`Disk`], in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The space that this process may still use.
    pub free: u64,
    /// The total space, used or not.
    pub total: u64,
}

/// What tells a file from its copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileIdentity {
    /// Stays through renames and reboots, and in a snapshot of the volume. A copy of the file has another.
    pub stored: String,
    /// Differs between the boots of a machine, and between a volume and its snapshots. `None`: the system does not tell.
    pub mount: Option<String>,
}

/// A directory tree. Paths are relative, with `/` as separator and without `..`. Folders are created with their first file.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file and opens it.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`] if the file exists.
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if the file doesn't exist.
    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>>;

    /// The sorted names of the files directly in a folder; none if the folder doesn't exist.
    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>>;

    /// The sorted names of everything directly in a folder: also of folders, and of what the program has not created.
    fn entries(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.list(folder)
    }

    /// Renames a file, and replaces one with the new name. Durable after [`Disk::sync_dir`] of the folder.
    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>>;

    /// Removes a file. Durable after [`Disk::sync_dir`] of the folder.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if the file doesn't exist.
    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>>;

    /// Makes the names in a folder durable (creations, renames, removals).
    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>>;

    /// The space of the disk; `None` if it is unknown.
    fn space(&self) -> Fut<'_, io::Result<Option<Space>>> {
        Box::pin(async { Ok(None) })
    }
}

/// An open file. Offsets and lengths are bytes.
#[expect(clippy::len_without_is_empty, reason = "unused, and it could fail")]
pub trait File: Send + Sync + 'static {
    /// Writes the pieces one after the other at `offset`, and grows the file if needed. Durable after [`File::sync`]. After
    /// [`io::ErrorKind::StorageFull`] a part may be written, and the same write may be repeated.
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>>;

    /// Reads up to `len` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>>;

    /// Reads exactly `len` bytes at `offset`, if that needs no waiting for the device. `None` says nothing about the
    /// file.
    fn read_cached(&self, _offset: u64, _len: usize) -> Option<Bytes> {
        None
    }

    /// Makes all previous writes durable (`fdatasync`). After an error the state of unsynced writes is unknown, and a second call may
    /// report success for lost data: the caller must stop.
    fn sync(&self) -> Fut<'_, io::Result<()>>;

    /// The length of the file.
    fn len(&self) -> Fut<'_, io::Result<u64>>;

    /// Truncates the file to `len`, or extends it with zeros. Durable after [`File::sync`].
    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>>;

    /// Its identity; `None` if its disk has none.
    fn identity(&self) -> Fut<'_, io::Result<Option<FileIdentity>>> {
        Box::pin(async { Ok(None) })
    }
}

/// [`Disk::entries`] of a disk that knows only the paths of its files.
#[must_use]
pub fn entries_among<'a>(paths: impl IntoIterator<Item = &'a String>, folder: &str) -> Vec<String> {
    let entry = |path: &'a String| {
        let below = match folder {
            "" => path.as_str(),
            _ => path.strip_prefix(folder)?.strip_prefix('/')?,
        };
        below.split('/').next()
    };
    let names: BTreeSet<&str> = paths.into_iter().filter_map(entry).collect();
    names.into_iter().map(str::to_owned).collect()
}
