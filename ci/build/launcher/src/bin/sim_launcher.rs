//! The target of `cargo sim`. It runs the simulator that the tests have built, or for many seeds an optimised one.

use std::process::ExitCode;
use std::{env, io};

use launcher::{command, exec, root};

/// These commands run long enough to repay the optimised build, or measure it.
const OPTIMISED: [&str; 2] = ["sweep", "bench"];

/// The dependencies have the features of `cargo test --features sim` only if the packages are the same, and a test is
/// among the targets. `cargo run` cannot select a test, and would compile everything again.
const TEST_BUILD: [&str; 5] = ["build", "--profile=test", "--features=sim", "--bin=sim", "--test=smoke"];

fn main() -> io::Result<ExitCode> {
    let mut cargo = command("cargo");
    if env::args_os().any(|argument| OPTIMISED.iter().any(|name| argument == *name)) {
        return Ok(exec(cargo.arg("sim-lto")));
    }
    let manifest = root().join("Cargo.toml");
    if !cargo
        .args(TEST_BUILD)
        .arg("--manifest-path")
        .arg(manifest)
        .status()?
        .success()
    {
        // Cargo's exit code. 1 would mean that a property is violated.
        return Ok(ExitCode::from(101));
    }
    // This binary has the same profile, and so the same directory.
    Ok(exec(&mut command(env::current_exe()?.with_file_name("sim"))))
}
