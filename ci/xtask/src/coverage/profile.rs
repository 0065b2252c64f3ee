//! Reads the executed lines and functions from LLVM's profiles of instrumented programs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::crates;
use super::source::{Source, is_in_crate};
use crate::shell::{Shell, word};

/// The programs of LLVM that read profiles.
pub(super) struct Llvm {
    shell: Shell,
    profdata: String,
    cov: String,
}

impl Llvm {
    /// Installs them if the machine has none that can read the compiler's profiles.
    pub(super) fn find(shell: &Shell) -> Result<Self> {
        let program = |name: &str| anyhow::Ok(shell.read(&["ci/build/llvm", name])?.trim_end().to_owned());
        Ok(Self {
            shell: shell.clone(),
            profdata: program("llvm-profdata")?,
            cov: program("llvm-cov")?,
        })
    }

    /// Writes the sum of some profiles, without the functions that none of them has executed.
    pub(super) fn merge<'a>(&self, profiles: impl IntoIterator<Item = &'a Path>, sum: &Path) -> Result<()> {
        let inputs: Vec<&str> = profiles.into_iter().map(word).collect::<Result<_>>()?;
        let command = [&self.profdata, "merge", "--sparse", "--output", word(sum)?];
        self.shell.run(&[&command, &inputs[..]].concat())
    }

    /// Reads a profile that [`Llvm::merge`] has written.
    pub(super) fn read(&self, path: &Path) -> Result<Profile> {
        let symbols = self.shell.read(&[&self.profdata, "show", "--covered", word(path)?])?;
        Ok(Profile {
            path: path.to_owned(),
            symbols,
        })
    }

    /// The code of `program`, with what these profiles have executed.
    pub(super) fn executed<'a>(
        &self,
        program: &Path,
        profiles: impl IntoIterator<Item = &'a Path>,
    ) -> Result<Executed> {
        let sum = tempfile::NamedTempFile::new()?;
        self.merge(profiles, sum.path())?;
        let command = [&self.cov, "export", "--format=lcov", "--instr-profile"];
        let files = [word(sum.path())?, word(program)?];
        Executed::parse(&self.shell.read(&[&command[..], &files].concat())?)
    }
}

/// The profile of one run.
pub(super) struct Profile {
    pub(super) path: PathBuf,
    /// The symbols that it has executed, one per line.
    pub(super) symbols: String,
}

/// The instrumented code of a program, and which of it was executed.
#[derive(Default)]
pub(super) struct Executed {
    files: BTreeMap<String, File>,
}

#[derive(Default)]
struct File {
    /// For each line with code, whether it was executed.
    lines: BTreeMap<usize, bool>,
    /// The first line of each symbol: a closure, the body of an `async fn`, or one instance of a function.
    symbols: BTreeMap<String, usize>,
    executed_symbols: Vec<String>,
}

impl Executed {
    /// Reads the files of the measured crates from a report in the format of lcov.
    pub(super) fn parse(report: &str) -> Result<Self> {
        let mut files: BTreeMap<String, File> = BTreeMap::new();
        let mut current = None;
        for line in report.lines() {
            let (key, value) = line.split_once(':').unwrap_or_default();
            let pair = || value.split_once(',').with_context(|| format!("invalid line `{line}`"));
            match (key, &mut current) {
                ("SF", _) => {
                    let start = crates().find_map(|directory| value.rfind(&format!("{directory}/src/")));
                    current = start.map(|start| files.entry(value[start..].to_owned()).or_default());
                }
                ("DA", Some(file)) => {
                    let (number, count) = pair()?;
                    file.lines.insert(number.parse()?, count != "0");
                }
                ("FN", Some(file)) => {
                    let (number, symbol) = pair()?;
                    file.symbols.insert(symbol.to_owned(), number.parse()?);
                }
                ("FNDA", Some(file)) => {
                    let (count, symbol) = pair()?;
                    if count != "0" {
                        file.executed_symbols.push(symbol.to_owned());
                    }
                }
                _ => {}
            }
        }
        Ok(Self { files })
    }

    /// A line that is not in the program was not executed: the compiler omits some functions that nothing calls.
    pub(super) fn is_executed(&self, file: &str, line: usize) -> bool {
        self.files.get(file).and_then(|file| file.lines.get(&line)) == Some(&true)
    }

    /// The number of executed lines of a crate, and of all its lines.
    pub(super) fn totals(&self, directory: &str) -> (usize, usize) {
        let files = self.files.iter().filter(|(name, _)| is_in_crate(name, directory));
        let lines = files.flat_map(|(_, file)| file.lines.values());
        (lines.clone().filter(|executed| **executed).count(), lines.count())
    }

    /// The executed symbols, one per line.
    pub(super) fn symbols(&self) -> String {
        let symbols = self.files.values().flat_map(|file| &file.executed_symbols);
        symbols.flat_map(|symbol| [symbol, "\n"]).collect()
    }

    /// The executed error branches, as positions in `source`.
    pub(super) fn branches(&self, source: &Source) -> BTreeSet<usize> {
        let branches = source.branches.iter().enumerate();
        let executed = branches.filter(|(_, branch)| self.is_executed(&branch.file, branch.line));
        executed.map(|(position, _)| position).collect()
    }

    /// Attributes the symbols to the functions of `source`. Those that macros have generated belong to none.
    pub(super) fn functions(&self, source: &Source) -> Functions {
        let mut functions = BTreeMap::new();
        for (name, file) in &self.files {
            for (symbol, line) in &file.symbols {
                if let Some(function) = source.function_at(name, *line) {
                    functions.insert(symbol.clone(), function);
                }
            }
        }
        Functions(functions)
    }
}

/// The function of each symbol, as a position in a [`Source`].
pub(super) struct Functions(BTreeMap<String, usize>);

impl Functions {
    /// The functions of these symbols, which are given one per line.
    pub(super) fn of(&self, symbols: &str) -> BTreeSet<usize> {
        let functions = symbols.lines().filter_map(|symbol| self.0.get(symbol));
        functions.copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_without_the_files_of_other_crates() {
        let report =
            "SF:/src/node/src/a.rs\nDA:1,10\nDA:3,0\nend_of_record\nSF:/src/sim/src/b.rs\nDA:1,5\nend_of_record\n";
        let executed = Executed::parse(report).unwrap();
        let lines = [1, 2, 3].map(|line| executed.is_executed("node/src/a.rs", line));
        assert_eq!(lines, [true, false, false]);
        assert_eq!(executed.totals("node"), (1, 2));
        assert_eq!(executed.totals("node/model"), (0, 0));
    }

    #[test]
    fn a_function_is_executed_if_one_of_its_instances_is() {
        let mut source = Source::default();
        let text = "derive!();\nfn generic<T>() {}\nfn unused() {}";
        source.add_file("node/src/a.rs", text).unwrap();
        let report = "SF:/src/node/src/a.rs\nFN:1,derived\nFN:2,for_u8\nFN:2,for_u16\nFN:3,unused\n\
            FNDA:1,derived\nFNDA:0,for_u8\nFNDA:7,for_u16\nFNDA:0,unused\nend_of_record\n";
        let executed = Executed::parse(report).unwrap();
        assert_eq!(executed.functions(&source).of(&executed.symbols()), [0].into());
    }
}
