//! A scratch copy of the sources, which can be changed and compiled without touching the working copy.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::bugs::Bug;
use crate::shell::{Shell, root, target, word};
use crate::{layers, switches};

/// These packages and those of `node` get many codegen units, so that a changed file needs little compilation.
const PACKAGES: [&str; 5] = ["net", "storage", "sim", "jepsen", "scenarios"];

/// As specified at <https://bford.info/cachedir/>.
const CACHE_TAG: &str = "Signature: 8a477f597d28d172789f06886806bc55\n";

/// Copies the libraries of the test build into another target directory, unless that has them already.
///
/// # Errors
/// If they cannot be copied.
pub fn reuse_dependencies(shell: &Shell, other_target: &Path) -> Result<()> {
    let (from, to) = (target().join("debug"), other_target.join("debug"));
    if !from.join("build").exists() {
        return Ok(());
    }
    fs::create_dir_all(&to)?;
    // Cargo tags only a target directory that it has created, and cleans no other.
    fs::write(other_target.join("CACHEDIR.TAG"), CACHE_TAG)?;
    let copy = ["cp", "-a", "--update", "--reflink=auto", "build", word(&to)?];
    shell.within(&from).run(&copy)
}

/// The copy.
pub struct Scratch {
    /// Runs commands in the working copy.
    original: Shell,
    /// Runs commands in the copy.
    pub shell: Shell,
    tree: PathBuf,
    target: PathBuf,
    /// Keeps other commands from resetting the copy while it is in use.
    _lock: File,
}

impl Scratch {
    /// Creates the directories of the copy, if necessary, and waits until no other command uses it.
    ///
    /// # Errors
    /// If that fails.
    pub fn open(original: &Shell) -> Result<Self> {
        let directory = root().join("target/scratch");
        let (tree, target) = (directory.join("tree"), directory.join("target"));
        fs::create_dir_all(&tree)?;
        let lock = File::create(directory.join("lock"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                original.print(format_args!("waiting for another command that uses target/scratch"));
                lock.lock()?;
            }
            result => result.context("cannot lock target/scratch")?,
        }
        reuse_dependencies(original, &target)?;
        // The ceiling hides the repository from git, so that the paths in patches are relative to the copy.
        let shell = original.within(&tree).with("GIT_CEILING_DIRECTORIES", &directory);
        Ok(Self {
            original: original.clone(),
            shell: shell
                .with("CARGO_TARGET_DIR", &target)
                .with("CARGO_TERM_COLOR", "never"),
            tree,
            target,
            _lock: lock,
        })
    }

    /// The root of the copy.
    #[must_use]
    pub fn tree(&self) -> &Path {
        &self.tree
    }

    /// Makes the copy equal to the working copy.
    ///
    /// # Errors
    /// If a file cannot be copied.
    pub fn reset(&self) -> Result<()> {
        let listed = self
            .original
            .read(&["git", "ls-files", "-co", "--exclude-standard", "-z"])?;
        let files = listed.split_terminator('\0').map(Path::new);
        let files: BTreeSet<&Path> = files.filter(|file| root().join(file).is_file()).collect();
        // A module that has moved would be found twice.
        for file in self.shell.read(&["find", ".", "-name", "*.rs"])?.lines() {
            if !files.contains(Path::new(file).strip_prefix(".")?) {
                fs::remove_file(self.tree.join(file))?;
            }
        }
        for file in files {
            copy_if_changed(&root().join(file), &self.tree.join(file))
                .with_context(|| format!("cannot copy {}", file.display()))?;
        }
        Ok(())
    }

    /// Runs a subcommand of cargo on the simulator.
    ///
    /// # Errors
    /// If it fails.
    pub fn cargo(&self, subcommand: &str, arguments: &[&str]) -> Result<()> {
        let packages = layers::packages().chain(PACKAGES.map(String::from));
        let units = packages.map(|package| format!("--config=profile.dev.package.{package}.codegen-units=256"));
        let units: Vec<String> = units.collect();
        let mut words = vec!["cargo", subcommand, "--package=sim", "--package=scenarios"];
        words.extend(["--package=features", "--features=scenarios/sim"]);
        // Other builds omit openraft's validation of its own state, which is slow.
        words.push("--config=profile.dev.package.validit.debug-assertions=true");
        words.extend(units.iter().map(String::as_str));
        words.extend(arguments);
        self.shell
            .with("CARGO_INCREMENTAL", "1")
            .without("RUSTC_WORKSPACE_WRAPPER")
            .run(&words)
    }

    /// The simulator that was built with this profile.
    #[must_use]
    pub fn simulator(&self, profile: &str) -> PathBuf {
        let directory = if profile == "dev" { "debug" } else { profile };
        self.target.join(directory).join("sim")
    }

    /// Builds one optimised simulator that has bugs behind [switches]. Returns its path, and the names of the bugs that it has.
    ///
    /// # Errors
    /// If a patch does not apply, or the build fails.
    pub fn build_with_switches(&self, bugs: &[Bug]) -> Result<(PathBuf, BTreeSet<String>)> {
        self.reset()?;
        let switched = switches::install(&self.original, &self.tree, bugs)?;
        let shell = self.shell.without("RUSTC_WORKSPACE_WRAPPER");
        let build = ["cargo", "build", "--quiet", "--profile=sim", "--package=scenarios"];
        shell.run(&[&build[..], &["--features=sim,quiet", "--bin=sim"]].concat())?;
        Ok((self.simulator("sim"), switched))
    }
}

/// A changed file gets a new modification time, and only a changed one: cargo recompiles by that time.
fn copy_if_changed(from: &Path, to: &Path) -> io::Result<()> {
    let content = fs::read(from)?;
    if fs::read(to).is_ok_and(|copied| copied == content) {
        return Ok(());
    }
    fs::create_dir_all(to.parent().expect("it is in the copy"))?;
    fs::write(to, content)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())
}
