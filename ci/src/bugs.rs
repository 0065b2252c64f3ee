//! The seeded bugs in `scenarios/planted/`: their patches, and the table of how soon each is found.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::shell::root;

/// Where the patches are.
pub const DIRECTORY: &str = "scenarios/planted";

/// The file with the table.
pub const TABLE: &str = "scenarios/planted/README.md";

/// A patch that adds a bug.
#[derive(Clone, Debug)]
pub struct Bug {
    /// The name of the file, without `.patch`.
    pub name: String,
    /// Its path.
    pub patch: PathBuf,
    /// The scenario that must find it, optionally followed by arguments of the sweep (`# scenario:`).
    pub scenario: String,
    /// The properties that it may violate (`# property:` or `# law:`, with commas).
    pub properties: Vec<String>,
    /// The regression test that must fail (`# test:`), if it reverts a fix. It then has no scenario or properties.
    pub test: String,
    /// The files that it changes.
    pub files: Vec<String>,
}

impl Bug {
    /// All bugs that the simulator must find, ordered by file name.
    ///
    /// # Errors
    /// If a patch cannot be read, or its header is incomplete.
    pub fn all() -> Result<Vec<Self>> {
        Self::in_directory(&root().join(DIRECTORY))
    }

    /// The known misses: bugs that it does not find yet.
    ///
    /// # Errors
    /// As [`Bug::all`].
    pub fn missed() -> Result<Vec<Self>> {
        Self::in_directory(&root().join(DIRECTORY).join("missed"))
    }

    /// The bugs that revert a fix, and that a regression test must find.
    ///
    /// # Errors
    /// As [`Bug::all`].
    pub fn reverts() -> Result<Vec<Self>> {
        Self::in_directory(&root().join(DIRECTORY).join("reverts"))
    }

    fn in_directory(directory: &Path) -> Result<Vec<Self>> {
        let mut bugs = Vec::new();
        for entry in fs::read_dir(directory)? {
            let patch = entry?.path();
            if patch.extension().is_some_and(|extension| extension == "patch") {
                let bug = Self::parse(&patch, &fs::read_to_string(&patch)?);
                bugs.push(bug.with_context(|| patch.display().to_string())?);
            }
        }
        bugs.sort_by(|a, b| a.patch.cmp(&b.patch));
        Ok(bugs)
    }

    fn parse(patch: &Path, text: &str) -> Result<Self> {
        let values = |prefix| {
            text.lines()
                .filter_map(move |line| line.strip_prefix(prefix))
                .map(str::trim)
        };
        let [scenario, test] = ["# scenario:", "# test:"].map(|key| values(key).next().unwrap_or_default());
        ensure!(
            scenario.is_empty() != test.is_empty(),
            "it must name either a scenario or a test"
        );
        let lists = values("# property:").chain(values("# law:"));
        let properties = lists
            .flat_map(|list| list.split([',', ' ']))
            .filter(|name| !name.is_empty());
        let properties: Vec<String> = properties.map(String::from).collect();
        ensure!(scenario.is_empty() || !properties.is_empty(), "it names no property");
        Ok(Self {
            name: patch.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            patch: patch.to_owned(),
            scenario: scenario.to_owned(),
            properties,
            test: test.to_owned(),
            files: values("+++ b/").map(String::from).collect(),
        })
    }

    /// Whether a violation of this property counts as finding the bug.
    #[must_use]
    pub fn may_violate(&self, property: &str) -> bool {
        self.properties.iter().any(|listed| listed == property)
    }
}

/// A row of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct Row<'a> {
    /// The scenario that found the bug.
    pub scenario: &'a str,
    /// The first seed that did.
    pub seed: u64,
    /// The property that was violated.
    pub property: &'a str,
}

/// The text of [`TABLE`].
pub struct Table(String);

impl Table {
    /// Reads the file.
    ///
    /// # Errors
    /// If that fails.
    pub fn load() -> Result<Self> {
        Ok(Self(fs::read_to_string(root().join(TABLE))?))
    }

    /// Writes the file, with a new [summary](Table::summary).
    ///
    /// # Errors
    /// If that fails, or the file has no summary.
    pub fn store(&self, bugs: &[Bug]) -> Result<()> {
        let is_summary = |line: &&str| line.starts_with("All ") && line.contains(" are found within ");
        let line = self.0.lines().find(is_summary).context("the table has no summary")?;
        let end = line.find(" seeds").context("the summary has no number of seeds")? + " seeds".len();
        let text = self.0.replacen(&line[..end], &self.summary(bugs), 1);
        Ok(fs::write(root().join(TABLE), text)?)
    }

