//! `cargo sim sweep`: many seeds of one scenario, or of all, run by worker processes.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use scenarios::client_group::parse_range;
use scenarios::corpus::Failure;
use scenarios::engine::EngineKind;
use scenarios::{exploratory, page};
use serde::Serialize;
use sim::events::word_of;
use sim::fault::KINDS;

use super::input::{self, Changes};
use super::progress::ProgressFile;
use super::summary::Summary;
use super::worker::{Failed, SeedResult, Worker};

/// For how many failures a report page is written.
const PAGES: usize = 10;

/// Between two progress reports, where there is no terminal for a bar.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct Sweep {
    /// Scenario name [default: the one in the `--faults` file, or all scenarios except `one-to-thirty`]
    name: Option<String>,
    /// Range of seeds, as A..B (excluding B)
    #[arg(long, value_parser = seeds, required_unless_present = "fresh", conflicts_with = "fresh")]
    seeds: Option<Range<u64>>,
    /// Run this many seeds, starting at a number derived from the current commit
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    fresh: Option<u64>,
    /// Number of worker processes
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Print one JSON line per seed, and a final one with the totals
    #[arg(long)]
    json: bool,
    /// Stop after the first failed seed
    #[arg(long)]
    until_failure: bool,
    /// Append the results to this file, and skip the seeds that it already contains
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Time limit for one seed, in seconds
    #[arg(long, default_value_t = 120)]
    timeout: u64,
    /// Run only the seeds that inject one of these kinds of faults (see `list`)
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(KINDS), hide_possible_values = true, conflicts_with = "faults")]
    with: Vec<String>,
    #[command(flatten)]
    changes: Changes,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    parse_range(text)
        .filter(|range: &Range<u64>| range.start < range.end)
        .ok_or_else(|| "expected a non-empty range A..B that excludes B, such as 0..100, or 7..8 for seed 7".into())
}

/// Seeds from the first digits of the commit: new ones with every change, and the same for everyone who investigates it.
fn fresh(count: u64) -> Range<u64> {
    let today = || {
        let days = SystemTime::UNIX_EPOCH.elapsed().map(|since| since.as_secs() / 86_400);
        days.unwrap_or_default() << 32
    };
    let from = input::git(&["rev-parse", "HEAD"])
        .and_then(|commit| u64::from_str_radix(commit.get(..8)?, 16).ok())
        .unwrap_or_else(today);
    from..from + count
}

/// The scenarios to run.
fn names(engine: EngineKind, name: Option<&str>) -> Result<Vec<String>> {
    if let Some(name) = name {
        input::scenario(name, 0)?;
        return match engine.refuses(name) {
            Some(why) => bail!("cannot run {name} with {}: {why}", engine.name()),
            None => Ok(vec![name.to_owned()]),
        };
    }
    let entries = exploratory::ALL.iter().filter(|entry| entry.name != exploratory::LONG);
    let beside_rocks = entries.clone().map(|entry| entry.beside_rocks);
    let names = entries.map(|entry| entry.name);
    let names = names.chain(beside_rocks.filter(|_| cfg!(feature = "rocks")));
    let names = names.filter(|name| engine.refuses(name).is_none());
    Ok(names.map(str::to_owned).collect())
}

/// Whether a seed injects one of these kinds of faults.
fn injects(name: &str, seed: u64, kinds: &[String]) -> bool {
    let faults = exploratory::by_name(name, seed).map(|scenario| scenario.planned_faults(seed));
    faults.iter().flatten().any(|(_, fault)| kinds.contains(&fault.kind()))
}

/// The seeds that no worker has begun.
type Tasks = Arc<Mutex<std::vec::IntoIter<(String, u64)>>>;

