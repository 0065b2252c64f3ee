//! `ci/build/install` runs a package manager only when it has to. A stand-in replaces micromamba.

#![expect(
    clippy::disallowed_methods,
    reason = "this test runs a script, and belongs to no node"
)]

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};
use std::{env, fs};

use ci::shell::root;
use tempfile::TempDir;

/// Records its call, and creates the prefix. The pause lets concurrent calls overlap, unless they exclude each other.
const MICROMAMBA: &str = r#"#!/bin/sh
echo called >>calls
mkdir tools/conda && sleep 0.2 && cp conda.txt tools/conda/ && [ ! -e offline ]
"#;

struct Project(TempDir);

impl Project {
    fn new() -> Self {
        let project = Self(TempDir::with_prefix("a project ").unwrap());
        project.write("micromamba", MICROMAMBA);
        fs::set_permissions(project.0.path().join("micromamba"), fs::Permissions::from_mode(0o755)).unwrap();
        project.write("conda.txt", "tool=1");
        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn start(&self) -> Child {
        let path = format!("{}:{}", self.0.path().display(), env::var("PATH").unwrap());
        let mut command = Command::new(root().join("ci/build/install"));
        command.current_dir(self.0.path()).env("PATH", path);
        command.args(["tools", "conda.txt"]).spawn().unwrap()
    }

    fn install(&self) -> bool {
        self.start().wait().unwrap().success()
    }

    fn calls(&self) -> usize {
        self.read("calls").lines().count()
    }
}

#[test]
fn only_a_changed_manifest_is_installed_again() {
    let project = Project::new();
    assert!(project.install());
    assert!(project.install());
    assert_eq!(project.calls(), 1);
    project.write("conda.txt", "tool=2");
    assert!(project.install());
    assert_eq!(project.read("tools/conda/conda.txt"), "tool=2");
}

#[test]
fn a_failed_installation_is_repeated() {
    let project = Project::new();
    project.write("offline", "");
    assert!(!project.install());
    fs::remove_file(project.0.path().join("offline")).unwrap();
    assert!(project.install());
    assert_eq!(project.calls(), 2);
}

#[test]
#[cfg(target_os = "linux")]
fn concurrent_calls_install_once() {
    let project = Project::new();
    let calls: Vec<Child> = (0..4).map(|_| project.start()).collect();
    for mut call in calls {
        assert!(call.wait().unwrap().success());
    }
    assert_eq!(project.calls(), 1);
}
