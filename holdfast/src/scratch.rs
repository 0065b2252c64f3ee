//! The directory in which a backup is replayed.

use std::{
    fs,
    io::{self},
    path::{Path, PathBuf},
    sync::Arc,
};

use net::clock::{Clock as _, SystemClock};
use net::rt;
use node::backup::restore::{Request, Scratch, Target};
use node::config::Config;
use storage::local::LocalDisk;
use tracing::Level;

use crate::{Failure, log::Notice, serve::open_index};

/// A directory that is removed when this is dropped: it holds stream data.
pub(crate) struct ScratchDirectory(pub(crate) PathBuf);

impl ScratchDirectory {
    /// Without a path, it is in the system's temporary directory.
    pub(crate) fn new(path: Option<PathBuf>) -> Result<Self, Failure> {
        let temporary = || std::env::temp_dir().join(format!("holdfast-backup-{:016x}", rt::random_u64()));
        let path = path.unwrap_or_else(temporary);
        if exists(&path) {
            let message = format!(
                "scratch directory {} already exists; specify a new path",
                path.display()
            );
            return Err(Failure::refused(message));
        }
        Ok(Self(path))
    }

    /// A restore that is rehearsed here.
    pub(crate) fn request(&self, config: &Config, target: Target, accepts_loss: bool) -> Request {
        let (config, path) = (config.clone(), self.0.clone());
        let open = move || {
            // Frees the space of the previous replay, or of an interrupted restore.
            remove(&path);
            let opened = open_scratch(&config, &path.join(format!("{:016x}", rt::random_u64())));
            opened.map_err(|failure| io::Error::other(failure.message))
        };
        Request {
            target,
            now_ms: SystemClock.now_ms(),
            scratch: Box::new(open),
            accepts_loss,
            keeps_all: false,
        }
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

pub(crate) fn open_scratch(config: &Config, path: &Path) -> Result<Scratch, Failure> {
    Ok(Scratch {
        disk: Arc::new(LocalDisk::open(path).map_err(Failure::refused)?),
        index: Arc::new(open_index(config, &path.join("index"))?),
        clock: Arc::new(SystemClock),
    })
}

#[expect(clippy::disallowed_methods, reason = "asked before there is a disk")]
pub(crate) fn exists(path: &Path) -> bool {
    path.exists()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the whole folder belongs to this process, and its disk is closed"
)]
pub(crate) fn remove(scratch: &Path) {
    if exists(scratch)
        && let Err(error) = fs::remove_dir_all(scratch)
    {
        let message = format!("failed to remove the scratch directory {}: {error}", scratch.display());
        Notice::new(Level::WARN, "scratch_left", message).print();
    }
}
