//! Mutation testing of the simulator: measures how many mechanical changes to the product it detects.
//!
//! | module | holds |
//! |---|---|
//! | `sites`, `operator` | the possible mutants of the sources; the kinds of mutations |
//! | `sample` | the choice of mutants by seed, without those that do not compile |
//! | `instrument`, `build` | one simulator that has the whole sample, each mutant behind a switch |
//! | `judge`, `report` | the runs that kill a mutant; the result |

mod build;
mod instrument;
mod judge;
mod operator;
mod report;
mod sample;
mod sites;

use std::fs;
use std::path::PathBuf;

use anyhow::Result;

use crate::budget::{Budget, in_parallel};
use crate::shell::{Shell, root};
use judge::{Judge, Simulator};
use report::Equivalents;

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
    /// The limit of CPU time for one run, in seconds. A mutant that exceeds it is killed.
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

/// Judges a sample of mutants, and prints the detection rate. Resumes an earlier call with the same sources and sample.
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
    let (program, sample) = build::simulator(shell, &directory, &candidates, arguments.count, &arguments.profile)?;
    let budget = arguments.budget.runs(shell, &program)?;
    let simulator = Simulator::new(shell, program, arguments.timeout);
    let judge = Judge::open(&directory.join("runs.jsonl"), |run, mutant| simulator.run(run, mutant))?;
    shell.print(format_args!(
        "running the budget of {} runs without a mutant",
        budget.len()
    ));
    let baseline = judge.baseline(&budget, arguments.jobs)?;
    let verdicts = in_parallel(sample.len(), arguments.jobs, |number| {
        let verdict = judge.verdict(number, &baseline)?;
        shell.print(report::line(sample[number], &verdict, &equivalents));
        Ok(verdict)
    })?;
    let results: Vec<_> = sample.into_iter().zip(verdicts).collect();
    let summary = report::summary(&results, &equivalents);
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