/// Runs all tasks in worker processes.
fn start_workers(engine: EngineKind, sweep: &Sweep, tasks: &Tasks) -> Receiver<SeedResult> {
    let (send, results) = channel();
    for _ in 0..sweep.jobs.max(1) {
        let (tasks, send) = (Arc::clone(tasks), send.clone());
        let mut worker = Worker {
            engine,
            changes: sweep.changes.clone(),
            timeout: Duration::from_secs(sweep.timeout),
            process: None,
        };
        thread::spawn(move || {
            let next = || tasks.lock().ok().and_then(|mut tasks| tasks.next());
            while let Some((name, seed)) = next() {
                if send.send(worker.run(&name, seed)).is_err() {
                    break;
                }
            }
        });
    }
    results
}

/// What the seeds so far have shown.
#[derive(Default)]
struct Results {
    summary: Summary,
    failures: Vec<SeedResult>,
}

impl Results {
    /// Counts a result, and prints it if it is a failure or JSON is asked for.
    fn add(&mut self, engine: EngineKind, sweep: &Sweep, result: SeedResult) {
        self.summary.add(&result);
        // The maximum rates are those of the whole table. Any other mix of faults has its own.
        if result.name == "swarm" && sweep.with.is_empty() && sweep.changes.options().is_empty() {
            self.summary.add_to_rates(&result);
        }
        if sweep.json {
            println!("{}", serde_json::to_string(&result).unwrap_or_default());
        }
        if let Some(failed) = &result.failed {
            if !sweep.json {
                print_failure(engine, &sweep.changes, &result, failed);
            }
            self.failures.push(result);
        }
    }

    /// Whether no other seed is to start.
    fn ends(&self, sweep: &Sweep) -> bool {
        sweep.until_failure && !self.failures.is_empty()
    }
}

/// Whether every property held in all runs, and no exemption has exceeded its maximum rate.
///
/// # Errors
/// When there is no such scenario, the engine can't run it, or the file of `--resume` can't be used.
pub(crate) fn sweep(engine: EngineKind, sweep: &Sweep) -> Result<bool> {
    let read = |path: &Path| Failure::read_fault_file(path).with_context(|| format!("cannot read {}", path.display()));
    let faults = sweep.changes.faults.as_deref().map(read).transpose()?;
    let recorded = faults.as_ref().map(|file| file.scenario.as_str());
    let recorded = recorded.filter(|name| !name.is_empty());
    let names = names(engine, sweep.name.as_deref().or(recorded))?;
    for name in &names {
        sweep.changes.input(name, 0)?;
    }
    let seeds = match (&sweep.seeds, sweep.fresh) {
        (Some(seeds), _) => seeds.clone(),
        (None, count) => fresh(count.unwrap_or(1)),
    };
    if sweep.fresh.is_some() && !sweep.json {
        println!("  fresh  --seeds {}..{}", seeds.start, seeds.end);
    }
    let mut results = Results::default();
    let mut done = BTreeSet::new();
    let earlier = |result: SeedResult| {
        if seeds.contains(&result.seed)
            && names.contains(&result.name)
            && done.insert((result.name.clone(), result.seed))
        {
            results.add(engine, sweep, result);
        }
    };
    let mut options = format!("--engine {}{}", engine.name(), sweep.changes.options());
    if let Some(faults) = &faults {
        // Results for an earlier version of the file must not be reused.
        options += &format!(" ({:016x})", word_of([toml::to_string(faults)?.as_bytes()]));
    }
    let file = sweep.resume.as_deref();
    let mut file = file
        .map(|path| ProgressFile::open(path, &options, earlier))
        .transpose()?;
    let tasks: Vec<(String, u64)> = seeds
        .flat_map(|seed| names.iter().map(move |name| (name.clone(), seed)))
        .filter(|task| !done.contains(task) && !results.ends(sweep))
        .filter(|(name, seed)| sweep.with.is_empty() || injects(name, *seed, &sweep.with))
        .collect();
    if tasks.is_empty() && done.is_empty() {
        bail!("no seed in this range injects a fault of the `--with` kinds");
    }
    let all = tasks.len();
    let bar = match sweep.json {
        true => ProgressBar::hidden(),
        false => ProgressBar::new(all as u64),
    };
    let style = ProgressStyle::with_template("{elapsed_precise} [{bar:40}] {pos}/{len} {per_sec} eta {eta} {msg}");
    bar.set_style(style.expect("the template is well-formed"));

    let started = Instant::now();
    let (has_bar, mut reported) = (sweep.json || io::stderr().is_terminal(), started);
    let tasks = Arc::new(Mutex::new(tasks.into_iter()));
    for result in start_workers(engine, sweep, &tasks) {
        if let Some(file) = &mut file {
            file.append(&result)?;
        }
        bar.suspend(|| results.add(engine, sweep, result));
        bar.inc(1);
        let progress = format!("{} failed\n{}", results.failures.len(), results.summary.progress());
        if !has_bar && reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            let (done, spent) = (bar.position(), started.elapsed().as_secs());
            eprintln!("  {done} of {all} seeds after {spent} s, {progress}");
        }
        bar.set_message(progress);
        // Earlier seeds are finished: which failure is the first must not depend on the speed of the workers.
        if results.ends(sweep)
            && let Ok(mut left) = tasks.lock()
        {
            *left = Vec::new().into_iter();
        }
    }
    let Results { summary, mut failures } = results;
    failures.sort_by(|a, b| (a.seed, &a.name).cmp(&(b.seed, &b.name)));
    bar.finish_and_clear();
    if sweep.json {
        print_json(&summary, failures.first());
    } else {
        summary.print(started.elapsed(), done.len());
        for result in failures.iter().take(PAGES) {
            write_page(engine, &sweep.changes, result);
        }
    }
    Ok(failures.is_empty() && summary.exceeded_rates().is_empty())
}

