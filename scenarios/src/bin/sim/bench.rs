//! Measures how fast seeds run, one after the other in one process, and whether memory use is stable.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use scenarios::runner::run;

use super::input;

/// Seeds before the measurement: the first ones pay for pages and tables that all share.
const WARM_UP: u64 = 5;

#[derive(Args)]
pub(crate) struct Bench {
    /// Scenario name (see `list`)
    #[arg(default_value = "steady-state")]
    name: String,
    /// Number of seeds, starting at 0
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
}

/// Sums over the seeds.
#[derive(Default)]
struct Sums {
    failed: u64,
    calls: u64,
    faults: u64,
    steps: u64,
    lasted: Duration,
}

/// Whether every property held.
///
/// # Errors
/// When there is no such scenario.
pub(crate) fn bench(bench: &Bench) -> Result<bool> {
    let Bench { name, seeds } = bench;
    run_seeds(name, WARM_UP)?;
    let (memory, from, started) = (resident_mib(), cpu_time(), Instant::now());
    let sums = run_seeds(name, *seeds)?;
    let (clock, spent) = match (from, cpu_time()) {
        (Some(from), Some(to)) => ("CPU time", to - from),
        // Without it, the machine should be idle.
        _ => ("wall-clock time", started.elapsed()),
    };
    let (spent, count) = (spent.as_secs_f64(), *seeds as f64);
    println!(
        "  {name}: {seeds} seeds in {spent:.1} s of {clock}: {:.1} seeds/s, {:.2} million steps/s",
        count / spent,
        sums.steps as f64 / spent / 1e6,
    );
    println!(
        "  per seed: {:.0} s simulated, {} requests, {} faults, {} steps, {:.1} ms",
        sums.lasted.as_secs_f64() / count,
        sums.calls / seeds,
        sums.faults / seeds,
        sums.steps / seeds,
        spent * 1e3 / count,
    );
    if let (Some(before), Some(after)) = (memory, resident_mib()) {
        println!("  memory: {before:.0} MiB after {WARM_UP} seeds, {after:.0} MiB at the end");
    }
    if sums.failed > 0 {
        println!(
            "  {} seeds failed; list them with `cargo sim sweep {name} --seeds 0..{seeds}`",
            sums.failed
        );
    }
    Ok(sums.failed == 0)
}

fn run_seeds(name: &str, seeds: u64) -> Result<Sums> {
    let mut sums = Sums::default();
    for seed in 0..seeds {
        let run = run(input::scenario(name, seed)?, seed, None);
        sums.failed += u64::from(!run.passes());
        sums.calls += run.history.events.len() as u64;
        sums.faults += run.faults.len() as u64;
        sums.steps += run.steps;
        sums.lasted += run.lasted;
    }
    Ok(sums)
}

/// The CPU time of this thread, where the system tells it, as Linux does.
fn cpu_time() -> Option<Duration> {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let ns = schedstat.split(' ').next()?.parse().ok()?;
    Some(Duration::from_nanos(ns))
}

/// The resident memory of this process, where the system tells it.
pub(crate) fn resident_mib() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse().ok()?;
    Some(kib / 1024.0)
}
