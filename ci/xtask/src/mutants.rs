//! Mutation testing: measures how many mechanical changes to the product the simulator detects, and how many all tests do.
//!
//! | module | holds |
//! |---|---|
//! | `sites`, `operator` | the possible mutants of the sources; the kinds of mutations |
//! | `sample` | the choice of mutants by seed, without those that do not compile |
//! | `instrument`, `build` | a simulator and tests that have the whole sample, each mutant behind a switch |
//! | `trial`, `judge` | one run or test; the choice of those for a mutant |
//! | `report` | the result |

mod build;
mod instrument;
mod judge;
mod operator;
mod report;
mod sample;
mod sites;
mod trial;

use std::fs;
use std::path::PathBuf;

use anyhow::Result;

use crate::budget::{Budget, in_parallel};
use crate::shell::{Shell, root};
use judge::{Judge, Verdict};
use report::Equivalents;
use trial::{Programs, Trial};

/// How many tests run in parallel for each job. They wait most of the time.
const TESTS_PER_JOB: usize = 3;

/// The long help of the command.
pub const HELP: &str = "\
Measure how many mechanical mutations of the product the simulator detects, and how many all tests do.

A mutant negates or forces a condition, flips a boolean literal, swaps `&&` and `||`, `==` and `!=`, `<` and `<=`, `>`
and `>=`, or `min` and `max`, removes a `+ 1` or `- 1`, or drops a call or an assignment. Tests, constants, the
arguments of macros (including logging and assertions), branches that only log, and the strictness of comparisons with
a clock are not mutated. A mutant that does not compile is replaced by the next one of the seed.

A mutant passes through three stages, until one kills it:
1. Seeds of `swarm` and of every other scenario. They first run without a mutant: that baseline must violate no
   property, and records how often each run reaches each mutant. A mutant is tried only in the runs that reach it.
2. Further seeds, of the two scenarios that reach it most.
3. The unit, HTTP and journal tests that reach it, beginning with those that reach the fewest other mutants.

Verdicts:
  killed      a run violated a property, crashed, or needed more CPU time than --timeout; or a test failed twice. An
              inconclusive check does not count
  survived    every run and test that it was tried in has passed
  unreached   no run or test reaches it, or its operands never make a difference
  equivalent  not killed, and listed with a reason in ci/xtask/src/mutants/equivalent.toml

The detection rate is the share of killed mutants among those that are not equivalent; unreached mutants count as
missed. The rate of the simulator counts the first two stages. With 100 mutants, the 95 % confidence interval of a rate
is about 10 points either way. A smaller budget, such as `--swarm-seeds 10 --scenario-seeds 1 --survivor-seeds 4`,
gives an estimate sooner.

The report and the simulator are in target/mutants/. Repeating a command with unchanged sources resumes it, also with a
larger budget. To replay a mutant, run `MUTANT=K target/mutants/…/sim run NAME --seed N`, where K is its line in
sample.txt, counted from 0.";

/// The command line.
#[derive(clap::Args)]
pub struct Arguments {
    /// The seed that selects the sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of mutants in the sample.
    #[arg(long, default_value_t = 100)]
    count: usize,
    #[command(flatten)]
    budget: Budget,
    /// The number of further seeds for a mutant that survives the budget, of the two scenarios that reach it most.
    #[arg(long, default_value_t = 40)]
    survivor_seeds: u64,
    /// The most unit and HTTP tests for a mutant that survives the simulator. With 0, they are not built.
    #[arg(long, default_value_t = 60)]
    tests: usize,
    /// The limit of CPU time for one run or test, in seconds. A mutant that exceeds it is killed.
    #[arg(long, default_value_t = 30)]
    timeout: u64,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
    /// The cargo profile of the simulator.
    #[arg(long, default_value = "sim")]
    profile: String,
    /// Only list the first mutants of the sample, including any that do not compile.
    #[arg(long)]
    list: bool,
}