    /// The first line for a bug. Later tables of the file name some bugs, too.
    fn line(&self, bug: &str) -> Option<&str> {
        self.0.lines().find(|line| line.starts_with(&format!("| {bug} |")))
    }

    /// Whether a bug is listed as a known miss.
    #[must_use]
    pub fn lists_as_missed(&self, bug: &str) -> bool {
        self.line(bug).is_some_and(|line| line.contains("| known miss |"))
    }

    /// The row of a bug, if it has a valid one.
    #[must_use]
    pub fn row(&self, bug: &str) -> Option<Row<'_>> {
        let cells: Vec<&str> = self.line(bug)?.split('|').map(str::trim).collect();
        let ["", _, scenario, seed, property, ""] = cells[..] else {
            return None;
        };
        Some(Row {
            scenario,
            seed: seed.parse().ok()?,
            property,
        })
    }

    /// Replaces the row of a bug, or adds it at the end of the table.
    pub fn set(&mut self, bug: &str, row: &Row<'_>) {
        let new = format!("| {bug} | {} | {} | {} |", row.scenario, row.seed, row.property);
        let rows = self.0.lines().skip_while(|line| !line.starts_with('|'));
        let last = rows.take_while(|line| line.starts_with('|')).last().unwrap_or_default();
        self.0 = match self.line(bug) {
            Some(old) => self.0.replacen(old, &new, 1),
            None => self.0.replacen(last, &format!("{last}\n{new}"), 1),
        };
    }

    /// The sentence that belongs above the table.
    #[must_use]
    pub fn summary(&self, bugs: &[Bug]) -> String {
        let seeds = bugs
            .iter()
            .filter_map(|bug| self.row(&bug.name))
            .map(|row| row.seed + 1);
        format!("All {} are found within {} seeds", bugs.len(), seeds.max().unwrap_or(0))
    }

    /// Where the table disagrees with the patches.
    #[must_use]
    pub fn problems(&self, bugs: &[Bug]) -> Vec<String> {
        let is_listed = |bug: &Bug| {
            let row = self.row(&bug.name);
            row.is_some_and(|row| row.scenario == bug.scenario && bug.may_violate(row.property))
        };
        let unlisted = bugs.iter().filter(|bug| !is_listed(bug));
        let problem = |bug: &Bug| format!("{} is not in {TABLE}, or its row differs from its header", bug.name);
        let mut problems: Vec<String> = unlisted.map(problem).collect();
        let summary = self.summary(bugs);
        if !self.0.contains(&summary) {
            problems.push(format!("{TABLE} lacks the sentence: {summary}"));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bug(name: &str, header: &str) -> Result<Bug> {
        let text = format!("{header}\n\n--- a/node/src/a.rs\n+++ b/node/src/a.rs\n");
        Bug::parse(Path::new(&format!("{name}.patch")), &text)
    }

    #[test]
    fn a_header_needs_a_scenario_and_a_property_or_a_test() {
        let parsed = bug("b", "# scenario: swarm\n# law: one, two\n# property: three").unwrap();
        assert_eq!(parsed.properties, ["three", "one", "two"]);
        assert_eq!(parsed.files, ["node/src/a.rs"]);
        assert!(bug("b", "# scenario: swarm\n# property:").is_err());
        assert!(bug("b", "# property: one").is_err());
        assert_eq!(bug("b", "# test: it_works").unwrap().test, "it_works");
        assert!(bug("b", "# scenario: swarm\n# property: one\n# test: it_works").is_err());
    }

    #[test]
    fn the_table_must_agree_with_the_headers() {
        let bugs = ["a", "b"].map(|name| bug(name, "# scenario: swarm\n# property: one").unwrap());
        let mut table =
            Table("All 2 are found within 8 seeds.\n\n| bug |\n| a | swarm | 7 | two |\n\n| a | other |\n".into());
        assert_eq!(table.problems(&bugs).len(), 2);
        let row = |seed| Row {
            scenario: "swarm",
            seed,
            property: "one",
        };
        table.set("a", &row(7));
        table.set("b", &row(0));
        assert!(
            table
                .0
                .ends_with("| a | swarm | 7 | one |\n| b | swarm | 0 | one |\n\n| a | other |\n")
        );
        assert_eq!(table.problems(&bugs), [""; 0]);
        table.set("b", &row(9));
        assert!(table.problems(&bugs)[0].ends_with("All 2 are found within 10 seeds"));
    }
}
