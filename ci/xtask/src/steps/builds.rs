//! The builds of the gate, and where their binaries are.
//!
//! The README's test command needs only Rust and a C compiler. Everything that needs RocksDB or the AWS SDK is built in a second target
//! directory, so that it compiles while the first tests run.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::scratch::reuse_dependencies;
use crate::shell::{Shell, target};

/// The features of the README's test command, and the one that adds the slow tests.
pub(super) const TESTED: &str = "--features=sim,slow-tests";

/// One set of packages and features for everything in the second target directory, so that nothing is compiled twice.
pub const WHOLE: [&str; 3] = [
    "--workspace",
    "--features",
    "scenarios/sdk,scenarios/rocks,scenarios/slow-tests",
];

/// Its tests with real processes, files and sockets.
#[rustfmt::skip]
pub(super) const PROCESS_TESTS: &[&str] = &[
    "--bin", "holdfast", "--test", "binary", "--test", "kill9", "--test", "s3_*",
    "--test", "rocks_contract", "--test", "rocks_full", "--test", "rocks_idle", "--test", "rocks_kill",
    "--test", "rocks_units",
];

/// Its tests in simulated time.
#[rustfmt::skip]
pub(super) const SIMULATION_TESTS: &[&str] = &[
    "--test", "rocks_reference", "--test", "rocks_scenarios", "--test", "s3", "--test", "sdk",
];

/// The environment of all steps.
#[must_use]
pub fn gate_shell() -> Shell {
    // The `dev` profile gets the settings of `test`, so that `cargo build` in scripts shares its output.
    Shell::default()
        .with("CARGO_TERM_COLOR", "never")
        .with("CARGO_INCREMENTAL", "0")
        .with("CARGO_PROFILE_DEV_CODEGEN_UNITS", "1")
        .with("CARGO_PROFILE_DEV_DEBUG", "0")
        // It checks lints while it compiles, which saves a second pass with `cargo clippy`.
        .with("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .with("XTASK", target().join("xtask/xtask"))
        .with("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__")
}

/// A binary of the step `build`.
pub(super) fn built(name: &str) -> PathBuf {
    target().join("debug").join(name)
}

pub(super) fn whole_target() -> PathBuf {
    target().join("whole")
}

pub(super) fn server_binary() -> PathBuf {
    whole_target().join("debug/holdfast")
}

/// A shell for the second target directory. Compiles RocksDB there, unless that is done.
pub(super) fn with_rocksdb(shell: &Shell) -> Result<Shell> {
    let shell = shell.with("CARGO_TARGET_DIR", whole_target());
    let library = shell.with("OPT", "0").read(&["ci/rocksdb"])?;
    Ok(match library.trim_end() {
        "" => shell,
        library => shell.with("ROCKSDB_STATIC", "1").with("ROCKSDB_LIB_DIR", library),
    })
}

/// A shell for scripts that start the server.
pub(super) fn with_server(shell: &Shell) -> Result<Shell> {
    Ok(with_rocksdb(shell)?.with("HOLDFAST", server_binary()))
}

/// Compiles tests, and returns cargo's messages.
fn compile(shell: &Shell, arguments: &[&str]) -> Result<Vec<Value>> {
    let command = ["cargo", "test", "--no-run", "--message-format", "json"];
    let (status, output) = shell.capture(&[&command, arguments].concat())?;
    let messages: Vec<Value> = output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let mut warnings = 0;
    for diagnostic in messages.iter().map(|message| &message["message"]) {
        if let Some(text) = diagnostic["rendered"].as_str() {
            shell.print(text);
            warnings += usize::from(diagnostic["level"] == "warning");
        }
    }
    ensure!(
        status.success(),
        "`cargo test {}` does not compile",
        arguments.join(" ")
    );
    ensure!(warnings == 0, "the compiler reported {warnings} warnings");
    Ok(messages)
}

pub(super) fn tests(shell: &Shell) -> Result<()> {
    compile(shell, &[TESTED]).map(drop)
}

pub(super) fn server(shell: &Shell) -> Result<()> {
    reuse_dependencies(shell, &whole_target())?;
    shell.run(&["ci/build/prepare"])?;
    let others = ["--quiet", "--bench", "server", "--test", "differential"];
    // Here and not in their step, during which other steps need the lock of the target directory.
    let simulations = if shell.steps.contains(&"sdk-and-rocks") {
        SIMULATION_TESTS
    } else {
        &[]
    };
    let arguments = [&WHOLE[..], PROCESS_TESTS, simulations, &others].concat();
    compile(&with_rocksdb(shell)?, &arguments).map(drop)
}

/// The binary with the tests of a target of [`server`]. `kind` is cargo's option for that target.
pub(super) fn test_binary(shell: &Shell, kind: &str, name: &str) -> Result<String> {
    let messages = compile(shell, &[&WHOLE[..], &["--quiet", kind, name]].concat())?;
    let mut artifacts = messages.iter().filter(|message| message["target"]["name"] == name);
    let binary = artifacts.find_map(|artifact| artifact["executable"].as_str());
    Ok(binary
        .with_context(|| format!("cargo built no tests of {name}"))?
        .to_owned())
}

/// Runs commands that install what later steps need. A download may fail once.
pub(super) fn install(shell: &Shell, commands: &[&str]) -> Result<()> {
    // Ahead of the simulations, so that these can run beside the checks that need the tools and mostly wait for servers.
    let shell = shell.nice(5).with("CARGO_TARGET_DIR", whole_target());
    fs::create_dir_all(target())?;
    let quiet = shell.logging_to(File::create(target().join("tools.log"))?);
    let run_all = |shell: &Shell| {
        let run = |command: &&str| shell.run(&["sh", "-c", command]);
        commands.iter().try_for_each(run)
    };
    run_all(&quiet).or_else(|_| run_all(&shell))
}
