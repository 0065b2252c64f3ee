//! The target of `cargo run`. The server is not a default member of the workspace, because RocksDB needs a C++
//! compiler. This process replaces itself with `ci/serve`, and that with the server, so signals, standard streams and
//! the exit code need no forwarding.

#![expect(clippy::disallowed_methods, reason = "the launcher is not part of a node")]

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    // The path at compile time is stale if the repository has been moved.
    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let script = Path::new(&package).with_file_name("serve");
    let mut command = Command::new(&script);
    if env::args_os().nth(1).is_some_and(|first| !is_option_of_serve(&first)) {
        command.arg("--run");
    }
    command.args(env::args_os().skip(1));
    // `cargo run` sets these. The build script of ring watches them, so the server would be rebuilt after `ci/serve`.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    let error = command.exec();
    eprintln!("cannot run {}: {error}", script.display());
    ExitCode::FAILURE
}

fn is_option_of_serve(argument: &OsStr) -> bool {
    let argument = argument.to_string_lossy();
    argument.starts_with('-') && !matches!(&*argument, "-h" | "--help" | "-V" | "--version")
}
