//! Compares the guided search with random sampling: seeds several rare bugs at once, and prints for each property the run in which each
//! search first violates it.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};

use crate::bugs::Bug;
use crate::scratch::Scratch;
use crate::shell::{Shell, root, word};

/// The swarm finds each in at most one seed of a hundred, so that none hides the others.
const BUGS: [&str; 10] = [
    "lose-truncate",
    "slow-votes-are-not-waited-for",
    "restarted-voters-forget-their-promise",
    "fork-references-never-looked-into",
    "tail-the-next-life",
    "the-last-reader-takes-the-next-one-along",
    "publish-before-all-parts",
    "rows-are-cached-after-the-lock",
    "new-member-votes-early",
    "bootstrap-of-two-moments",
];

const KINDS: [&str; 2] = ["guided", "blind"];

/// The command line. The defaults take about half an hour on two cores.
#[derive(clap::Args)]
pub struct Arguments {
    /// The number of runs in each search.
    #[arg(long, env = "RUNS", default_value_t = 800)]
    runs: u64,
    /// The number of searches of each kind.
    #[arg(long, env = "SEARCHES", default_value_t = 3)]
    searches: u64,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
}

/// The run and the property in a line of `sim explore` that reports a violation.
fn violation(line: &str) -> Option<(&str, &str)> {
    let (run, rest) = line.strip_prefix("  run ")?.split_once(' ')?;
    let (property, _) = rest.split_once("violates ")?.1.split_once(':')?;
    Some((run, property))
}

/// Runs the searches, and keeps their output in `target/explore-comparison/`.
///
/// # Errors
/// If the simulator cannot be built, or a search fails to run.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    let scratch = Scratch::open(shell)?;
    let (simulator, switched) = scratch.build_with_switches(&Bug::all()?)?;
    for bug in BUGS {
        ensure!(switched.contains(bug), "the seeded bug {bug} has no switch");
    }
    let directory = root().join("target/explore-comparison");
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    let searching = shell.within(&directory).with("SEEDED_BUGS", BUGS.join(","));
    let mut first_runs: BTreeMap<String, BTreeMap<(&str, u64), String>> = BTreeMap::new();
    for (seed, kind) in (1..=arguments.searches).flat_map(|seed| KINDS.map(|kind| (seed, kind))) {
        let options = format!(
            "explore --runs {} --seed {seed} --jobs {}",
            arguments.runs, arguments.jobs
        );
        let mut words = vec![word(&simulator)?];
        words.extend(options.split(' ').chain((kind == "blind").then_some("--blind")));
        let (status, output) = searching.capture(&words)?;
        fs::write(directory.join(format!("{kind}-{seed}")), &output)?;
        // The exit code is 1 if a property is violated.
        ensure!(matches!(status.code(), Some(0 | 1)), "the search failed ({status})");
        for (run, property) in output.lines().filter_map(violation) {
            let of_property = first_runs.entry(property.into()).or_default();
            of_property.entry((kind, seed)).or_insert_with(|| run.into());
        }
        for line in output.lines().filter(|line| line.contains(" runs in ")) {
            shell.print(format_args!("{kind}-{seed}: {line}"));
        }
    }
    for (property, runs) in &first_runs {
        let cell = |kind, seed| format!("{:>6}", runs.get(&(kind, seed)).map_or("-", String::as_str));
        let columns = |kind| {
            (1..=arguments.searches)
                .map(|seed| cell(kind, seed))
                .collect::<String>()
        };
        let [guided, blind] = KINDS.map(columns);
        shell.print(format_args!("{property:<32} guided{guided}    blind{blind}"));
    }
    Ok(())
}
