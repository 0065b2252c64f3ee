//! Measures which functions, error branches and lines of `node` the simulator executes, and keeps the list of the
//! functions that it does not reach.

mod list;
mod profile;
mod report;
mod runs;
mod source;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::budget::{Budget, SWARM, in_parallel};
use crate::layers::LAYERS;
use crate::scratch::reuse_dependencies;
use crate::shell::{Shell, UsageError, root, word};
use list::{List, SEEDS};
use profile::{Executed, Llvm};
use report::{Reach, Report};
use runs::{Outcome, Runs};
use source::Source;

/// The file of the [`Report`].
const REPORT: &str = "target/coverage/REPORT.md";

/// The long help of the command.
pub const HELP: &str = "\
Measure which functions, error branches and lines of `node` the seeds of `swarm` execute.

It builds an instrumented simulator, runs each seed in a process of its own, and writes target/coverage/REPORT.md. A
seed that fails is reported and fails the command, but its coverage counts, unless its process crashed. Runs are
kept until the simulator changes, so a repeated command resumes. Their results are in target/coverage/results.jsonl,
one line per run, in the format of `cargo sim sweep --json`.

A function is a `fn` with a body outside of tests and macros; its closures belong to it. An error branch is a line
that constructs an `Err`; errors that `?` only passes on do not count.

With the default number of seeds, the result is compared with ci/xtask/src/coverage/unreached.toml. The command
fails if no seed reaches a function that is not listed, or many seeds reach one that is. Every change shifts the
seeds, so the list also has the functions that only a few seeds reach.

It needs the llvm-cov of the compiler's version of LLVM, and installs it with rustup if it is missing.";

/// The command line.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rewrite the list of unreached functions. New ones are added to its group `not-yet`.
    #[arg(long, conflicts_with = "swarm_seeds")]
    update: bool,
    /// The number of swarm seeds.
    #[arg(long, default_value_t = SEEDS)]
    swarm_seeds: u64,
    /// Also run this many seeds of every other scenario, and report which reach what `swarm` does not.
    #[arg(long, default_value_t = 0)]
    scenario_seeds: u64,
    /// Also run the unit and HTTP tests of `node`, and report which modules reach what `swarm` does not.
    #[arg(long)]
    tests: bool,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
}

/// The directories of the crates that are measured.
fn crates() -> impl Iterator<Item = &'static str> {
    LAYERS.iter().copied().chain(["node/transfer", "node"])
}

/// The step of the gate.
///
/// # Errors
/// As [`run`].
pub fn check(shell: &Shell) -> Result<()> {
    let arguments = Arguments {
        update: false,
        swarm_seeds: SEEDS,
        scenario_seeds: 0,
        tests: false,
        jobs: 2,
    };
    run(shell, &arguments)
}

/// The entries of the list of unreached functions that are wrong whatever the simulator reaches.
///
/// # Errors
/// If the list or the sources cannot be read.
pub fn invalid_entries() -> Result<Vec<String>> {
    let source = Source::of_crates(list::CRATES.into_iter())?;
    let names = source.functions.iter().map(ToString::to_string).collect();
    Ok(List::load()?.invalid_entries(&names))
}

/// Measures the coverage, writes the report, and checks or updates the list.
///
/// # Errors
/// If a build, a seed or a test fails, or the list is out of date.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    ensure!(
        arguments.swarm_seeds > 0,
        UsageError("--swarm-seeds must be at least 1".into())
    );
    // Read first, so that edits during the measurement do not shift the lines.
    let source = Source::of_crates(crates())?;
    let target = root().join("target/coverage");
    let llvm = Llvm::find(shell)?;
    reuse_dependencies(shell, &target)?;
    let shell = shell
        .with("CARGO_TARGET_DIR", &target)
        .with("RUSTC_WORKSPACE_WRAPPER", root().join("ci/build/coverage/rustc"));

    let simulator = executable(&shell, "sim", &["build", "--bin=sim"])?;
    let outcomes = simulate(&shell, &llvm, &simulator, &target, arguments)?;
    let failures: Vec<&String> = outcomes.iter().filter_map(|outcome| outcome.failure.as_ref()).collect();
    for failure in &failures {
        shell.print(failure);
    }

    let mut report = evaluate(&llvm, &source, &simulator, &outcomes)?;
    if arguments.tests {
        report.others.extend(test(&shell, &llvm, &source, arguments.jobs)?);
    }
    fs::write(root().join(REPORT), report.text()?)?;
    shell.print(format_args!("{}\nSee {REPORT}.", report.totals()?));

    if arguments.swarm_seeds == SEEDS {
        list::apply(&shell, &report.seeds_by_name(&list::CRATES), arguments.update)?;
    } else {
        shell.print(format_args!("The list is not checked: it describes {SEEDS} seeds."));
    }
    ensure!(failures.is_empty(), "{} runs failed; see above", failures.len());
    Ok(())
}

