//! Runs commands with the directory, environment, priority and output of a step.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};

/// A mistake in the arguments. The exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// The root of the workspace.
#[must_use]
pub fn root() -> &'static Path {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).expect("the package is ci/xtask")
}

/// Cargo's target directory.
#[must_use]
pub fn target() -> PathBuf {
    root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The commands that are running, so that another thread can terminate them.
#[derive(Default)]
struct Processes {
    running: Vec<u32>,
    is_cancelled: bool,
}

/// The context in which commands run. By default: the root of the workspace, with the output of this process.
#[derive(Clone, Default)]
pub struct Shell {
    directory: Option<PathBuf>,
    /// `None` unsets a variable.
    variables: BTreeMap<&'static str, Option<OsString>>,
    niceness: u8,
    /// The names of all steps of this run.
    pub(crate) steps: Vec<&'static str>,
    log: Option<Arc<File>>,
    processes: Arc<Mutex<Processes>>,
}

impl Shell {
    /// The same with an environment variable.
    #[must_use]
    pub fn with(&self, variable: &'static str, value: impl AsRef<OsStr>) -> Self {
        let mut shell = self.clone();
        shell.variables.insert(variable, Some(value.as_ref().into()));
        shell
    }

    /// The same without an environment variable.
    #[must_use]
    pub fn without(&self, variable: &'static str) -> Self {
        let mut shell = self.clone();
        shell.variables.insert(variable, None);
        shell
    }

    /// The same in another directory.
    #[must_use]
    pub fn within(&self, directory: &Path) -> Self {
        let directory = Some(directory.to_owned());
        Self {
            directory,
            ..self.clone()
        }
    }

    /// The same with all output in a file.
    #[must_use]
    pub fn logging_to(&self, log: File) -> Self {
        let log = Some(Arc::new(log));
        Self { log, ..self.clone() }
    }

    pub(crate) fn with_steps(&self, steps: Vec<&'static str>) -> Self {
        Self { steps, ..self.clone() }
    }

    /// The same at a lower priority, see `nice(1)`.
    #[must_use]
    pub fn nice(&self, niceness: u8) -> Self {
        Self {
            niceness,
            ..self.clone()
        }
    }

    /// Writes a line to the output.
    pub fn print(&self, line: impl std::fmt::Display) {
        let _closed = match self.log.as_deref() {
            Some(mut log) => writeln!(log, "{line}"),
            None => writeln!(io::stdout(), "{line}"),
        };
    }

    /// Runs a command.
    ///
    /// # Errors
    /// If it cannot be started, or fails.
    pub fn run(&self, words: &[&str]) -> Result<()> {
        let (status, _) = self.execute(words, false)?;
        ensure!(status.success(), "`{}` failed ({status})", words.join(" "));
        Ok(())
    }

    /// Runs a command, and returns its standard output.
    ///
    /// # Errors
    /// If it cannot be started, or fails.
    pub fn read(&self, words: &[&str]) -> Result<String> {
        let (status, output) = self.capture(words)?;
        ensure!(status.success(), "`{}` failed ({status})", words.join(" "));
        Ok(output)
    }

    /// Runs a command that may fail, and returns its exit status and standard output.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn capture(&self, words: &[&str]) -> Result<(ExitStatus, String)> {
        self.execute(words, true)
    }

    /// Terminates the commands of this shell and of all that were derived from it. Later commands fail.
    pub fn cancel(&self) {
        let mut processes = self.processes();
        processes.is_cancelled = true;
        for id in &processes.running {
            let _exited = Command::new("kill").arg(id.to_string()).stderr(Stdio::null()).status();
        }
    }

    fn processes(&self) -> MutexGuard<'_, Processes> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn command(&self, words: &[&str]) -> io::Result<Command> {
        // `nice` also resolves a relative path after the directory has changed.
        let mut command = Command::new("nice");
        command.args(["-n", &self.niceness.to_string()]).args(words);
        command.current_dir(self.directory.as_deref().unwrap_or(root()));
        command.stdin(Stdio::null());
        // `cargo run` sets these for this program. Build scripts that watch them would run again.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                command.env_remove(&name);
            }
        }
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if let Some(log) = &self.log {
            command.stdout(log.try_clone()?).stderr(log.try_clone()?);
        }
        Ok(command)
    }

    fn execute(&self, words: &[&str], captures: bool) -> Result<(ExitStatus, String)> {
        let mut command = self.command(words)?;
        if captures {
            command.stdout(Stdio::piped());
        }
        let mut child = {
            let mut processes = self.processes();
            ensure!(!processes.is_cancelled, "cancelled");
            let child = command
                .spawn()
                .with_context(|| format!("cannot start `{}`", words[0]))?;
            processes.running.push(child.id());
            child
        };
        let mut output = Vec::new();
        let read = child.stdout.take().map(|mut pipe| pipe.read_to_end(&mut output));
        let status = child.wait();
        self.processes().running.retain(|id| *id != child.id());
        read.transpose()?;
        Ok((status?, String::from_utf8_lossy(&output).into_owned()))
    }
}

/// A path as a word of a command.
///
/// # Errors
/// If it is not UTF-8, which cargo does not support either.
pub fn word(path: &Path) -> Result<&str> {
    path.to_str()
        .with_context(|| format!("{} is not UTF-8", path.display()))
}
