//! Disk on the files of this machine.
//!
//! Calls block: the journal writes on a thread of its own, and other callers use `rt::offload`.
#![expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]

use std::{
    fs,
    io::{self, IoSlice},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::UNIX_EPOCH,
};

use bytes::Bytes;
use rustix::fs::{FallocateFlags, FlockOperation};

use crate::{
    disk::{Disk, File, FileIdentity, Fut, Space},
    local::{
        folders::{UNSUPPORTED, create_durably, entries},
        read::{keep_access_time, read_cached, read_up_to},
    },
};

/// The file that is locked while a process uses the directory.
const LOCK: &str = "LOCK";
/// A random id of the running kernel, on Linux.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The most pieces of one `pwritev` on every system.
const PIECES_MAX: usize = 1024;
/// How many bytes are filled with zeros at once, and the length of one piece of them.
const FILL: u64 = 1 << 20;
const ZEROS: usize = 64 << 10;

/// A directory of this machine, locked for this process.
#[derive(Debug)]
pub struct LocalDisk {
    root: PathBuf,
    /// The system unlocks it when the process ends. `None`: read-only.
    lock: Option<fs::File>,
}

/// Why a directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum LocalDiskError {
    /// Another process has locked it.
    #[error("{} is in use by another process; stop it, or choose another data directory", .0.display())]
    InUse(PathBuf),
    /// The system refused.
    #[error("cannot use {} as data directory: {}", .0.display(), .1)]
    Io(PathBuf, #[source] io::Error),
}

impl LocalDisk {
    /// Opens and locks a directory, which is created if it doesn't exist. Blocks.
    ///
    /// # Errors
    /// [`LocalDiskError::InUse`] if another process, or another value in this one, has it open.
    pub fn open(root: impl Into<PathBuf>) -> Result<LocalDisk, LocalDiskError> {
        let root = root.into();
        match lock(&root) {
            Ok(Some(lock)) => Ok(LocalDisk { root, lock: Some(lock) }),
            Ok(None) => Err(LocalDiskError::InUse(root)),
            Err(error) => Err(LocalDiskError::Io(root, error)),
        }
    }

    /// Opens a directory read-only, also while another process uses it. Blocks.
    ///
    /// # Errors
    /// [`LocalDiskError::Io`] if it doesn't exist.
    pub fn open_read_only(root: impl Into<PathBuf>) -> Result<LocalDisk, LocalDiskError> {
        let root = root.into();
        match fs::File::open(&root) {
            Ok(_) => Ok(LocalDisk { root, lock: None }),
            Err(error) => Err(LocalDiskError::Io(root, error)),
        }
    }

    /// The directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn path(&self, path: &str) -> io::Result<PathBuf> {
        let is_plain = |part: &str| !matches!(part, "" | "." | "..");
        if !path.is_empty() && !path.split('/').all(is_plain) {
            let error = format!("path {path:?} is outside the data directory");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, error));
        }
        Ok(self.root.join(path))
    }

    /// The path of something to change.
    fn writable(&self, path: &str) -> io::Result<PathBuf> {
        if self.lock.is_none() {
            let error = "the directory was opened read-only";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, error));
        }
        self.path(path)
    }

    fn open_file(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(self.lock.is_some())
            .create_new(create)
            .open(path)?;
        keep_access_time(&file);
        Ok(Arc::new(LocalFile {
            file,
            preallocated: AtomicU64::new(0),
            filled: AtomicU64::new(if create { 0 } else { u64::MAX }),
        }))
    }

    fn names(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in entries(&self.path(folder)?)? {
            // The names of this program are valid UTF-8.
            if let Ok(name) = entry.file_name().into_string()
                && entry.file_type()?.is_file()
                && !(folder.is_empty() && name == LOCK)
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }
}

fn lock(root: &Path) -> io::Result<Option<fs::File>> {
    create_durably(root)?;
    let lock = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(root.join(LOCK))?;
    match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(lock)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl Disk for LocalDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = self.writable(path);
        Box::pin(async move {
            let path = path?;
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            self.open_file(&path, true)
        })
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = self.path(path);
        Box::pin(async move { self.open_file(&path?, false) })
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let folder = folder.to_owned();
        Box::pin(async move { self.names(&folder) })
    }

    fn entries(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let (path, is_root) = (self.path(folder), folder.is_empty());
        Box::pin(async move {
            let mut names = Vec::new();
            for entry in entries(&path?)? {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
            names.retain(|name| !(is_root && name == LOCK));
            names.sort_unstable();
            Ok(names)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        let (from, to) = (self.writable(from), self.writable(to));
        Box::pin(async move {
            let (from, to) = (from?, to?);
            to.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::rename(from, to)
        })
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        let path = self.writable(path);
        Box::pin(async move { fs::remove_file(path?) })
    }

    /// Also syncs the folders above, because the folder may be new in them.
    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        let path = self.path(folder);
        Box::pin(async move {
            let mut path = path?;
            loop {
                fs::File::open(&path)?.sync_all()?;
                if path == self.root || !path.pop() {
                    return Ok(());
                }
            }
        })
    }

    fn space(&self) -> Fut<'_, io::Result<Option<Space>>> {
        Box::pin(async move {
            let found = rustix::fs::statvfs(&self.root)?;
            // A part of the free space may be reserved for the superuser.
            let reserved = found.f_bfree.saturating_sub(found.f_bavail);
            Ok(Some(Space {
                free: found.f_bavail.saturating_mul(found.f_frsize),
                total: found.f_blocks.saturating_sub(reserved).saturating_mul(found.f_frsize),
            }))
        })
    }
}

