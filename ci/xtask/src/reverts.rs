//! Tests the regression tests: each must pass, and must fail with the seeded bug that reverts its fix.

use std::fs::{self, File};

use anyhow::{Result, bail, ensure};

use crate::bugs::Bug;
use crate::scratch::Scratch;
use crate::shell::{Shell, root, word};
use crate::switches;
use crate::test_programs::TestProgram;

/// The table of the bugs that the simulator found.
const TRACK_RECORD: &str = "scenarios/TRACK-RECORD.md";

/// The exit code of a program in which a test has failed.
const TEST_FAILED: i32 = 101;

/// Ends a test that hangs, which does not count as a failure.
const TIMEOUT: &str = "300s";

/// The reverts whose test does not exist, or is not in the same row of the track record.
pub(crate) fn problems(shell: &Shell, reverts: &[Bug]) -> Result<Vec<String>> {
    let record = fs::read_to_string(root().join(TRACK_RECORD))?;
    let mut problems = Vec::new();
    for Bug { name, test, .. } in reverts {
        let has_both = |row: &str| [name, test].iter().all(|cell| row.contains(&format!("`{cell}`")));
        if !record.lines().any(has_both) {
            problems.push(format!("{TRACK_RECORD} has no row with {name} and its test"));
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

/// Builds the tests with these reverts behind switches, and runs the test of each. Returns how many were not found.
pub(crate) fn run(shell: &Shell, scratch: &Scratch, reverts: &[Bug]) -> Result<usize> {
    if reverts.is_empty() {
        return Ok(0);
    }
    scratch.reset()?;
    let switched = switches::install(shell, scratch.tree(), reverts)?;
    if let Some(bug) = reverts.iter().find(|bug| !switched.contains(&bug.name)) {
        bail!("{} must change only the bodies of functions", bug.name);
    }
    let programs = TestProgram::build(
        scratch,
        &["--package=sim", "--package=scenarios", "--features=scenarios/sim"],
    )?;
    let logs = root().join("target/planted");
    fs::create_dir_all(&logs)?;
    let mut missed = 0;
    for bug in reverts {
        let log = File::create(logs.join(format!("{}.log", bug.name)))?;
        match find(&scratch.shell.logging_to(log), &programs, &bug.name, &bug.test) {
            Ok(()) => shell.print(format_args!("{:<36} found: {} fails", bug.name, bug.test)),
            Err(error) => {
                shell.print(format_args!("{:<36} NOT FOUND: {error:#}", bug.name));
                missed += 1;
            }
        }
    }
    Ok(missed)
}

/// Runs a test without a bug, and with it.
fn find(shell: &Shell, programs: &[TestProgram], bug: &str, test: &str) -> Result<()> {
    for program in programs {
        let paths = program.tests(shell)?;
        let Some(path) = paths.iter().find(|path| path.rsplit("::").next() == Some(test)) else {
            continue;
        };
        let words = ["timeout", TIMEOUT, word(&program.path)?, "--exact", path.as_str()];
        for (seeded, expected, label) in [("", 0, "without"), (bug, TEST_FAILED, "with")] {
            let (status, output) = shell
                .within(&program.directory)
                .with("SEEDED_BUGS", seeded)
                .capture(&words)?;
            shell.print(output);
            ensure!(
                status.code() == Some(expected),
                "{label} the bug, {test} ends with {status}"
            );
        }
        return Ok(());
    }
    bail!("there is no test {test}")
}
