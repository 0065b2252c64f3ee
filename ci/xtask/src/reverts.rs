//! Tests the regression tests and the corpus: each test or entry must pass, and must fail with the seeded bug that
//! reverts its fix.

use std::collections::BTreeSet;
use std::fs::{self, File};

use anyhow::{Context, Result, bail, ensure};

use crate::bugs::Bug;
use crate::scratch::Scratch;
use crate::shell::{Shell, root, word};
use crate::switches;
use crate::test_programs::TestProgram;

/// The table of the bugs that the simulator found.
const TRACK_RECORD: &str = "scenarios/TRACK-RECORD.md";

/// The recorded failures, each in a file `SCENARIO-SEED.toml`.
const CORPUS: &str = "scenarios/corpus";

/// The crates whose bugs are false positives, which the track record does not list.
const SIMULATOR: [&str; 3] = ["jepsen/", "scenarios/", "sim/"];

/// The exit code of the simulator if a property does not hold.
const RUN_FAILED: i32 = 1;

/// The exit code of a program in which a test has failed.
const TEST_FAILED: i32 = 101;

/// Ends a test that hangs, which does not count as a failure.
const TIMEOUT: &str = "300s";

/// The reverts whose test does not exist, or is not in the same row of the track record, and the corpus entries without a revert.
pub(crate) fn problems(shell: &Shell, reverts: &[Bug]) -> Result<Vec<String>> {
    let record = fs::read_to_string(root().join(TRACK_RECORD))?;
    let mut problems = corpus_problems(&corpus_entries()?, reverts);
    for Bug { name, test, files, .. } in reverts {
        let is_false_positive = files.iter().all(|file| SIMULATOR.iter().any(|it| file.starts_with(it)));
        let has_cell = |row: &str, cell: &str| cell.is_empty() || row.contains(&format!("`{cell}`"));
        if !is_false_positive && !record.lines().any(|row| has_cell(row, name) && has_cell(row, test)) {
            problems.push(format!("{TRACK_RECORD} has no row with {name} and its test"));
        }
        if test.is_empty() {
            continue;
        }
        let definition = format!("fn {test}(");
        if shell
            .run(&["git", "grep", "--untracked", "-qF", &definition, "--", "*.rs"])
            .is_err()
        {
            problems.push(format!("the test of {name} does not exist: {test}"));
        }
    }
    Ok(problems)
}

/// The names of the files in the corpus, without `.toml`.
fn corpus_entries() -> Result<BTreeSet<String>> {
    let mut entries = BTreeSet::new();
    for file in fs::read_dir(root().join(CORPUS))? {
        let name = file?.file_name();
        entries.extend(name.to_string_lossy().strip_suffix(".toml").map(String::from));
    }
    Ok(entries)
}

/// Each entry must be named by a revert, and reverts must name only entries that exist.
fn corpus_problems(entries: &BTreeSet<String>, reverts: &[Bug]) -> Vec<String> {
    let named: BTreeSet<String> = reverts.iter().flat_map(|revert| revert.entries.clone()).collect();
    let unchecked = entries.difference(&named).map(|entry| {
        format!("{CORPUS}/{entry}.toml needs a patch in scenarios/planted/reverts/ with `# corpus: {entry}`")
    });
    let stale = named.difference(entries);
    let stale = stale.map(|entry| format!("a revert names `{entry}`, which is not in the corpus"));
    unchecked.chain(stale).collect()
}

