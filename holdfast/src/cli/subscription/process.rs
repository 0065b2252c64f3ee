//! The child process of a worker.
#![expect(clippy::disallowed_methods, reason = "a client command, not a node")]

use std::{
    ffi::OsString,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{ChildStdin, Command, ExitStatus, Stdio},
    sync::Arc,
    thread,
};

use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use net::rt::{self, Either};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::sync::oneshot;

/// A running command. Dropping it kills its process group, before the input is closed: a partial input must not look complete.
pub(super) struct Process {
    /// `None` once the command has exited.
    group: Option<Pid>,
    input: Input,
    exit: BoxFuture<'static, io::Result<ExitStatus>>,
}

/// The standard input of a command.
pub(super) struct Input(Option<Arc<ChildStdin>>);

impl Input {
    /// Writes to the command. Returns whether it still reads.
    pub(super) async fn write(&self, bytes: Bytes) -> bool {
        let Some(pipe) = self.0.clone() else { return false };
        matches!(rt::blocking(move || (&*pipe).write_all(&bytes)).await, Ok(Ok(())))
    }
}

impl Process {
    /// Starts a command, which inherits standard output and error.
    pub(super) fn start(program: &OsString, arguments: &[OsString], variables: &[(&str, &str)]) -> io::Result<Self> {
        let mut child = Command::new(program)
            .args(arguments)
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let group = Some(Pid::from_child(&child));
        let input = Input(child.stdin.take().map(Arc::new));
        let (exited, exit) = oneshot::channel();
        let process = Self {
            group,
            input,
            exit: Box::pin(async { exit.await.map_err(io::Error::other)? }),
        };
        // Not in the pool of blocking threads, which many commands would exhaust.
        thread::Builder::new().spawn(move || exited.send(child.wait()))?;
        Ok(process)
    }

    /// Runs `feed`, closes the input, and waits for the exit. The command may exit without reading all of its input.
    ///
    /// # Errors
    /// That of `feed`, after which the command is killed.
    pub(super) async fn run<E>(
        mut self,
        feed: impl AsyncFnOnce(&Input) -> Result<(), E>,
    ) -> Result<io::Result<ExitStatus>, E> {
        let input = &mut self.input;
        let feeding = async {
            if let Err(error) = feed(input).await {
                return error;
            }
            input.0 = None;
            future::pending().await
        };
        match rt::race(&mut self.exit, feeding).await {
            Either::Left(status) => {
                self.group = None;
                Ok(status)
            }
            Either::Right(error) => Err(error),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            // It may have exited just now.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
