//! Builds the executables with tests, and lists their tests.

use std::path::PathBuf;

use anyhow::Result;
use serde::Deserialize;

use crate::layers;
use crate::scratch::Scratch;
use crate::shell::{Shell, word};

/// The line of `cargo --message-format=json` for an executable.
#[derive(Deserialize)]
struct Artifact {
    profile: Profile,
    executable: PathBuf,
    manifest_path: PathBuf,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// An executable with tests.
pub(crate) struct TestProgram {
    pub(crate) path: PathBuf,
    /// The directory of its package.
    pub(crate) directory: PathBuf,
}

impl TestProgram {
    /// Builds the unit, HTTP and integration tests of `node`, `storage` and the packages in these arguments of cargo.
    ///
    /// # Errors
    /// If they do not compile.
    pub(crate) fn build(scratch: &Scratch, arguments: &[&str]) -> Result<Vec<Self>> {
        let packages = layers::packages().chain(["storage", "features"].map(String::from));
        let packages: Vec<String> = packages.map(|package| format!("--package={package}")).collect();
        let mut words = vec!["cargo", "test", "--quiet", "--no-run", "--profile=dev"];
        words.extend(["--lib", "--test=http", "--test=integration"]);
        words.push("--message-format=json-render-diagnostics");
        words.extend(packages.iter().map(String::as_str));
        words.extend(arguments);
        let shell = scratch.shell.with("CARGO_PROFILE_DEV_DEBUG", "false");
        let output = shell.without("RUSTC_WORKSPACE_WRAPPER").read(&words)?;
        let artifacts = output
            .lines()
            .filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
        let program = |artifact: Artifact| Self {
            path: artifact.executable,
            directory: artifact.manifest_path.with_file_name(""),
        };
        // Cargo also builds the binaries of a package that has integration tests.
        Ok(artifacts
            .filter(|artifact| artifact.profile.test)
            .map(program)
            .collect())
    }

    /// The names of its tests, with their modules.
    ///
    /// # Errors
    /// If it does not list them.
    pub(crate) fn tests(&self, shell: &Shell) -> Result<Vec<String>> {
        let list = shell.read(&[word(&self.path)?, "--list", "--format=terse"])?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(String::from).collect())
    }
}
