//! Collects LLVM's profiles of instrumented programs, and reads the executed lines from them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::layers::LAYERS;
use crate::shell::{Shell, word};

/// The sum of the profiles of all programs that run in one shell.
pub(super) struct Profile {
    pub(super) shell: Shell,
    directory: TempDir,
}

impl Profile {
    pub(super) fn new(shell: &Shell, parent: &Path) -> Result<Self> {
        let directory = tempfile::tempdir_in(parent)?;
        // With `%m`, processes add their counters to one file.
        let shell = shell.with("LLVM_PROFILE_FILE", directory.path().join("%m.profraw"));
        Ok(Self { shell, directory })
    }

    /// The lines of `program`, with what has been executed so far.
    pub(super) fn lines(&self, program: &Path) -> Result<Lines> {
        let raw = fs::read_dir(self.directory.path())?.map(|entry| Ok(entry?.path()));
        let raw: Vec<PathBuf> = raw.collect::<Result<_>>()?;
        let merged = self.directory.path().join("merged");
        let (merge, export) = (self.tool("llvm-profdata")?, self.tool("llvm-cov")?);
        let mut words = vec![merge.as_str(), "merge", "--sparse", "--output", word(&merged)?];
        words.extend(raw.iter().map(|path| word(path)).collect::<Result<Vec<_>>>()?);
        self.shell.run(&words)?;
        let options = ["export", "--format=lcov", "--skip-functions", "--instr-profile"];
        let words = [&[export.as_str()], &options[..], &[word(&merged)?, word(program)?]].concat();
        let lines = Lines::parse(&self.shell.read(&words)?)?;
        ensure!(lines.totals().1 > 0, "{} has no instrumented lines", program.display());
        Ok(lines)
    }

    /// The path of a program of LLVM. Versions before 19 cannot read the profiles.
    fn tool(&self, name: &str) -> Result<String> {
        let candidates =
            format!("\"$(rustc --print sysroot)\"/lib/rustlib/*/bin/{name} {name}-22 {name}-21 {name}-20 {name}-19");
        let search = format!("for tool in {candidates}; do command -v \"$tool\"; done");
        let (_, found) = self.shell.capture(&["sh", "-c", &search])?;
        let found = found.lines().next().map(str::to_owned);
        found.with_context(|| format!("{name} 19 or later is missing; run `rustup component add llvm-tools`"))
    }
}

/// For each file and each of its lines with code, whether it was executed.
pub(super) struct Lines(BTreeMap<String, BTreeMap<usize, bool>>);

impl Lines {
    /// Reads the files of `node` and its layers from a report in the format of lcov.
    fn parse(report: &str) -> Result<Self> {
        let mut files: BTreeMap<String, BTreeMap<usize, bool>> = BTreeMap::new();
        let mut current = None;
        for line in report.lines() {
            if let Some(path) = line.strip_prefix("SF:") {
                let mut crates = LAYERS.iter().chain(&["node"]);
                let start = crates.find_map(|directory| path.rfind(&format!("{directory}/src/")));
                let file = start.map(|start| path[start..].to_owned());
                current = file.map(|file| files.entry(file).or_default());
            } else if let (Some(lines), Some(counter)) = (&mut current, line.strip_prefix("DA:")) {
                let (number, count) = counter
                    .split_once(',')
                    .with_context(|| format!("invalid line `{line}`"))?;
                lines.insert(number.parse()?, count != "0");
            }
        }
        Ok(Self(files))
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// `None` if the program has no code on that line.
    pub(super) fn is_executed(&self, file: &str, line: usize) -> Option<bool> {
        self.0.get(file)?.get(&line).copied()
    }

    /// The number of executed lines, and of all lines.
    pub(super) fn totals(&self) -> (usize, usize) {
        let lines = || self.0.values().flat_map(BTreeMap::values);
        (lines().filter(|executed| **executed).count(), lines().count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_without_the_files_of_other_crates() {
        let report =
            "SF:/src/node/src/a.rs\nDA:1,10\nDA:3,0\nend_of_record\nSF:/src/sim/src/b.rs\nDA:1,5\nend_of_record\n";
        let lines = Lines::parse(report).unwrap();
        let executed = [1, 2, 3].map(|line| lines.is_executed("node/src/a.rs", line));
        assert_eq!(executed, [Some(true), None, Some(false)]);
        assert_eq!(lines.totals(), (1, 2));
    }
}
