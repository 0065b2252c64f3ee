//! One seed of every scenario, in which every property holds. The feature `slow-tests` also checks that the scenario
//! reached what it tests, and that every rare event happens, with further seeds where the first does not suffice.
//! `--ignored` runs every second seed, and checks that another process gives the same run.
//! Each scenario is a test of its name, so that a filter selects it. `cargo sim sweep` runs more seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, ExitCode};
use std::sync::Arc;

use libtest_mimic::{Arguments, Failed, Trial};
use scenarios::coverage;
use scenarios::exploratory::{ALL, LONG, by_name};
use scenarios::page;
use scenarios::run::Run;
use scenarios::runner::run;

const SLOW_TESTS: bool = cfg!(feature = "slow-tests");

const FIRST_SEED: u64 = 100;
const SECOND_SEED: u64 = 101;

/// Seeds to try until a scenario has met its required coverage. Most need one.
const COVERAGE_SEEDS: u64 = 12;

/// Seeds to try for a rare event, beginning with one that once showed it: the order of events changes with the code.
const SEEDS_AFTER: u64 = 40;

/// Rare events that the first seed of every scenario does not show, and where they were seen: a scenario and a seed.
const SEEN: [(&str, &str, u64); 7] = [
    ("bucket deletion finished by another node", "bucket-deletion-race", 149),
    ("failed fork released its source", "forks-under-partitions", 138),
    ("drain timed out", "tiering", 104),
    ("incomplete Raft snapshot discarded", "snapshot-catch-up", 203),
    ("Raft snapshot transfer restarted", "snapshot-receiver-restarts", 102),
    ("upload of a stream snapshot abandoned", "snapshot-trim-race", 105),
    ("disk corruption detected", "disk-corruption", 117),
];

/// The run of the same seed in another process, if it differs.
#[expect(
    clippy::disallowed_methods,
    reason = "only another process shows that the seed alone decides"
)]
fn difference_in_another_process(name: &str, seed: u64, run: &Run) -> Option<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["run", name, "--json", "--seed", &seed.to_string()])
        .output()
        .expect("the program is there");
    let said = String::from_utf8_lossy(&output.stdout);
    let hash = format!("\"hash\":\"{:016x}\"", run.hash);
    (!said.contains(&hash)).then(|| {
        format!("{name} {seed}: not {hash} in another process; see `cargo sim check-determinism {name} --seed {seed}`")
    })
}

fn run_seed(name: &str, seed: u64) -> Run {
    run(by_name(name, seed).expect("it is in the list"), seed, None)
}

fn violation(name: &str, seed: u64, run: &Run) -> Option<String> {
    (!run.passes()).then(|| format!("{name} {seed}:\n{}", page::report(run)))
}

/// The result of a scenario's seeds.
#[derive(Default)]
struct Outcome {
    failures: Vec<String>,
    rare: BTreeMap<String, u64>,
}

fn run_seeds(name: &str) -> Outcome {
    let (mut outcome, mut met) = (Outcome::default(), BTreeSet::new());
    for seed in FIRST_SEED..FIRST_SEED + COVERAGE_SEEDS {
        let run = run_seed(name, seed);
        add(&mut outcome.rare, &run.rare_events);
        met.extend(coverage::observations(&run));
        outcome.failures.extend(violation(name, seed, &run));
        if !SLOW_TESTS || coverage::missing(name, &met).is_empty() {
            return outcome;
        }
    }
    let missing = coverage::missing(name, &met);
    outcome.failures.push(format!("{name}: in no seed: {missing:?}"));
    outcome
}

fn the_second_seed_holds_in_two_processes(name: &str) -> Result<(), Failed> {
    let run = run_seed(name, SECOND_SEED);
    let failure = violation(name, SECOND_SEED, &run).or_else(|| difference_in_another_process(name, SECOND_SEED, &run));
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn add(sums: &mut BTreeMap<String, u64>, more: &BTreeMap<String, u64>) {
    for (what, times) in more {
        *sums.entry(what.clone()).or_default() += times;
    }
}

fn short_scenarios() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|entry| entry.name).filter(|name| *name != LONG)
}

/// Rare events that happened in none of the runs, nor from where they were once seen on, nor with a second seed.
fn missed(mut rare: BTreeMap<String, u64>) -> Vec<String> {
    for (what, name, from) in SEEN {
        for seed in from..from + SEEDS_AFTER {
            if rare[what] > 0 {
                break;
            }
            add(&mut rare, &run_seed(name, seed).rare_events);
        }
    }
    for name in short_scenarios() {
        if rare.values().all(|times| *times > 0) {
            break;
        }
        let more = run_seed(name, SECOND_SEED).rare_events;
        for (what, _) in more.iter().filter(|(what, times)| **times > 0 && rare[*what] == 0) {
            eprintln!("an entry in `SEEN` would save time: ({what:?}, {name:?}, {SECOND_SEED})");
        }
        add(&mut rare, &more);
    }
    let never = rare.into_iter().filter(|(_, times)| *times == 0);
    never.map(|(what, _)| what).collect()
}

/// The seeds of a scenario run once, for its own test or for that of the rare events.
#[expect(clippy::disallowed_types, reason = "the tests share it, and no simulation does")]
type Seeds = std::sync::LazyLock<Outcome, Box<dyn FnOnce() -> Outcome + Send>>;

fn every_property_holds(seeds: &Seeds) -> Result<(), Failed> {
    let failures = &seeds.failures;
    failures.is_empty().then_some(()).ok_or(failures.join("\n").into())
}

fn every_rare_event_happens(scenarios: &[Arc<Seeds>]) -> Result<(), Failed> {
    let mut rare = BTreeMap::new();
    for seeds in scenarios {
        add(&mut rare, &seeds.rare);
    }
    let missed = missed(rare);
    let failure = format!("never happened: {missed:?}; find a seed with `cargo sim sweep` for `SEEN` here");
    missed.is_empty().then_some(()).ok_or(failure.into())
}

fn main() -> ExitCode {
    let mut scenarios = Vec::new();
    let mut trials = Vec::new();
    for entry in ALL {
        let seeds = Arc::new(Seeds::new(Box::new(move || run_seeds(entry.name))));
        scenarios.push(seeds.clone());
        trials.push(Trial::test(entry.name, move || every_property_holds(&seeds)));
    }
    if SLOW_TESTS {
        trials.push(Trial::test("every_rare_event_happens", move || {
            every_rare_event_happens(&scenarios)
        }));
    }
    for name in short_scenarios() {
        let test = move || the_second_seed_holds_in_two_processes(name);
        trials.push(Trial::test(format!("{name}::second_seed"), test).with_ignored_flag(true));
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}