fn print_failure(engine: EngineKind, changes: &Changes, result: &SeedResult, failed: &Failed) {
    let (name, seed) = (&result.name, result.seed);
    let word = if failed.violated { "violated" } else { "inconclusive" };
    println!(
        "  {name}, seed {seed} failed\n  {word} {}: {}",
        failed.property, failed.because
    );
    if let Some(scenario) = &result.scenario {
        println!("{scenario}");
    }
    let (command, options) = (engine.command(name), changes.options());
    println!("  replay  {command} run {name} --seed {seed}{options}");
    // The corpus, the default place of the file, is replayed by the default engine.
    let is_for_corpus = engine == EngineKind::Default && changes.faults.is_none();
    let out = if is_for_corpus { "" } else { " --out FILE" };
    println!("  shrink  {command} shrink {name} --seed {seed}{options}{out}");
}

/// Writes the report page of a failure in another process, if its run had an end.
fn write_page(engine: EngineKind, changes: &Changes, result: &SeedResult) {
    if result.hash.is_empty() {
        return;
    }
    let path = page::default_path(&result.name, result.seed);
    let status = std::env::current_exe().and_then(|program| {
        Command::new(program)
            .args(["--engine", engine.name(), "report", &result.name, "--seed"])
            .arg(result.seed.to_string())
            .args(changes.arguments())
            .arg("--out")
            .arg(&path)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
    });
    // The exit code of a failed run.
    if status.is_ok_and(|status| status.code() == Some(1)) {
        println!("  report  {}", path.display());
    }
}

/// The last line of `--json`.
#[derive(Serialize)]
struct JsonSummary<'a> {
    first_failure: Option<&'a SeedResult>,
    exceeded_rates: Vec<&'static str>,
    #[serde(flatten)]
    summary: &'a Summary,
}

fn print_json(summary: &Summary, first_failure: Option<&SeedResult>) {
    let summary = JsonSummary {
        first_failure,
        exceeded_rates: summary.exceeded_rates(),
        summary,
    };
    println!("{}", serde_json::to_string(&summary).unwrap_or_default());
}
