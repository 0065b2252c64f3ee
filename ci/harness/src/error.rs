//! Errors of the harness.

use std::path::PathBuf;
use std::process::ExitStatus;
use std::{fmt, io};

/// Why a server could not be started, signalled or awaited.
#[derive(thiserror::Error)]
pub enum Error {
    /// A file could not be written, or a program could not be run.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or program.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The operation needs a process, and the named server has none.
    #[error("{0} is not running")]
    NotRunning(String),
    /// The named server has a process already.
    #[error("{0} is already running")]
    AlreadyRunning(String),
    /// The process exited before a condition held.
    #[error("{name} exited ({status}) while waiting for {condition}; end of its log:\n{log}")]
    Exited {
        /// The server.
        name: String,
        /// Its exit status.
        status: ExitStatus,
        /// What was awaited.
        condition: String,
        /// The last lines of its log.
        log: String,
    },
    /// A condition did not hold within [`crate::TIMEOUT`].
    #[error("{name}: timed out waiting for {condition}; end of its log:\n{log}")]
    Timeout {
        /// The server.
        name: String,
        /// What was awaited.
        condition: String,
        /// The last lines of its log.
        log: String,
    },
}

impl Error {
    pub(crate) fn io(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        |source| Self::Io { path, source }
    }
}

/// The same as `Display`, so that `unwrap` prints a readable log.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
