//! The seeded bugs in `scenarios/planted/`, and the headers of their patches.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::shell::root;

/// Where the patches are.
pub const DIRECTORY: &str = "scenarios/planted";

/// A patch that adds a bug.
#[derive(Clone, Debug)]
pub struct Bug {
    /// The name of the file, without `.patch`.
    pub name: String,
    /// Its path.
    pub patch: PathBuf,
    /// The scenario that must find it, optionally followed by arguments of the sweep (`# scenario:`).
    pub scenario: String,
    /// The properties that it may violate (`# property:`, with commas).
    pub properties: Vec<String>,
    /// The regression test that must fail (`# test:`), if it reverts a fix. It then has no scenario or properties.
    pub test: String,
    /// The entries of the corpus that must fail (`# corpus:`, once for each), if it reverts a fix.
    pub entries: Vec<String>,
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

    /// The bugs that revert a fix, and that a regression test or an entry of the corpus must find.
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
        let entries: Vec<String> = values("# corpus:").map(String::from).collect();
        ensure!(
            scenario.is_empty() != (test.is_empty() && entries.is_empty()),
            "it must name either a scenario, or a test or corpus entry"
        );
        let properties = values("# property:")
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
            entries,
            files: values("+++ b/").map(String::from).collect(),
        })
    }

    /// Whether a violation of this property counts as finding the bug.
    #[must_use]
    pub fn may_violate(&self, property: &str) -> bool {
        self.properties.iter().any(|listed| listed == property)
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
        let parsed = bug("b", "# scenario: swarm\n# property: one, two\n# property: three").unwrap();
        assert_eq!(parsed.properties, ["one", "two", "three"]);
        assert_eq!(parsed.files, ["node/src/a.rs"]);
        assert!(bug("b", "# scenario: swarm\n# property:").is_err());
        assert!(bug("b", "# property: one").is_err());
        assert_eq!(bug("b", "# test: it_works").unwrap().test, "it_works");
        assert_eq!(
            bug("b", "# corpus: a-1\n# corpus: a-2").unwrap().entries,
            ["a-1", "a-2"]
        );
        assert!(bug("b", "# scenario: swarm\n# property: one\n# test: it_works").is_err());
    }
}