/// Builds the tests with these reverts behind switches, and runs the test and the entries of each. Returns how many were not found.
pub(crate) fn run(shell: &Shell, scratch: &Scratch, reverts: &[Bug]) -> Result<usize> {
    if reverts.is_empty() {
        return Ok(0);
    }
    scratch.reset()?;
    let switched = switches::install(shell, scratch.tree(), reverts)?;
    if let Some(bug) = reverts.iter().find(|bug| !switched.contains(&bug.name)) {
        bail!("{} must change only the bodies of functions", bug.name);
    }
    let simulations = ["--package=sim", "--package=scenarios", "--features=scenarios/sim"];
    let transfers = ["--package=node-transfer", "--test=transfer"];
    let programs = TestProgram::build(scratch, &[&simulations[..], &transfers].concat())?;
    let logs = root().join("target/planted");
    fs::create_dir_all(&logs)?;
    let mut missed = 0;
    for bug in reverts {
        let log = File::create(logs.join(format!("{}.log", bug.name)))?;
        let logged = scratch.shell.logging_to(log);
        let tested = match bug.test.as_str() {
            "" => Ok(()),
            test => check_test(&logged, &programs, &bug.name, test),
        };
        // Cargo has built the simulator for the integration tests.
        let simulator = scratch.simulator("dev");
        let replay = |entry: &String| check_entry(&logged, word(&simulator)?, &bug.name, entry);
        match tested.and_then(|()| bug.entries.iter().try_for_each(replay)) {
            Ok(()) => {
                let guards = format!("{} {}", bug.test, bug.entries.join(" "));
                shell.print(format_args!("{:<36} found by {}", bug.name, guards.trim()));
            }
            Err(error) => {
                shell.print(format_args!("{:<36} NOT FOUND: {error:#}", bug.name));
                missed += 1;
            }
        }
    }
    Ok(missed)
}

/// Runs a test without a bug, and with it.
fn check_test(shell: &Shell, programs: &[TestProgram], bug: &str, test: &str) -> Result<()> {
    for program in programs {
        let paths = program.tests(shell)?;
        let Some(path) = paths.iter().find(|path| path.rsplit("::").next() == Some(test)) else {
            continue;
        };
        let words = [word(&program.path)?, "--exact", path.as_str()];
        return fails_only_with(&shell.within(&program.directory), bug, &words, TEST_FAILED).context(test.to_owned());
    }
    bail!("there is no test {test}")
}

/// Replays an entry of the corpus without a bug, and with it.
fn check_entry(shell: &Shell, simulator: &str, bug: &str, entry: &str) -> Result<()> {
    let (scenario, _seed) = entry.rsplit_once('-').context("an entry is named SCENARIO-SEED")?;
    let words = [
        simulator,
        "run",
        scenario,
        "--faults",
        &format!("{CORPUS}/{entry}.toml"),
    ];
    let result = fails_only_with(shell, bug, &words, RUN_FAILED);
    result.with_context(|| format!("{entry} (see {TRACK_RECORD} if it no longer reaches the bug)"))
}

/// Requires that a command succeeds without a bug, and has the exit code `failure` with it.
fn fails_only_with(shell: &Shell, bug: &str, command: &[&str], failure: i32) -> Result<()> {
    let words = [&["timeout", TIMEOUT], command].concat();
    for (seeded, expected, label) in [("", 0, "without"), (bug, failure, "with")] {
        let (status, output) = shell.with("SEEDED_BUGS", seeded).capture(&words)?;
        shell.print(output);
        ensure!(
            status.code() == Some(expected),
            "{label} the bug, it ends with {status}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corpus_entry_needs_a_revert_and_a_deleted_one_is_not_named() {
        let mut revert = Bug::reverts().unwrap().remove(0);
        revert.entries = vec!["linked-1".into()];
        let problems = |entries: &[&str]| {
            let entries = entries.iter().copied().map(String::from).collect();
            corpus_problems(&entries, std::slice::from_ref(&revert)).concat()
        };
        assert_eq!(problems(&["linked-1"]), "");
        assert!(problems(&["linked-1", "new-2"]).contains("new-2.toml needs a patch"));
        assert!(problems(&[]).contains("names `linked-1`"));
    }

    #[test]
    fn a_command_must_pass_without_the_bug_and_fail_with_it() {
        let check = |script| fails_only_with(&Shell::default(), "bug", &["sh", "-c", script], RUN_FAILED).is_ok();
        assert!(check("test -z \"$SEEDED_BUGS\""));
        assert!(!check("true"));
        assert!(!check("false"));
    }
}
