//! Launchers for `cargo run` and `cargo sim`. They have no dependencies, and start the build that their command needs.

#![expect(clippy::disallowed_methods, reason = "a launcher is not part of a node")]

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The root of the workspace.
#[must_use]
pub fn root() -> PathBuf {
    // The path at compile time is stale if the repository has been moved.
    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&package).ancestors().nth(3);
    root.expect("the package is ci/build/launcher").to_owned()
}

/// A command without the variables that `cargo run` sets. The build script of ring watches them, and would run again.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Replaces this process with a command, and passes on its arguments. Signals, standard streams and the exit code then
/// need no forwarding. Returns only if that fails.
pub fn exec(command: &mut Command) -> ExitCode {
    let error = command.args(env::args_os().skip(1)).exec();
    eprintln!("cannot run {}: {error}", command.get_program().display());
    ExitCode::FAILURE
}
