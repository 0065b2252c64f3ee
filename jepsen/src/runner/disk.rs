//! Disk of a node: a small file system of its own in a sparse file, or a plain folder where none can be mounted.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::process::Command;
use tokio::task::{JoinHandle, spawn_blocking};

use super::command::run;

/// The size of a file system. Only what is written takes room.
const SIZE_BYTES: u64 = 2 << 30;

/// What the writer of a slow disk writes before each sync. Other syncs wait for it, here for up to 0.1 s.
const WRITE_BYTES: usize = 32 << 20;

/// See the [module](self).
pub(super) struct Disk {
    /// The folder of the node. The disk is its folder `disk`.
    folder: PathBuf,
}

/// The writer of a slow disk.
pub(super) struct Writer {
    stopped: Arc<AtomicBool>,
    task: JoinHandle<io::Result<()>>,
}

impl Disk {
    /// A plain folder.
    ///
    /// # Errors
    /// If it can't be created.
    pub(super) fn new(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(folder.join("disk"))?;
        Ok(Self { folder })
    }

    /// Mounts a file system of its own there.
    ///
    /// # Errors
    /// If a command fails, with what it said: without root, and in most containers.
    pub(super) async fn mount(&self) -> io::Result<()> {
        let image = self.folder.join("disk.ext4");
        File::create(&image)?.set_len(SIZE_BYTES)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image)).await?;
        let disk = self.path("disk");
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(disk)).await
    }

    /// The data directory.
    pub(super) fn data(&self) -> PathBuf {
        self.path("disk/data")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Takes all free space but this much.
    ///
    /// # Errors
    /// If that fails for another reason than a full disk.
    pub(super) fn fill(&self, leave_bytes: u64) -> io::Result<()> {
        let disk = statvfs(self.path("disk"))?;
        let filler = File::create(self.path("disk/filler"))?;
        let (mut filled, mut step) = (0, (disk.f_bavail * disk.f_frsize).saturating_sub(leave_bytes));
        // The file system needs some of its free space for itself, so the last part is found by trying.
        while step >= disk.f_frsize {
            match fallocate(&filler, FallocateFlags::empty(), filled, step) {
                Ok(()) if leave_bytes > 0 => break,
                Ok(()) => filled += step,
                Err(rustix::io::Errno::NOSPC) => step /= 2,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Frees what [`Self::fill`] took.
    ///
    /// # Errors
    /// If the file can't be deleted.
    pub(super) fn free(&self) -> io::Result<()> {
        fs::remove_file(self.path("disk/filler"))
    }

    /// Writes and syncs on the same disk without a pause, until [`Writer::stop`].
    pub(super) fn slow(&self) -> Writer {
        let (path, stopped) = (self.path("disk/writer"), Arc::new(AtomicBool::new(false)));
        let is_stopped = Arc::clone(&stopped);
        let write = move || {
            let bytes = vec![0x55; WRITE_BYTES];
            // At least once, or there would be no file to remove.
            loop {
                // A new file each time, so that the file system also has to sync its own journal.
                let mut file = File::create(&path)?;
                file.write_all(&bytes)?;
                file.sync_all()?;
                if is_stopped.load(Ordering::Relaxed) {
                    return fs::remove_file(path);
                }
            }
        };
        Writer {
            stopped,
            task: spawn_blocking(write),
        }
    }

    /// Copies the data directory. The node must be stopped.
    ///
    /// # Errors
    /// If the copy fails.
    pub(super) async fn copy(&self) -> io::Result<()> {
        run(Command::new("cp").arg("-a").args([self.data(), self.path("older")])).await
    }

    /// Puts the copy in the place of the data directory.
    ///
    /// # Errors
    /// If that fails.
    pub(super) async fn set_back(&self) -> io::Result<()> {
        fs::rename(self.data(), self.path("disk/newest"))?;
        run(Command::new("cp").arg("-a").args([self.path("older"), self.data()])).await
    }

    /// Deletes the copy, and puts the newest data directory back.
    ///
    /// # Errors
    /// If that fails.
    pub(super) fn restore(&self) -> io::Result<()> {
        fs::remove_dir_all(self.path("older"))?;
        fs::remove_dir_all(self.data())?;
        fs::rename(self.path("disk/newest"), self.data())
    }
}

impl Writer {
    /// Ends it, and returns the error that ended it earlier. A full disk is none.
    ///
    /// # Errors
    /// If it could not write.
    pub(super) async fn stop(self) -> io::Result<()> {
        self.stopped.store(true, Ordering::Relaxed);
        match self.task.await? {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            ended => ended,
        }
    }
}
