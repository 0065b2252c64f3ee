//! Restart of the process by itself, and the check that precedes a rolling restart.
#![expect(clippy::disallowed_methods, reason = "the binary and its process, not a node")]

use std::{
    env, fs,
    io::{self, Read},
    net::SocketAddr,
    os::unix::process::CommandExt,
    path::{self, Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use futures_util::future::BoxFuture;
use net::rt::{self, Instant, TcpListener};
use node::{
    config::Config,
    operations::{RestartCheck, RestartCheckError},
};

use crate::{Failure, check::listen_addresses, log, settings::ConfigArgs};

/// How long each command of the check may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The most characters of a command's error that the operation records.
const REASON_CHARS_MAX: usize = 1000;

/// The path by which this process was started, with symbolic links unresolved: an upgrade may replace the file, or redirect a link. Call
/// it at startup, while that path still leads to the running binary.
pub(crate) fn installed_binary() -> io::Result<PathBuf> {
    let running = env::current_exe()?;
    let name = PathBuf::from(env::args_os().next().unwrap_or_default());
    let candidates: Vec<PathBuf> = match name.components().count() {
        1 => env::split_paths(&env::var_os("PATH").unwrap_or_default())
            .map(|directory| directory.join(&name))
            .collect(),
        _ => vec![name],
    };
    let is_running = |path: &PathBuf| fs::canonicalize(path).is_ok_and(|path| path == running);
    path::absolute(candidates.into_iter().find(is_running).unwrap_or(running))
}

/// Replaces this process with the binary that is installed now, with the same arguments. Returns only if that fails.
pub(crate) fn start_again(binary: &Path) -> Failure {
    log::flush();
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = Command::new(binary).arg0(name).args(arguments).exec();
    Failure::failed(format!("failed to execute {}: {error}", binary.display()))
}

/// Why the next start would fail.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("`{} {name}` failed: {reason}", binary.display())]
    Command {
        binary: PathBuf,
        name: &'static str,
        reason: String,
    },
    #[error("{} is not a Holdfast binary", .0.display())]
    NotHoldfast(PathBuf),
    #[error("the node runs with --temporary, so a restart would delete its data")]
    Temporary,
    #[error("server.data_dir has changed from {from} to {to}, and a rolling restart does not move data")]
    DataDirChanged { from: String, to: String },
    #[error("{key}: cannot listen on {address}: {error}")]
    Listen {
        key: &'static str,
        address: SocketAddr,
        error: io::Error,
    },
}

/// What [`start_again`] would run.
pub(crate) struct NextStart {
    pub(crate) binary: PathBuf,
    pub(crate) args: ConfigArgs,
    pub(crate) running: Config,
    /// Whether the data directory ends with this process.
    pub(crate) is_temporary: bool,
}

impl RestartCheck for NextStart {
    fn run(&self) -> BoxFuture<'_, Result<String, RestartCheckError>> {
        Box::pin(async move {
            if self.is_temporary {
                return Err(CheckError::Temporary.into());
            }
            let version = self
                .output("version", Command::new(&self.binary).arg("version"))
                .await?;
            let Some(version) = version.trim().strip_prefix("holdfast ") else {
                return Err(CheckError::NotHoldfast(self.binary.clone()).into());
            };
            // Without `--config`, the next binary decides by itself whether it reads a file.
            let mut check = Command::new(&self.binary);
            check.args(["config", "check"]);
            if let Some(file) = self.args.named_file() {
                check.arg("--config").arg(Path::new(".").join(file));
            }
            self.output("config check", check.envs(self.args.flags_as_variables()))
                .await?;
            // If only the next binary can read the configuration, its check must suffice.
            if let Ok(next) = self.args.reread() {
                self.check_against_running(&next).await?;
            }
            Ok(version.to_owned())
        })
    }
}

impl NextStart {
    /// Runs a command of the binary, and returns its standard output if it succeeds.
    async fn output(&self, name: &'static str, command: &mut Command) -> Result<String, CheckError> {
        let failed = |reason: &dyn std::fmt::Display| CheckError::Command {
            binary: self.binary.clone(),
            name,
            reason: reason.to_string(),
        };
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| failed(&error))?;
        let (stdout, stderr) = (read_to_end(child.stdout.take()), read_to_end(child.stderr.take()));
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let finishing = async {
            let (stdout, stderr) = futures_util::future::join(stdout, stderr).await;
            loop {
                if let Some(status) = child.try_wait()? {
                    return io::Result::Ok((status, stdout, stderr));
                }
                rt::sleep(Duration::from_millis(10)).await;
            }
        };
        let Ok(finished) = rt::timeout_at(deadline, finishing).await else {
            // It may have exited just now.
            let _ = child.kill();
            drop(rt::blocking(move || child.wait()));
            return Err(failed(&format_args!("timed out after {CHECK_TIMEOUT:?}")));
        };
        match finished.map_err(|error| failed(&error))? {
            (status, stdout, _) if status.success() => Ok(stdout),
            (status, _, stderr) => Err(failed(&last_message(&stderr).unwrap_or_else(|| status.to_string()))),
        }
    }

    /// Checks what `config check` cannot know: that the node keeps its data, and that its new addresses are free.
    async fn check_against_running(&self, next: &Config) -> Result<(), CheckError> {
        let (from, to) = (&self.running.server.data_dir, &next.server.data_dir);
        if fs::canonicalize(from).ok() != fs::canonicalize(to).ok() {
            return Err(CheckError::DataDirChanged {
                from: from.clone(),
                to: to.clone(),
            });
        }
        let in_use = listen_addresses(&self.running);
        for (key, wanted) in listen_addresses(next) {
            let mut address = wanted;
            if in_use.iter().any(|(_, own)| own.port() == wanted.port()) {
                address.set_port(0);
            }
            let bound = TcpListener::bind(&address.to_string()).await;
            bound.map_err(|error| CheckError::Listen {
                key,
                address: wanted,
                error,
            })?;
        }
        Ok(())
    }
}

async fn read_to_end(pipe: Option<impl Read + Send + 'static>) -> String {
    let reading = rt::blocking(move || {
        let mut bytes = Vec::new();
        // After an error, the bytes read so far are all there is to report.
        let _ = pipe.map(|pipe| pipe.take(1 << 20).read_to_end(&mut bytes));
        String::from_utf8_lossy(&bytes).into_owned()
    });
    reading.await.unwrap_or_default()
}

/// The last message on standard error, which follows any warnings, as one bounded line.
fn last_message(stderr: &str) -> Option<String> {
    let last = stderr.rsplit("\nholdfast: ").next()?.trim_start_matches("holdfast: ");
    let words: Vec<&str> = last
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .collect();
    (!words.is_empty()).then(|| words.join(" ").chars().take(REASON_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_the_last_message_in_one_line() {
        for (stderr, expected) in [
            ("", None),
            (
                "holdfast: a warning\nholdfast: a.toml is invalid:\n  line 3: x\n",
                Some("a.toml is invalid: line 3: x"),
            ),
            ("holdfast: invalid\n", Some("invalid")),
            (
                "./holdfast: libc.so.6 not found\n",
                Some("./holdfast: libc.so.6 not found"),
            ),
        ] {
            assert_eq!(last_message(stderr).as_deref(), expected);
        }
        assert_eq!(last_message(&"x".repeat(5000)).unwrap().len(), REASON_CHARS_MAX);
    }
}