/// An open file. A preallocated one, as the journal's segments, has one writer at a time.
struct LocalFile {
    file: fs::File,
    /// How many bytes are preallocated.
    preallocated: AtomicU64,
    /// Everything from here on is unwritten. Unknown for a file that was opened.
    filled: AtomicU64,
}

impl LocalFile {
    /// Fills the preallocated space after a write with zeros, from `end` on.
    ///
    /// The first write to preallocated space changes the file's metadata, and the next sync has to wait for that, too. Filling
    /// ahead avoids this cost for most syncs. A write that is longer than the filled space doesn't need it.
    fn fill(&self, end: u64, written: u64) -> io::Result<()> {
        if end <= self.filled.load(Ordering::Relaxed) {
            return Ok(());
        }
        let more = if written < FILL { FILL } else { 0 };
        let upto = (end + more).min(self.preallocated.load(Ordering::Relaxed)).max(end);
        if upto > end {
            let zeros = Bytes::from_static(&[0; ZEROS]);
            let mut pieces = vec![zeros.clone(); (upto - end) as usize / ZEROS];
            pieces.push(zeros.slice(..(upto - end) as usize % ZEROS));
            self.write_all_at(end, &pieces)?;
        }
        self.filled.store(upto, Ordering::Relaxed);
        Ok(())
    }

    fn write_all_at(&self, mut offset: u64, pieces: &[Bytes]) -> io::Result<()> {
        let mut slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut rest = &mut slices[..];
        // Removes empty slices from the front, so that a write of 0 bytes is an error.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match rustix::io::pwritev(&self.file, &rest[..rest.len().min(PIECES_MAX)], offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    offset += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn resize(&self, len: u64) -> io::Result<()> {
        let now = self.file.metadata()?.len();
        self.preallocated.store(0, Ordering::Relaxed);
        if len > now {
            // Allocates the space, so that a full disk is an error here and not during a write.
            match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), now, len - now) {
                Ok(()) => {
                    self.preallocated.store(len, Ordering::Relaxed);
                    return Ok(());
                }
                Err(error) if UNSUPPORTED.contains(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.file.set_len(len)
    }
}

impl File for LocalFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            self.write_all_at(offset, &pieces)?;
            let len = pieces.iter().map(|piece| piece.len() as u64).sum();
            self.fill(offset + len, len)
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move { read_up_to(&self.file, offset, len) })
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Bytes> {
        read_cached(&self.file, offset, len)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        // On macOS this is `F_FULLFSYNC`. A plain `fsync` would not flush the cache of the drive there.
        Box::pin(async move { self.file.sync_data() })
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        Box::pin(async move { Ok(self.file.metadata()?.len()) })
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        Box::pin(async move { self.resize(len) })
    }

    fn identity(&self) -> Fut<'_, io::Result<Option<FileIdentity>>> {
        Box::pin(async move {
            let file = self.file.metadata()?;
            // Linux reuses the numbers of inodes, and some file systems have no time of creation.
            let created = file.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            let boot = fs::read_to_string(BOOT_ID).ok();
            Ok(Some(FileIdentity {
                stored: format!("{} {}", file.ino(), created.unwrap_or_default().as_nanos()),
                mount: boot.map(|boot| format!("{} {}", boot.trim(), file.dev())),
            }))
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_local_disk_fulfils_the_contract() {
        let root = tempfile::tempdir().unwrap();
        crate::contract::disk::all(&LocalDisk::open(root.path()).unwrap()).await;
    }

    #[tokio::test]
    async fn filling_preallocated_space_keeps_written_bytes() {
        let root = tempfile::tempdir().unwrap();
        let disk = LocalDisk::open(root.path()).unwrap();
        let file = disk.create("a").await.unwrap();
        let len = 2 * FILL + 77;
        file.set_len(len).await.unwrap();
        let mut expected = vec![0; len as usize];
        for (at, byte) in [
            (5, 1),
            (FILL + 6, 2),
            (FILL - 1, 3),
            (7, 4),
            (len - 3, 5),
            (FILL * 2, 6),
        ] {
            file.write_at(at, vec![Bytes::from(vec![byte; 3])]).await.unwrap();
            expected[at as usize..at as usize + 3].fill(byte);
        }
        assert!(file.read_at(0, len as usize + 1).await.unwrap() == expected);
        let again = disk.open("a").await.unwrap();
        again.write_at(0, vec![Bytes::from_static(b"x")]).await.unwrap();
        expected[0] = b'x';
        assert!(again.read_at(0, len as usize + 1).await.unwrap() == expected);
    }

    #[test]
    fn a_directory_is_locked_for_one_process() {
        let root = tempfile::tempdir().unwrap();
        let first = LocalDisk::open(root.path()).unwrap();
        assert!(matches!(LocalDisk::open(root.path()), Err(LocalDiskError::InUse(_))));
        let reader = LocalDisk::open_read_only(root.path()).unwrap();
        assert!(reader.create("a").now_or_never().unwrap().is_err(), "it is read-only");
        drop(first);
        LocalDisk::open(root.path()).unwrap();
    }

    #[tokio::test]
    async fn paths_outside_of_the_directory_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let disk = LocalDisk::open(root.path().join("a/b")).unwrap();
        for path in ["../x", "a/../../x", "/etc/x", "a//x", "./x"] {
            let refused = disk.create(path).await.err().map(|error| error.kind());
            assert_eq!(refused, Some(io::ErrorKind::InvalidInput), "{path}");
        }
    }
}