/// Judges a sample of mutants, and prints the detection rates. Resumes an earlier call with the same sources and sample.
///
/// # Errors
/// If the simulator cannot be built, or fails without a mutant. Survivors are not an error.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    let mut candidates = sites::all(shell)?;
    let equivalents = Equivalents::load(&candidates)?;
    sample::shuffle(&mut candidates, arguments.seed);
    shell.print(format_args!("{} possible mutants", candidates.len()));
    if arguments.list {
        let listed = candidates.iter().take(arguments.count);
        listed.for_each(|mutant| shell.print(format_args!("{}:{}\n    {}", mutant.file, mutant.line, mutant.key)));
        return Ok(());
    }
    let directory = directory(shell, arguments)?;
    fs::create_dir_all(&directory)?;
    let (simulator, sample) = build::simulator(shell, &directory, &candidates, arguments.count, &arguments.profile)?;
    let budget = arguments.budget.runs(shell, &simulator)?;
    let programs = Programs {
        shell: shell.clone(),
        simulator,
        tests: if arguments.tests > 0 {
            build::tests(shell, &sample)?
        } else {
            Vec::new()
        },
        timeout_s: arguments.timeout,
    };
    let judge = Judge::open(&directory.join("runs.jsonl"), |trial, mutant| {
        programs.execute(trial, mutant)
    })?;
    let print = |number: usize, verdict: &Verdict| shell.print(report::line(sample[number], verdict, &equivalents));

    shell.print(format_args!(
        "running the budget of {} runs without a mutant",
        budget.len()
    ));
    let runs = judge.baseline(budget.into_iter().map(Trial::Run).collect(), arguments.jobs)?;
    let simulated = in_parallel(sample.len(), arguments.jobs, |number| {
        let verdict = judge.verdict(number, Verdict::Unreached, runs.reaching(number), true)?;
        let further = runs.further_runs(number, arguments.survivor_seeds);
        judge
            .verdict(number, verdict, further, false)
            .inspect(|verdict| print(number, verdict))
    })?;

    let (tests, jobs) = (programs.list_tests()?, arguments.jobs * TESTS_PER_JOB);
    shell.print(format_args!("running {} tests without a mutant", tests.len()));
    let tests = judge.baseline(tests, jobs)?;
    let verdicts = in_parallel(sample.len(), jobs, |number| {
        let verdict = judge.verdict(
            number,
            simulated[number].clone(),
            tests.closest(number, arguments.tests),
            true,
        )?;
        if verdict != simulated[number] {
            print(number, &verdict);
        }
        Ok(verdict)
    })?;
    let results: Vec<_> = sample.into_iter().zip(verdicts).collect();
    let summary = report::summary(&results, &equivalents, arguments.tests > 0);
    let lines = results
        .iter()
        .map(|(mutant, verdict)| report::line(mutant, verdict, &equivalents) + "\n");
    let path = directory.join("report.txt");
    fs::write(&path, format!("{}{summary}\n", lines.collect::<String>()))?;
    shell.print(format_args!("{summary}\nreport: {}", path.display()));
    Ok(())
}

/// The directory of a measurement. Its name depends on everything that can change the result of a run.
fn directory(shell: &Shell, arguments: &Arguments) -> Result<PathBuf> {
    let Arguments {
        seed,
        count,
        timeout,
        profile,
        ..
    } = arguments;
    let mut hash = sample::hash(*timeout, profile.as_bytes());
    let listed = shell.read(&["git", "ls-files", "-co", "--exclude-standard", "-z"])?;
    let mut files: Vec<&str> = listed.split_terminator('\0').collect();
    files.retain(|file| !file.ends_with(".md") && *file != report::EQUIVALENTS && root().join(file).is_file());
    files.sort_unstable();
    for file in files {
        hash = sample::hash(sample::hash(hash, file.as_bytes()), &fs::read(root().join(file))?);
    }
    Ok(root().join(format!("target/mutants/seed-{seed}-count-{count}-{hash:016x}")))
}
