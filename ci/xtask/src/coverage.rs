//! Measures which lines of `node` the simulator executes, and finds a test for each error branch that it does not reach.

mod branches;
mod profile;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::budget::{Budget, in_parallel};
use crate::layers;
use crate::scratch::reuse_dependencies;
use crate::shell::{Shell, root, word};
use branches::Branch;
use profile::{Lines, Profile};

/// The list of the branches that the simulator does not reach.
const LIST: &str = "target/coverage/ERROR-BRANCHES.md";

/// The command line.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    budget: Budget,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
}

/// Prints the line coverage of the simulator, and writes the list of error branches.
///
/// # Errors
/// If a build, a run or a test fails.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    let target = root().join("target/coverage");
    reuse_dependencies(shell, &target)?;
    let shell = shell
        .with("CARGO_TARGET_DIR", &target)
        .with("RUSTC_WORKSPACE_WRAPPER", root().join("ci/build/coverage/rustc"));
    let simulated = simulate(&shell, &target, arguments)?;
    let files = simulated
        .files()
        .map(|file| Branch::all_of(file, &fs::read_to_string(root().join(file))?));
    let mut branches: Vec<Branch> = files.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect();
    // Tests and the code for other platforms are not in the simulator.
    branches.retain(|branch| simulated.is_executed(&branch.file, branch.line).is_some());
    let total = branches.len();
    branches.retain(|branch| simulated.is_executed(&branch.file, branch.line) == Some(false));

    let mut tests: Vec<Option<String>> = vec![None; branches.len()];
    let libraries = layers::packages().map(|package| (package.replace('-', "_"), "--lib"));
    for (name, option) in libraries.chain([("http".into(), "--test=http")]) {
        let program = executable(&shell, &name, &["test", "--no-run", option])?;
        for (module, lines) in test_modules(&shell, &target, &program, arguments.jobs)? {
            for (branch, test) in branches.iter().zip(&mut tests) {
                if lines.is_executed(&branch.file, branch.line) == Some(true) {
                    test.get_or_insert_with(|| format!("`{option} {module}`"));
                }
            }
        }
    }
    let (executed, lines) = simulated.totals();
    let tested = tests.iter().flatten().count();
    let summary = format!(
        "The simulator executes {executed} of {lines} lines of `node` ({:.1} %), and reaches {} of {total} error branches. \
         Tests of `node` reach {tested} of the other {}.",
        100.0 * executed as f64 / lines as f64,
        total - branches.len(),
        branches.len(),
    );
    fs::write(root().join(LIST), list(&summary, &arguments.budget, &branches, &tests)?)?;
    shell.print(format_args!("{summary}\nSee {LIST}."));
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

fn simulate(shell: &Shell, target: &Path, arguments: &Arguments) -> Result<Lines> {
    let simulator = executable(shell, "sim", &["build", "--bin=sim"])?;
    let profile = Profile::new(shell, target)?;
    let runs = arguments.budget.runs(&profile.shell, &simulator)?;
    // One process per run, because a sweep kills its workers, which then write no profile.
    in_parallel(runs.len(), arguments.jobs, |number| {
        let (scenario, seed) = (&runs[number].scenario, runs[number].seed.to_string());
        profile
            .shell
            .read(&[word(&simulator)?, "run", scenario, "--seed", &seed])
            .map(drop)
    })?;
    let lines = profile.lines(&simulator)?;
    for layer in layers::LAYERS {
        let is_instrumented = lines.files().any(|file| file.starts_with(layer));
        ensure!(
            is_instrumented,
            "{layer} is not instrumented; see ci/build/coverage/rustc"
        );
    }
    Ok(lines)
}

/// The lines that each module of a test target executes.
fn test_modules(shell: &Shell, target: &Path, program: &Path, jobs: usize) -> Result<Vec<(String, Lines)>> {
    let listed = Profile::new(shell, target)?.shell.read(&[word(program)?, "--list"])?;
    let mut modules: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
        let module = test.rsplit_once("::").map_or(test, |(module, _)| module);
        modules.entry(module).or_default().push(test);
    }
    let modules: Vec<_> = modules.into_iter().collect();
    in_parallel(modules.len(), jobs, |number| {
        let (module, tests) = &modules[number];
        let profile = Profile::new(shell, target)?;
        let command = [&[word(program)?, "--exact"], &tests[..]].concat();
        profile.shell.within(&root().join("node")).read(&command)?;
        Ok(((*module).to_owned(), profile.lines(program)?))
    })
}

/// The text of [`LIST`].
fn list(summary: &str, budget: &Budget, branches: &[Branch], tests: &[Option<String>]) -> Result<String> {
    let mut text = format!(
        "# Error branches that the simulator does not reach\n\n\
         Generated by `cargo xtask coverage` ([method](../../docs/internals/testing.md#coverage)), \
         from {} swarm seeds and {} of every other scenario.\n\n{summary}\n\n\
         | file in `src/` of its crate | function | error | `cargo test` with |\n|---|---|---|---|\n",
        budget.swarm_seeds, budget.scenario_seeds
    );
    let mut listed = BTreeSet::new();
    for (branch, test) in branches.iter().zip(tests) {
        let file = branch.file.split_once("/src/").map_or(&*branch.file, |(_, file)| file);
        let test = test.as_deref().unwrap_or("**none**");
        let row = format!("| {file} | `{}` | `{}` | {test} |", branch.function, branch.error);
        if listed.insert(row.clone()) {
            writeln!(text, "{row}")?;
        }
    }
    Ok(text)
}
