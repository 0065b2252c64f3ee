//! Decides which steps run. By default they are the same for every commit.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::shell::{Shell, UsageError};
use crate::step::{Level, Step};

/// Which steps to run.
pub enum Selection {
    /// Steps of the gate.
    Gate {
        /// The first one.
        from: Option<String>,
        /// Which of them.
        scope: Scope,
    },
    /// The steps with these names.
    Named(Vec<String>),
}

/// The extent of a run of the gate.
pub enum Scope {
    /// The default steps.
    Default,
    /// Also the steps that have one of these files as an input.
    Changed(Vec<String>),
    /// All steps.
    Full,
}

impl Scope {
    /// The files of the working copy that differ from a revision.
    ///
    /// # Errors
    /// If git fails, or does not know the revision.
    pub fn since(shell: &Shell, revision: &str) -> Result<Self> {
        let diff = ["git", "diff", "--name-only", "--no-renames", "-z", "--end-of-options"];
        let tracked = shell.read(&[&diff[..], &[revision, "--"]].concat())?;
        let files = tracked + &shell.read(&["git", "ls-files", "--others", "--exclude-standard", "-z"])?;
        Ok(Self::Changed(files.split_terminator('\0').map(String::from).collect()))
    }

    fn includes(&self, step: &Step) -> bool {
        let is_input = |file: &String| step.inputs.iter().any(|input| file.starts_with(input));
        match (step.level, self) {
            (Level::Default, _) | (Level::Full, Self::Full) => true,
            (Level::Full, Self::Changed(files)) => files.iter().any(is_input),
            (Level::Full, Self::Default) | (Level::ByName, _) => false,
        }
    }
}

/// The selected steps and their prerequisites, in the order of the table.
///
/// # Errors
/// If a name is not in the table.
pub fn select(table: &[Step], selection: &Selection) -> Result<Vec<Step>, UsageError> {
    let position = |name: &String| {
        let position = table.iter().position(|step| step.name == name);
        position.ok_or_else(|| UsageError(format!("there is no step `{name}`: see `cargo xtask ci --list`")))
    };
    let mut wanted = BTreeSet::new();
    match selection {
        Selection::Gate { from, scope } => {
            let rest = table[from.as_ref().map_or(Ok(0), position)?..].iter();
            wanted.extend(rest.filter(|step| scope.includes(step)).map(|step| step.name));
        }
        Selection::Named(names) => {
            for name in names {
                wanted.insert(table[position(name)?].name);
            }
        }
    }
    for step in table.iter().rev() {
        if wanted.contains(step.name) {
            wanted.extend(step.needs);
        }
    }
    let selected = table.iter().filter(|step| wanted.contains(step.name));
    Ok(selected.copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(selection: Selection) -> Result<String, UsageError> {
        let step = |name| Step::new(name, "", |_| Ok(()));
        let table = [
            step("a"),
            step("b").needs(&["a"]),
            step("part").only_by_name(),
            step("c").only_in_full(&["src/c/"]),
            step("d").needs(&["b"]).after(&["c"]).only_in_full(&[]),
            step("e").needs(&["d"]).only_in_full(&["docs/e.md"]),
        ];
        Ok(select(&table, &selection)?.iter().map(|step| step.name).collect())
    }

    #[test]
    fn a_selection_includes_its_prerequisites_in_the_order_of_the_table() {
        let named = |names: [&str; 2]| selected(Selection::Named(names.map(String::from).into()));
        let from = |name: Option<&str>| {
            let (from, scope) = (name.map(String::from), Scope::Full);
            selected(Selection::Gate { from, scope })
        };
        assert_eq!(from(None).unwrap(), "abcde");
        assert_eq!(named(["d", "part"]).unwrap(), "abpartd");
        assert_eq!(from(Some("d")).unwrap(), "abde");
        assert!(named(["a", "x"]).unwrap_err().0.contains("`x`"));
        assert!(from(Some("x")).is_err());
    }

    #[test]
    fn the_gate_runs_the_default_steps_and_on_request_those_whose_files_have_changed() {
        let changed = |file: &str| Scope::Changed(vec![file.to_owned()]);
        for (scope, expected) in [
            (Scope::Default, "ab"),
            (changed("README.md"), "ab"),
            (changed("src/c/run"), "abc"),
            (changed("docs/e.md"), "abde"),
        ] {
            assert_eq!(selected(Selection::Gate { from: None, scope }).unwrap(), expected);
        }
    }

    #[test]
    fn changes_are_those_of_later_commits_and_of_the_working_copy() {
        let directory = tempfile::tempdir().unwrap();
        let shell = Shell::default().within(directory.path());
        for file in ["a", "b", "c"] {
            let script =
                format!("git init -q; touch {file}; git add .; git -c user.name=a -c user.email=a commit -qm {file}");
            shell.run(&["sh", "-ec", &script]).unwrap();
        }
        shell.run(&["touch", "new"]).unwrap();
        let scope = Scope::since(&shell, "HEAD~2").unwrap();
        assert!(matches!(scope, Scope::Changed(files) if files == ["b", "c", "new"]));
        assert!(Scope::since(&shell, "unknown").is_err());
    }
}
