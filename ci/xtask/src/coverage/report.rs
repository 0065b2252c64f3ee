//! The report of a measurement: totals per crate, and the code that `swarm` reaches rarely or never.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::Result;

use super::crates;
use super::list::RARE;
use super::profile::Executed;
use super::source::{Source, is_in_crate};

/// The number of scenarios or tests that are named for one function or branch.
const EXAMPLES: usize = 3;

/// What a scenario or a module of tests reaches, as positions in a [`Source`].
pub(super) struct Reach {
    name: String,
    pub(super) functions: BTreeSet<usize>,
    pub(super) branches: BTreeSet<usize>,
}

impl Reach {
    pub(super) fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            functions: BTreeSet::new(),
            branches: BTreeSet::new(),
        }
    }
}

/// The result of a measurement.
pub(super) struct Report<'a> {
    pub(super) source: &'a Source,
    pub(super) swarm_seeds: usize,
    /// What all seeds of `swarm` together execute.
    pub(super) executed: Executed,
    /// For each function of `source`, the number of seeds of `swarm` that reach it.
    pub(super) seeds: Vec<u64>,
    pub(super) others: Vec<Reach>,
}

impl Report<'_> {
    /// The number of seeds that reach each function of some crates.
    pub(super) fn seeds_by_name(&self, directories: &[&str]) -> BTreeMap<String, u64> {
        let mut by_name = BTreeMap::new();
        for (function, seeds) in self.source.functions.iter().zip(&self.seeds) {
            if directories.iter().any(|within| is_in_crate(&function.file, within)) {
                // Functions in different blocks of one function can share a name. Neither may hide the other.
                let least = by_name.entry(function.to_string()).or_insert(*seeds);
                *least = (*least).min(*seeds);
            }
        }
        by_name
    }

    /// A table with one row per crate.
    pub(super) fn totals(&self) -> Result<String> {
        let mut text = format!("Not executed by {} seeds of `swarm`:\n\n", self.swarm_seeds);
        writeln!(
            text,
            "| crate | functions | error branches | lines |\n|---|---|---|---|"
        )?;
        for directory in crates() {
            let functions = self.source.functions.iter().zip(&self.seeds);
            let functions = functions.filter(|(function, _)| is_in_crate(&function.file, directory));
            let functions = missed(functions.map(|(_, seeds)| *seeds > 0));
            let branches = self.source.branches.iter();
            let branches = branches.filter(|branch| is_in_crate(&branch.file, directory));
            let branches = missed(branches.map(|branch| self.executed.is_executed(&branch.file, branch.line)));
            let (executed, lines) = self.executed.totals(directory);
            let missed_lines = lines - executed;
            writeln!(
                text,
                "| {directory} | {functions} | {branches} | {missed_lines} of {lines} |"
            )?;
        }
        Ok(text)
    }

    /// The whole report, in Markdown.
    pub(super) fn text(&self) -> Result<String> {
        let mut text = format!("# Coverage\n\nSee `cargo xtask coverage --help`.\n\n{}", self.totals()?);
        writeln!(text, "\n## Functions that fewer than {RARE} seeds reach\n")?;
        writeln!(
            text,
            "| place | function | seeds | also reached by |\n|---|---|---|---|"
        )?;
        for (position, function) in self.source.functions.iter().enumerate() {
            let seeds = self.seeds[position];
            if seeds < RARE {
                let (file, line, name) = (&function.file, function.lines.start(), &function.name);
                let others = self.examples(|reach| reach.functions.contains(&position));
                writeln!(text, "| {file}:{line} | `{name}` | {seeds} | {others} |")?;
            }
        }
        writeln!(text, "\n## Error branches that no seed reaches\n")?;
        writeln!(text, "| place | function | error | reached by |\n|---|---|---|---|")?;
        for (position, branch) in self.source.branches.iter().enumerate() {
            let (file, line, function, error) = (&branch.file, branch.line, &branch.function, &branch.error);
            if !self.executed.is_executed(file, line) {
                let others = self.examples(|reach| reach.branches.contains(&position));
                writeln!(text, "| {file}:{line} | `{function}` | `{error}` | {others} |")?;
            }
        }
        Ok(text)
    }

    /// Names some of the other scenarios and tests that reach a piece of code.
    fn examples(&self, reaches: impl Fn(&Reach) -> bool) -> String {
        let others = self.others.iter().filter(|reach| reaches(reach));
        let names: Vec<&str> = others.take(EXAMPLES).map(|reach| reach.name.as_str()).collect();
        names.join(", ")
    }
}

/// Counts what was not executed, as in `2 of 10`.
fn missed(is_executed: impl Iterator<Item = bool> + Clone) -> String {
    let missed = is_executed.clone().filter(|is_executed| !is_executed).count();
    format!("{missed} of {}", is_executed.count())
}
