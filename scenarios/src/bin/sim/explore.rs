//! `cargo sim explore`: searches for failures, guided by what runs reach.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use jepsen::verdict::Verdict;
use scenarios::corpus::Failure;
use scenarios::explore::{BATCH, Explorer, Reached, SCENARIO, failure_of};
use scenarios::names::{DESCRIPTIONS, PROPERTY_NAMES};
use scenarios::runner::run;

use super::input::commit;

/// Where failures are written.
const FOLDER: &str = "target/explore";

#[derive(Args)]
pub(crate) struct Explore {
    /// Time limit of the search; required without `--runs`
    #[arg(long, required_unless_present = "runs")]
    minutes: Option<f64>,
    /// Maximum number of runs
    #[arg(long)]
    runs: Option<u64>,
    /// Seed of the search, which is deterministic for a given corpus and build
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Directory of runs that reached new coverage. The search resumes from them, and adds new ones
    #[arg(long)]
    corpus: Option<PathBuf>,
    /// Stop at the first failure
    #[arg(long)]
    until_failure: bool,
    /// Sample every run at random, as a baseline for the guided search
    #[arg(long)]
    blind: bool,
    /// Number of parallel runs
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    jobs: u32,
}

/// What a run has reached, or the property that it violates and why.
type Outcome = Result<Reached, (String, String)>;

/// Whether nothing failed.
///
/// # Errors
/// When a file can't be read or written.
pub(crate) fn explore(arguments: &Explore) -> Result<bool> {
    let began = Instant::now();
    let lasts = arguments
        .minutes
        .map(|minutes| Duration::from_secs_f64(minutes.clamp(0.0, 1e6) * 60.0));
    let mut explorer = Explorer::new(arguments.seed, arguments.blind);
    // What these reach depends on the code, so they run again.
    let corpus = arguments.corpus.as_deref().map_or(Ok(Vec::new()), read)?;
    let (mut known, mut files) = (corpus.chunks(BATCH), corpus.len());
    let (mut runs, mut violated) = (0, BTreeSet::new());
    while lasts.is_none_or(|lasts| began.elapsed() < lasts) && arguments.runs.is_none_or(|most| runs < most) {
        let (records, folder) = match known.next() {
            Some(known) => (known.to_vec(), None),
            None => (explorer.plan(), arguments.corpus.as_deref()),
        };
        for (record, outcome) in records.iter().zip(execute(&records, arguments.jobs)) {
            runs += 1;
            match outcome {
                Ok(reached) => {
                    if let (true, Some(folder)) = (explorer.note(record, reached), folder) {
                        write(record, folder, &format!("{files:05}-{}", record.seed))?;
                        files += 1;
                    }
                }
                Err((property, because)) if violated.insert(property.clone()) => {
                    let failure = Failure {
                        violated: property.clone(),
                        ..record.clone()
                    };
                    let path = write(&failure, Path::new(FOLDER), &property)?;
                    let spent = began.elapsed().as_secs_f64();
                    println!("  run {runs} after {spent:.0} s violates {property}: {because}");
                    println!("    cargo sim run {SCENARIO} --faults {}", path.display());
                }
                Err(_) => {}
            }
        }
        if arguments.until_failure && !violated.is_empty() {
            break;
        }
    }
    report(&explorer, runs, began.elapsed(), violated.len());
    Ok(violated.is_empty())
}

/// Runs all records, in so many threads.
fn execute(records: &[Failure], jobs: u32) -> Vec<Outcome> {
    let next = AtomicUsize::new(0);
    let work = || {
        let places = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let outcomes = places.map_while(|place| Some((place, one(records.get(place)?))));
        outcomes.collect::<Vec<_>>()
    };
    let mut outcomes: Vec<(usize, Outcome)> = thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended
            .flat_map(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    outcomes.sort_by_key(|(place, _)| *place);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

fn one(record: &Failure) -> Outcome {
    let run = run(record.by_faults().expect("there is a swarm"), record.rng(), None);
    match failure_of(&run).map(|failure| (&failure.law, &failure.verdict)) {
        Some((property, Verdict::Broken { because, .. })) => {
            Err((PROPERTY_NAMES.current(property).to_owned(), because.clone()))
        }
        _ => Ok(Reached::by(&run)),
    }
}

fn read(folder: &Path) -> Result<Vec<Failure>> {
    let named = || format!("cannot read {}", folder.display());
    fs::create_dir_all(folder).with_context(named)?;
    let paths = Failure::files_in(folder).with_context(named)?;
    let read = |path: &PathBuf| {
        let record = Failure::read(path)?;
        let is_possible = record.parameters.as_ref().is_some_and(|it| it.is_possible());
        ensure!(
            is_possible && record.scenario == SCENARIO,
            "{}: expected a `{SCENARIO}` run with valid parameters",
            path.display()
        );
        Ok(record)
    };
    paths.iter().map(read).collect()
}

fn write(record: &Failure, folder: &Path, name: &str) -> Result<PathBuf> {
    let path = folder.join(format!("{name}.toml"));
    let record = Failure {
        commit: commit(),
        ..record.clone()
    };
    fs::create_dir_all(folder)
        .and_then(|()| record.write(Some(&path)))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn report(explorer: &Explorer, runs: u64, took: Duration, failures: usize) {
    let reached = explorer.reached();
    let (alone, pairs): (Vec<_>, Vec<_>) = reached.iter().partition(|(feature, _)| feature.during.is_none());
    println!(
        "  {runs} runs in {:.0} s, {:.1} runs/s: {} events, {} event-fault pairs, {failures} failures",
        took.as_secs_f64(),
        runs as f64 / took.as_secs_f64().max(0.001),
        alone.len(),
        pairs.len(),
    );
    println!("  events reached");
    for (feature, runs) in &alone {
        println!("  {runs:>7}  {feature}");
    }
    let mut rarest = pairs;
    rarest.sort_by_key(|(_, runs)| **runs);
    println!("  rarest pairs");
    for (feature, runs) in rarest.iter().take(12) {
        println!("  {runs:>7}  {feature}");
    }
    let never: Vec<&str> = scenarios::rare_event_names()
        .filter(|name| !reached.keys().any(|feature| feature.event == *name))
        .map(|name| DESCRIPTIONS.current(name))
        .collect();
    let never = never.join("\n           ");
    println!("  never    {}", if never.is_empty() { "–" } else { &never });
}
