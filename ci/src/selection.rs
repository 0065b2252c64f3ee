//! Decides which steps run. The gate runs its core, the steps whose own files have changed, and one other group.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::shell::{Shell, UsageError};
use crate::step::{Group, Step};

/// Without `--since`, the commits of so many seconds before the last one count as changes.
const RECENT_S: u64 = 24 * 60 * 60;

/// Which steps to run.
pub enum Selection {
    /// Steps of the gate.
    Gate {
        /// The first one.
        from: Option<String>,
        /// `None` selects all.
        rotation: Option<Rotation>,
    },
    /// The steps with these names.
    Named(Vec<String>),
}

/// What decides on the steps outside of the core.
pub struct Rotation {
    /// The group whose turn it is.
    pub group: Group,
    /// The files that have changed.
    pub changed: Vec<String>,
}

impl Rotation {
    /// That of the working copy, with the changes since a revision. If the history has none that is old enough, all files count.
    ///
    /// # Errors
    /// If git fails, or does not know the revision.
    pub fn of(shell: &Shell, since: Option<&str>) -> Result<Self> {
        let git = |words: &[&str]| shell.read(&[&["git"], words].concat());
        let base = match since {
            Some(revision) => revision.to_owned(),
            None => {
                let last: u64 = git(&["log", "-1", "--format=%ct"])?.trim().parse()?;
                let before = format!("--min-age={}", last.saturating_sub(RECENT_S));
                git(&["rev-list", "-1", &before, "HEAD"])?
            }
        };
        let tracked = match base.trim() {
            "" => git(&["ls-files", "-z"])?,
            base => git(&[
                "diff",
                "--name-only",
                "--no-renames",
                "-z",
                "--end-of-options",
                base,
                "--",
            ])?,
        };
        let files = tracked + &git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
        let commits: usize = git(&["rev-list", "--count", "HEAD"])?.trim().parse()?;
        Ok(Self {
            group: Group::ROTATING[commits % Group::ROTATING.len()],
            changed: files.split_terminator('\0').map(String::from).collect(),
        })
    }

    fn includes(&self, step: &Step) -> bool {
        let has_changed = |input: &&str| self.changed.iter().any(|file| file.starts_with(input));
        [Group::Core, self.group].contains(&step.group) || step.inputs.iter().any(has_changed)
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
        Selection::Gate { from, rotation } => {
            let rest = table[from.as_ref().map_or(Ok(0), position)?..].iter();
            let is_due =
                |step: &&Step| step.group != Group::ByName && rotation.as_ref().is_none_or(|it| it.includes(step));
            wanted.extend(rest.filter(is_due).map(|step| step.name));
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
            step("c").of(Group::Clients, &["ci/c/"]),
            step("d").needs(&["b"]).after(&["c"]).of(Group::Engines, &[]),
            step("e").needs(&["d"]).of(Group::Backends, &["docs/e.md"]),
        ];
        Ok(select(&table, &selection)?.iter().map(|step| step.name).collect())
    }

    #[test]
    fn a_selection_includes_its_prerequisites_in_the_order_of_the_table() {
        let named = |names: [&str; 2]| selected(Selection::Named(names.map(String::from).into()));
        let from = |name: Option<&str>| {
            let (from, rotation) = (name.map(String::from), None);
            selected(Selection::Gate { from, rotation })
        };
        assert_eq!(from(None).unwrap(), "abcde");
        assert_eq!(named(["d", "part"]).unwrap(), "abpartd");
        assert_eq!(from(Some("d")).unwrap(), "abde");
        assert!(named(["a", "x"]).unwrap_err().0.contains("`x`"));
        assert!(from(Some("x")).is_err());
    }

    #[test]
    fn the_gate_runs_the_core_one_group_and_what_has_changed() {
        for (group, changed, expected) in [
            (Group::Deployment, "README.md", "ab"),
            (Group::Clients, "README.md", "abc"),
            (Group::Engines, "ci/c/run", "abcd"),
            (Group::Deployment, "docs/e.md", "abde"),
        ] {
            let changed = vec![changed.to_owned()];
            let rotation = Some(Rotation { group, changed });
            assert_eq!(selected(Selection::Gate { from: None, rotation }).unwrap(), expected);
        }
    }

    #[test]
    fn changes_are_those_of_the_last_day_of_commits_and_of_the_working_copy() {
        let directory = tempfile::tempdir().unwrap();
        let shell = Shell::default().within(directory.path());
        let commit = |file: &str, hour: u64| {
            let script =
                format!("git init -q; touch {file}; git add .; git -c user.name=a -c user.email=a commit -qm {file}");
            let shell = shell.with("GIT_COMMITTER_DATE", format!("@{} +0000", 1_000_000_000 + hour * 3600));
            shell.run(&["sh", "-ec", &script]).unwrap();
            Rotation::of(&shell, None).unwrap()
        };
        let rotations = [commit("a", 0), commit("b", 20), commit("c", 30), commit("d", 60)];
        assert_eq!(
            rotations.each_ref().map(|it| it.changed.concat()),
            ["a", "ab", "bc", "d"]
        );
        assert!(
            Group::ROTATING
                .iter()
                .all(|group| rotations.iter().any(|it| it.group == *group))
        );
        shell.run(&["touch", "new"]).unwrap();
        assert_eq!(Rotation::of(&shell, Some("HEAD~2")).unwrap().changed, ["c", "d", "new"]);
        assert!(Rotation::of(&shell, Some("unknown")).is_err());
    }
}