/// Builds one target, and returns its executable.
fn executable(shell: &Shell, name: &str, arguments: &[&str]) -> Result<PathBuf> {
    // The same packages for each target, so that they share one build of `node`.
    let packages = ["--package=node*", "--package=scenarios", "--package=features"];
    let options = [
        "--quiet",
        "--features=sim",
        "--profile=test",
        "--message-format=json-render-diagnostics",
    ];
    let output = shell.read(&[&["cargo"], arguments, &packages, &options].concat())?;
    let messages: Vec<Value> = output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let mut wanted = messages.iter().filter(|message| message["target"]["name"] == name);
    let path = wanted.find_map(|message| message["executable"].as_str());
    Ok(path.context("cargo built no executable")?.into())
}

/// Executes the runs, and writes their results.
fn simulate(
    shell: &Shell,
    llvm: &Llvm,
    simulator: &Path,
    target: &Path,
    arguments: &Arguments,
) -> Result<Vec<Outcome>> {
    let budget = Budget {
        swarm_seeds: arguments.swarm_seeds,
        scenario_seeds: arguments.scenario_seeds,
    };
    // Listing the scenarios would leave a profile in the working directory.
    let planned = budget.runs(&shell.with("LLVM_PROFILE_FILE", "/dev/null"), simulator)?;
    let runs = Runs::open(shell, llvm, simulator, &target.join("runs"))?;
    let outcomes = in_parallel(planned.len(), arguments.jobs, |number| runs.outcome(&planned[number]))?;
    let results: String = outcomes.iter().map(|outcome| outcome.result.as_str()).collect();
    fs::write(target.join("results.jsonl"), results)?;
    Ok(outcomes)
}

/// Attributes the profiles of the runs to the source.
fn evaluate<'a>(llvm: &Llvm, source: &'a Source, simulator: &Path, outcomes: &[Outcome]) -> Result<Report<'a>> {
    let profiles = || {
        let outcomes = outcomes.iter();
        outcomes.filter_map(|outcome| Some((outcome.run.scenario.as_str(), outcome.profile.as_ref()?)))
    };
    let (swarm, others): (Vec<_>, Vec<_>) = profiles().partition(|(scenario, _)| *scenario == SWARM);
    ensure!(!swarm.is_empty(), "no run has written a profile");
    let executed = llvm.executed(simulator, swarm.iter().map(|(_, profile)| profile.path.as_path()))?;
    for directory in crates() {
        ensure!(
            executed.totals(directory).1 > 0,
            "{directory} is not instrumented; see ci/build/coverage/rustc"
        );
    }

    let functions = executed.functions(source);
    let mut seeds = vec![0; source.functions.len()];
    for (_, profile) in &swarm {
        for function in functions.of(&profile.symbols) {
            seeds[function] += 1;
        }
    }

    let mut scenarios: BTreeMap<&str, Reach> = BTreeMap::new();
    for (scenario, profile) in &others {
        let reach = scenarios.entry(scenario).or_insert_with(|| Reach::named(scenario));
        reach.functions.extend(functions.of(&profile.symbols));
    }
    let mut reaches: Vec<Reach> = scenarios.into_values().collect();
    if !others.is_empty() {
        // Exporting lines takes seconds, so branches are not attributed to single scenarios.
        let executed = llvm.executed(simulator, others.iter().map(|(_, profile)| profile.path.as_path()))?;
        let mut reach = Reach::named("another scenario");
        reach.branches = executed.branches(source);
        reaches.push(reach);
    }
    Ok(Report {
        source,
        swarm_seeds: swarm.len(),
        executed,
        seeds,
        others: reaches,
    })
}

/// Runs the unit and HTTP tests, and returns what each of their modules reaches.
fn test(shell: &Shell, llvm: &Llvm, source: &Source, jobs: usize) -> Result<Vec<Reach>> {
    let mut reaches = Vec::new();
    let libraries = crates().map(|directory| (directory.replace('/', "_"), "--lib"));
    for (name, option) in libraries.chain([("http".into(), "--test=http")]) {
        let program = executable(shell, &name, &["test", "--no-run", option])?;
        for (module, executed) in test_modules(shell, llvm, &program, jobs)? {
            let mut reach = Reach::named(&format!("`cargo test {option} {module}`"));
            reach.functions = executed.functions(source).of(&executed.symbols());
            reach.branches = executed.branches(source);
            reaches.push(reach);
        }
    }
    Ok(reaches)
}

/// What each module of a test target executes.
fn test_modules(shell: &Shell, llvm: &Llvm, program: &Path, jobs: usize) -> Result<Vec<(String, Executed)>> {
    let unprofiled = shell.with("LLVM_PROFILE_FILE", "/dev/null");
    let listed = unprofiled.read(&[word(program)?, "--list"])?;
    let mut modules: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
        let module = test.rsplit_once("::").map_or(test, |(module, _)| module);
        modules.entry(module).or_default().push(test);
    }
    let modules: Vec<_> = modules.into_iter().collect();
    in_parallel(modules.len(), jobs, |number| {
        let (module, tests) = &modules[number];
        let directory = tempfile::tempdir()?;
        let raw = directory.path().join("raw");
        let shell = shell.with("LLVM_PROFILE_FILE", &raw).within(&root().join("node"));
        shell.read(&[&[word(program)?, "--exact"], &tests[..]].concat())?;
        Ok(((*module).to_owned(), llvm.executed(program, [raw.as_path()])?))
    })
}
