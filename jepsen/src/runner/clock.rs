//! Wall clock of a node: libfaketime adds an offset from a file, which can change while the node runs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;

use super::command::run;
use super::fault::Unsupported;

/// Where packages install the library, for programs with threads.
const LIBRARIES: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// The library reads the file again after this time.
pub(super) const DELAY: Duration = Duration::from_secs(1);

/// The library, or why there is none.
///
/// # Errors
/// If a command fails.
pub(super) async fn library(in_namespaces: bool) -> io::Result<Result<&'static Path, Unsupported>> {
    let Some(library) = LIBRARIES.into_iter().map(Path::new).find(|path| path.exists()) else {
        return Ok(Err(Unsupported::NoFaketime));
    };
    if !in_namespaces {
        return Ok(Err(Unsupported::NoNamespaces));
    }
    // A process that is killed leaves files of the library there.
    run(Command::new("mount").args(["-t", "tmpfs", "none", "/dev/shm"])).await?;
    Ok(Ok(library))
}

/// A clock that starts with the right time.
pub(super) struct Clock {
    offset: PathBuf,
}

impl Clock {
    /// The clock of a node with this folder.
    ///
    /// # Errors
    /// If its file can't be written.
    pub(super) fn new(folder: &Path) -> io::Result<Self> {
        let clock = Self {
            offset: folder.join("clock"),
        };
        clock.set(0)?;
        Ok(clock)
    }

    /// Sets the offset, in milliseconds. It is in effect within [`DELAY`].
    ///
    /// # Errors
    /// If the file can't be written.
    pub(super) fn set(&self, off_ms: i64) -> io::Result<()> {
        // A reader must never find an empty file.
        let next = self.offset.with_extension("next");
        fs::write(&next, format!("{:+.3}\n", off_ms as f64 / 1000.0))?;
        fs::rename(next, &self.offset)
    }

    /// Makes a program use it.
    pub(super) fn apply<'a>(
        &self,
        library: &Path,
        command: &'a mut std::process::Command,
    ) -> &'a mut std::process::Command {
        command
            .env("LD_PRELOAD", library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.offset)
            .env("FAKETIME_CACHE_DURATION", DELAY.as_secs().to_string())
            // Both spellings: the name depends on the version. Only the wall clock may jump.
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1")
    }
}
