//! `cargo run`, `cargo sim` and `ci/serve`.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::machine::{Machine, repository, stdout};

const LAUNCHER: &str = env!("CARGO_BIN_EXE_launcher");
const SERVER: &str = "target/release/holdfast";

fn with_server(script: &str) -> Machine {
    let machine = Machine::new("aarch64-apple-darwin");
    machine.stand_in(SERVER, script);
    machine
}

#[test]
fn cargo_run_in_the_root_starts_a_node() {
    let machine = with_server(r#"echo "$@""#);
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["run", "--locked"]).current_dir(repository(""));
    cargo.env("CARGO_TARGET_DIR", machine.path("target"));
    cargo
        .env("MACHINE", machine.root())
        .env("HOLDFAST", machine.path(SERVER));
    assert_eq!(stdout(&mut cargo), "serve\n");
}

#[test]
fn the_default_command_is_serve() {
    let machine = with_server(r#"printf '[%s]' "$@""#);
    for (arguments, expected) in [
        (&[][..], "[serve]"),
        (&["--config", "a b.toml"], "[serve][--config][a b.toml]"),
        (&["serve"], "[serve]"),
        (&["demo", "", "*"], "[demo][][*]"),
        (&["--help"], "[--help]"),
        (&["--version"], "[--version]"),
        (&["--build-only"], &format!("{}\n", machine.path(SERVER).display())),
    ] {
        assert_eq!(stdout(machine.command(LAUNCHER).args(arguments)), expected);
    }
}

#[test]
fn the_directory_the_streams_and_the_exit_code_pass_through() {
    let machine = with_server("pwd -P; cat; echo failed >&2; exit 7");
    machine.write("input", "data");
    let input = File::open(machine.path("input")).unwrap();
    let output = machine.command(LAUNCHER).stdin(input).output().unwrap();
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(output.stdout, format!("{}\ndata", machine.root().display()).as_bytes());
    assert!(output.stderr.ends_with(b"failed\n"));
}

#[test]
fn a_signal_reaches_the_server() {
    let machine = with_server("echo $$; exec cat");
    let mut command = machine.command(LAUNCHER);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let _open = child.stdin.take();
    let server = BufReader::new(child.stdout.as_mut().unwrap()).lines().next();
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    assert_eq!(server.unwrap().unwrap(), child.id().to_string());
}

#[test]
fn the_launcher_and_the_script_run_the_same_build() {
    let machine = with_server("");
    let variables = |command: &mut Command| {
        stdout(command.env("CARGO_BUILD_JOBS", "1"));
        let mut lines = Vec::from_iter(machine.read("variables").lines().map(str::to_owned));
        lines.sort();
        lines
    };
    let direct = variables(&mut machine.command(repository("ci/serve")));
    assert!(direct.iter().any(|line| line.starts_with("ROCKSDB_LIB_DIR=")));
    let mut launcher = machine.command(LAUNCHER);
    launcher
        .env("CARGO_PKG_NAME", "launcher")
        .env("CARGO_MANIFEST_DIR", env!("CARGO_MANIFEST_DIR"));
    assert_eq!(variables(&mut launcher), direct);
    let build = "cargo build --profile release --package holdfast --config ci/build/serve.toml";
    assert_eq!(machine.calls("cargo build"), [build; 2]);
}

#[test]
fn a_failed_build_does_not_start_the_previous_binary() {
    let machine = with_server("");
    machine.stand_in("bin/cargo", r#"[ "$1" != build ] || exit 101"#);
    assert_eq!(machine.command(LAUNCHER).status().unwrap().code(), Some(101));
    assert!(machine.calls("holdfast").is_empty());
}

#[test]
fn only_many_seeds_get_the_optimised_simulator_and_a_failed_build_runs_none() {
    for (command, build) in [
        ("sweep", "cargo sim-lto sweep swarm"),
        ("run", "cargo build --profile=test"),
    ] {
        let machine = with_server("");
        machine.stand_in("bin/cargo", "exit 101");
        let mut launcher = machine.command(env!("CARGO_BIN_EXE_sim_launcher"));
        assert_eq!(launcher.args([command, "swarm"]).status().unwrap().code(), Some(101));
        assert_eq!((machine.calls(build).len(), machine.calls("").len()), (1, 1));
    }
}
