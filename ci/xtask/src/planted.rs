//! Tests the simulator with seeded bugs: applies each to a scratch copy, and sweeps its scenario.
//!
//! A bug counts as found only if a property in its header is violated or a node panics, as on a failed assertion; not if a run hangs or
//! violates another property.

use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::bugs::Bug;
use crate::reverts;
use crate::scratch::Scratch;
use crate::shell::{Shell, UsageError, root, word};

/// A bug may first violate another property. The search ends after this many such seeds.
const OTHER_FAILURES_MAX: usize = 20;

/// So many incremental builds, one for each bug, take less time than one optimised build with switches.
const SEPARATE_BUILDS_MAX: usize = 4;

/// The command line.
#[derive(clap::Parser)]
pub struct Arguments {
    #[command(flatten)]
    which: Which,
    /// The most seeds for each bug.
    #[arg(long, env = "SEEDS", default_value_t = 300)]
    seeds: u64,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
    /// The cargo profile for bugs that need a build of their own.
    #[arg(long, env = "PROFILE", default_value = "dev")]
    profile: String,
    /// The engines, separated by spaces: default, turmoil, madsim.
    #[arg(long, env = "ENGINE", default_value = "default", value_delimiter = ' ')]
    engine: Vec<String>,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Which {
    /// The names of bugs, which may be known misses or reverts. More than four share one build.
    #[arg(value_name = "BUG")]
    names: Vec<String>,
    /// All bugs, most of them in one build.
    #[arg(long)]
    all: bool,
    /// The bugs that revert a fix, each of which must fail its regression test and its corpus entries. Part of --all.
    #[arg(long)]
    reverts: bool,
    /// Two bugs, different ones for each commit.
    #[arg(long)]
    few: bool,
    /// Only check that each patch applies, and has a valid header.
    #[arg(long)]
    check: bool,
}

/// The last line of `sim sweep --json`.
#[derive(Deserialize)]
struct Summary {
    first_failure: Option<Failure>,
}

#[derive(Deserialize)]
struct Failure {
    seed: u64,
    failed: Failed,
    /// All properties that the run violates. Which of them comes first depends on the seed.
    #[serde(default)]
    violations: Vec<String>,
}

/// The first property that does not hold.
#[derive(Deserialize)]
struct Failed {
    property: String,
    /// If not, the check was inconclusive.
    violated: bool,
    because: String,
}

impl Failed {
    /// Whether a task of a node has panicked. Their hosts are `n1`, `n2` and so on.
    fn is_panic_of_node(&self) -> bool {
        self.because
            .split_once(" panicked: ")
            .is_some_and(|(place, _)| place.contains(" s: n"))
    }
}

/// `--check`.
///
/// # Errors
/// If a patch does not apply, or its header is invalid.
pub fn check(shell: &Shell) -> Result<()> {
    let (bugs, missed, reverts) = (Bug::all()?, Bug::missed()?, Bug::reverts()?);
    let mut problems = reverts::problems(shell, &reverts)?;
    for bug in bugs.iter().chain(&missed).chain(&reverts) {
        if shell.run(&["git", "apply", "--check", word(&bug.patch)?]).is_err() {
            problems.push(format!("{} no longer applies", bug.name));
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    shell.print(format_args!("all {} seeded bugs apply", bugs.len() + reverts.len()));
    Ok(())
}

/// Runs the command with one option, such as `--few`.
///
/// # Errors
/// If a bug is not found.
pub fn run_with(shell: &Shell, option: &str) -> Result<()> {
    run(shell, &clap::Parser::try_parse_from(["planted", option])?)
}

fn selected(shell: &Shell, which: &Which, all: &[Bug]) -> Result<Vec<Bug>> {
    if which.all {
        return Ok([all.to_vec(), Bug::reverts()?].concat());
    }
    if which.reverts {
        return Bug::reverts();
    }
    if which.few {
        let commits: usize = shell.read(&["git", "rev-list", "--count", "HEAD"])?.trim().parse()?;
        return Ok(all.iter().cycle().skip(2 * commits).take(2).cloned().collect());
    }
    let others = [Bug::missed()?, Bug::reverts()?].concat();
    let by_name = |name: &String| {
        let bug = all.iter().chain(&others).find(|bug| bug.name == *name).cloned();
        Ok(bug.ok_or_else(|| UsageError(format!("there is no seeded bug `{name}`")))?)
    };
    which.names.iter().map(by_name).collect()
}

/// Searches for the selected bugs.
///
/// # Errors
/// If one is not found.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    if arguments.which.check {
        return check(shell);
    }
    let bugs = selected(shell, &arguments.which, &Bug::all()?)?;
    let (bugs, reverts): (Vec<Bug>, Vec<Bug>) = bugs.into_iter().partition(|bug| !bug.scenario.is_empty());
    let scratch = Scratch::open(shell)?;
    let switched = match bugs.len() > SEPARATE_BUILDS_MAX && arguments.engine == ["default"] {
        true => Some(scratch.build_with_switches(&bugs)?),
        false => None,
    };
    let mut missed = 0;
    for bug in &bugs {
        let (simulator, is_switched) = match &switched {
            Some((simulator, names)) if names.contains(&bug.name) => (simulator.clone(), true),
            _ => {
                scratch.reset()?;
                scratch.shell.run(&["git", "apply", word(&bug.patch)?])?;
                scratch.cargo("build", &["--quiet", "--profile", &arguments.profile, "--bin=sim"])?;
                (scratch.simulator(&arguments.profile), false)
            }
        };
        for engine in &arguments.engine {
            let label = format!("{:<36} {:<24} {engine:<8}", bug.name, bug.scenario);
            match find(&scratch.shell, &simulator, is_switched, engine, bug, arguments) {
                Ok(Failure { seed, failed, .. }) => {
                    shell.print(format_args!("{label} found: seed {seed}, property {}", failed.property));
                }
                Err(error) => {
                    shell.print(format_args!("{label} NOT FOUND: {error:#}"));
                    missed += 1;
                }
            }
        }
    }
    missed += reverts::run(shell, &scratch, &reverts)?;
    let passed = bugs.len() * arguments.engine.len() + reverts.len() - missed;
    shell.print(format_args!("seeded bugs: {passed} passed, {missed} failed"));
    ensure!(missed == 0, "the output of the sweeps and tests is in target/planted/");
    Ok(())
}

/// Sweeps the scenario of a bug. With `is_switched`, the simulator can also run without the bug.
fn find(
    shell: &Shell,
    simulator: &Path,
    is_switched: bool,
    engine: &str,
    bug: &Bug,
    arguments: &Arguments,
) -> Result<Failure> {
    let output = root().join(format!("target/planted/{}-{engine}.json", bug.name));
    fs::create_dir_all(root().join("target/planted"))?;
    let shell = shell.logging_to(File::create(output.with_extension("json.err"))?);
    let jobs = format!("--jobs={}", arguments.jobs);
    let sweep = |seeded: &str, seeds: Range<u64>| -> Result<Option<Failure>> {
        let seeds = format!("--seeds={seeds:?}");
        let mut words = vec![word(simulator)?, "--engine", engine, "sweep"];
        words.extend(bug.scenario.split_whitespace());
        words.extend([seeds.as_str(), &jobs, "--until-failure", "--json"]);
        let (status, lines) = shell.with("SEEDED_BUGS", seeded).capture(&words)?;
        if !seeded.is_empty() {
            fs::write(&output, &lines)?;
        }
        // The exit code is 1 if a property is violated.
        ensure!(matches!(status.code(), Some(0 | 1)), "the sweep failed ({status})");
        let summary: Summary = serde_json::from_str(lines.lines().last().context("the sweep printed nothing")?)?;
        Ok(summary.first_failure)
    };
    search(bug, arguments.seeds, |seeds| {
        let failure = sweep(&bug.name, seeds)?;
        if is_switched && let Some(Failure { seed, .. }) = failure {
            ensure!(
                sweep("", seed..seed + 1)?.is_none(),
                "seed {seed} also fails without the bug"
            );
        }
        Ok(failure)
    })
}

/// The first of `seeds` seeds that finds the bug. `sweep` returns the first failure in a range.
fn search(bug: &Bug, seeds: u64, sweep: impl Fn(Range<u64>) -> Result<Option<Failure>>) -> Result<Failure> {
    let (mut from, mut others) = (0, Vec::new());
    while from < seeds && others.len() < OTHER_FAILURES_MAX {
        let Some(mut failure) = sweep(from..seeds)? else {
            break;
        };
        // A run that ends early also violates properties that have nothing to do with the bug, such as those of its recovery phase.
        let failed = &mut failure.failed;
        let has_ended_early = failed.property == "run-completion";
        let listed = failure.violations.iter().find(|property| bug.may_violate(property));
        if let Some(listed) = listed.filter(|_| !has_ended_early && !bug.may_violate(&failed.property)) {
            failed.property.clone_from(listed);
        }
        if failed.violated && bug.may_violate(&failed.property) || failed.is_panic_of_node() {
            return Ok(failure);
        }
        from = failure.seed + 1;
        others.push(format!("{} (seed {})", failed.property, failure.seed));
    }
    ensure!(!others.is_empty(), "{seeds} seeds pass");
    bail!(
        "no seed violates {}; other failures: {}",
        bug.properties.join(" or "),
        others.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_violations_and_inconclusive_checks_neither_count_nor_end_the_search() {
        let bug = &Bug::all().unwrap()[0];
        let own = bug.properties[0].as_str();
        let sweep = |seeds: Range<u64>| {
            let mut failures = [(1, "another", true), (2, own, false), (5, own, true)].into_iter();
            let first = failures.find(|(seed, ..)| seeds.contains(seed));
            Ok(first.map(|(seed, property, violated)| Failure {
                seed,
                failed: Failed {
                    property: property.into(),
                    violated,
                    because: String::new(),
                },
                violations: vec![property.into()],
            }))
        };
        assert_eq!(search(bug, 6, sweep).unwrap().seed, 5);
        let error = |seeds| search(bug, seeds, sweep).err().unwrap().to_string();
        assert!(error(5).contains("another (seed 1)"));
        assert_eq!(error(1), "1 seeds pass");
    }

    #[test]
    fn a_run_that_ends_early_counts_only_if_a_node_has_panicked() {
        for (reason, counts) in [
            ("n2/raft panicked: a gap", true),
            ("c1/client panicked: a gap", false),
            ("deadlock", false),
        ] {
            let failure = || Failure {
                seed: 0,
                failed: Failed {
                    property: "run-completion".into(),
                    violated: true,
                    because: format!("seed 0, at 1.000 s: {reason}"),
                },
                violations: Vec::new(),
            };
            assert_eq!(
                search(&Bug::all().unwrap()[0], 1, |_| Ok(Some(failure()))).is_ok(),
                counts,
                "{reason}"
            );
        }
    }
}
