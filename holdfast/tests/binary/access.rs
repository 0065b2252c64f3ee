//! The configuration that decides whom a node serves, as `serve` and `config check` find and report it.

use std::{fs, path::Path, process::Command};

use super::{BINARY, Running, run, stderr_of};

const RULES: &str = "[anonymous]\non = \"all\"\nrights = [\"metrics\"]\n";
const OPEN: &str = "access.required = false";

/// The exit code and the messages of `config check` in a directory.
pub(super) fn check(directory: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = Command::new(BINARY);
    command
        .args(["config", "check"])
        .args(arguments)
        .envs(variables.iter().copied());
    let output = command.current_dir(directory).output().unwrap();
    (output.status.code(), stderr_of(&output))
}

#[test]
fn the_file_in_the_working_directory_is_used_except_by_a_temporary_node() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("access.toml"), RULES).unwrap();
    fs::write(
        directory.path().join("holdfast.toml"),
        "version = 1\naccess.rules = 'access.toml'",
    )
    .unwrap();
    for (flag, is_protected) in [("--data-dir=data", true), ("--temporary", false)] {
        let node = Running::start_in(directory.path(), &["serve", "--listen=127.0.0.1:0", flag]);
        let created = run(&["stream", "create", "a", "--url", &node.server.authority]);
        assert_eq!(
            stderr_of(&created).contains("requires a token"),
            is_protected,
            "{created:?}"
        );
        assert_eq!(node.terminate(), Some(0));
    }
    assert_eq!(check(directory.path(), &["--listen=0.0.0.0:1"], &[]).0, Some(0));
    // As a node of 0.6.0 does before a rolling restart.
    let (code, said) = check(directory.path(), &["--", "/dev/null"], &[]);
    assert!(code == Some(2) && said.contains("now reads holdfast.toml"), "{said}");
}

#[test]
fn the_line_that_the_check_names_opens_the_configuration_of_another_server() {
    let directory = tempfile::tempdir().unwrap();
    let ursula = "[server]\nlisten = '0.0.0.0:4437'\n[raft]\nnode_id = 1\n";
    let with_file = |text: &str| {
        fs::write(directory.path().join("ursula.toml"), text).unwrap();
        check(directory.path(), &["ursula.toml"], &[])
    };
    let (code, said) = with_file(ursula);
    assert!(
        code == Some(2) && said.contains("access.rules") && said.contains(OPEN),
        "{said}"
    );
    let (code, said) = with_file(&format!("{OPEN}\n{ursula}"));
    assert!(code == Some(0) && said.contains("this node is open"), "{said}");

    let (port, open) = (("DS_SERVER__PORT", "4437"), ("HOLDFAST_ACCESS_REQUIRED", "false"));
    let (code, said) = check(directory.path(), &[], &[port]);
    assert!(
        code == Some(0) && said.contains("HOLDFAST_ACCESS_REQUIRED=false"),
        "{said}"
    );
    let (_, said) = check(directory.path(), &[], &[port, open]);
    assert!(
        said.contains("this node is open") && !said.contains("DS_SERVER__PORT"),
        "{said}"
    );
}

#[test]
fn the_status_of_a_cluster_says_that_a_node_is_open() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("open.toml");
    fs::write(&config, format!("version = 1\n{OPEN}")).unwrap();
    let mut node = Running::start(&directory.path().join("data"), &["--config", config.to_str().unwrap()]);
    node.server.wait_ready().unwrap();
    let status = run(&["cluster", "status", "--url", &node.server.authority]);
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("this node is open"),
        "{status:?}"
    );
}
