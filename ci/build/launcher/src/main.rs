//! The target of `cargo run`. The server is not a default member of the workspace, because RocksDB needs a C++
//! compiler. This process replaces itself with `ci/serve`, and that with the server.

use std::env;
use std::ffi::OsStr;
use std::process::ExitCode;

use launcher::{command, exec, root};

fn main() -> ExitCode {
    let mut script = command(root().join("ci/serve"));
    if env::args_os().nth(1).is_some_and(|first| !is_option_of_serve(&first)) {
        script.arg("--run");
    }
    exec(&mut script)
}

fn is_option_of_serve(argument: &OsStr) -> bool {
    let argument = argument.to_string_lossy();
    argument.starts_with('-') && !matches!(&*argument, "-h" | "--help" | "-V" | "--version")
}
