//! The summary of a sweep: by scenario, by kind of fault, and by rare event.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use jepsen::report::Tally;
use node::decision_row::DecisionRow;
use scenarios::exemptions::Rate;
use scenarios::{count_of, exemptions};
use serde::Serialize;
use sim::cluster::Exemption;
use sim::fault::KINDS;

use super::output::describe_writes;
use super::worker::SeedResult;

/// The exemptions that skip a fault, and not a check.
const SKIPPED_FAULTS: [Exemption; 3] = [
    Exemption::FaultDuringCheck,
    Exemption::ProcedureSkipped,
    Exemption::DamageWithoutRedundancy,
];

fn add_calls(sum: &mut Tally, more: &Tally) {
    sum.writes_done += more.writes_done;
    sum.writes_refused += more.writes_refused;
    sum.writes_unknown += more.writes_unknown;
    sum.reads_done += more.reads_done;
    sum.reads_failed += more.reads_failed;
}

/// A column of the table of scenarios: its title, its width, and its value.
type Column = (&'static str, usize, fn(&ScenarioSum) -> String);

const COLUMNS: [Column; 10] = [
    ("seeds", 7, |sum| sum.seeds.to_string()),
    ("failed", 7, |sum| sum.failed.to_string()),
    ("requests", 9, |sum| sum.calls.to_string()),
    ("written", 9, |sum| sum.by_outcome.writes_done.to_string()),
    ("indeterm.", 9, |sum| sum.by_outcome.writes_unknown.to_string()),
    ("faults", 7, |sum| sum.faults.to_string()),
    ("snapshots", 9, |sum| sum.snapshots.to_string()),
    ("flips", 7, |sum| sum.flipped.to_string()),
    ("recover s", 9, |sum| format!("{:.1}", sum.converged_s_max)),
    ("s/seed", 7, |sum| format!("{:.2}", sum.spent_s / sum.seeds as f64)),
];

/// Sums of one scenario.
#[derive(Clone, Debug, Default, Serialize)]
struct ScenarioSum {
    seeds: usize,
    failed: usize,
    calls: usize,
    #[serde(flatten)]
    by_outcome: Tally,
    faults: usize,
    snapshots: u64,
    flipped: u64,
    /// The longest time to converge after a fault phase.
    converged_s_max: f64,
    lasted_s: f64,
    spent_s: f64,
}

/// Sums of all.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Summary {
    scenarios: BTreeMap<String, ScenarioSum>,
    /// Faults by kind.
    faults: BTreeMap<String, u64>,
    /// Rare events, also those that never happened.
    rare_events: BTreeMap<String, u64>,
    /// In how many seeds each happened.
    rare_seeds: BTreeMap<String, u64>,
    /// In how many seeds each row of a decision table applied, if in any.
    decision_rows: BTreeMap<String, u64>,
    /// The requests during faults, those of them that had to succeed, and the others that had to get a response in time.
    requests_during_faults: u64,
    guaranteed_during_faults: u64,
    timed_during_faults: u64,
    /// The faults that were injected or skipped.
    planned_faults: u64,
    /// Holds at lock sites.
    holds: sim::engine::HoldCoverage,
    /// How often each exemption applied.
    exemptions: BTreeMap<String, u64>,
    /// In how many seeds it did.
    exemption_seeds: BTreeMap<String, u64>,
    /// Their rates in the seeds of `swarm`, unless its faults were changed or selected.
    exemption_rates: BTreeMap<&'static str, Rate>,
    /// In how many seeds each property was inconclusive.
    inconclusive: BTreeMap<String, u64>,
    /// Faults that the engine doesn't have: why, and how many.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    unsupported: BTreeMap<String, u64>,
    /// Memory of the worker processes, by the number of digits of how many seeds they had run.
    memory: BTreeMap<u32, Mean>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Mean {
    sum: f64,
    count: u64,
}

impl Summary {
    pub(crate) fn add(&mut self, result: &SeedResult) {
        let sum = self.scenarios.entry(result.name.clone()).or_default();
        sum.seeds += 1;
        sum.failed += usize::from(result.failed.is_some());
        sum.calls += result.calls;
        add_calls(&mut sum.by_outcome, &result.by_outcome);
        sum.faults += result.harmful_faults;
        sum.snapshots += result.coverage.snapshots;
        sum.flipped += result.coverage.flipped;
        sum.converged_s_max = sum.converged_s_max.max(result.converged_s);
        sum.lasted_s += result.lasted_s;
        sum.spent_s += result.spent_s;
        if let Some((nth, mib)) = result.memory_mib {
            let mean = self.memory.entry(nth.max(1).ilog10()).or_default();
            mean.sum += mib;
            mean.count += 1;
        }
        for (name, times) in &result.rare_events {
            *self.rare_seeds.entry(name.clone()).or_default() += u64::from(*times > 0);
        }
        for row in &result.decision_rows {
            *self.decision_rows.entry(row.clone()).or_default() += 1;
        }
        self.requests_during_faults += result.coverage.requests_during_faults;
        self.guaranteed_during_faults += result.coverage.guaranteed_during_faults;
        self.timed_during_faults += result.coverage.timed_during_faults;
        self.planned_faults += result.coverage.planned_faults;
        self.holds.add(&result.holds);
        for name in result.exemptions.keys() {
            *self.exemption_seeds.entry(name.clone()).or_default() += 1;
        }
        for property in &result.inconclusive {
            *self.inconclusive.entry(property.clone()).or_default() += 1;
        }
        for (all, of_seed) in [
            (&mut self.faults, &result.faults),
            (&mut self.rare_events, &result.rare_events),
            (&mut self.exemptions, &result.exemptions),
            (&mut self.unsupported, &result.unsupported),
        ] {
            for (what, times) in of_seed {
                *all.entry(what.clone()).or_default() += times;
            }
        }
    }

    /// Counts a seed for the rates of exemptions.
    pub(crate) fn add_to_rates(&mut self, result: &SeedResult) {
        Rate::add_run(&mut self.exemption_rates, &result.exemptions);
    }

    /// The exemptions that apply more often than they may.
    pub(crate) fn exceeded_rates(&self) -> Vec<&'static str> {
        let exceeded = self.exemption_rates.iter().filter(|(_, rate)| rate.is_exceeded());
        exceeded.map(|(name, _)| *name).collect()
    }

    /// The sums so far, while the sweep runs.
    pub(crate) fn progress(&self) -> String {
        let met = self.rare_events.values().filter(|times| **times > 0).count();
        let all = self.rare_events.len();
        format!(
            "{}\n  rare     {met} of {all} rare events reached",
            self.faults_and_calls()
        )
    }

    /// The rare events that happened, the most frequent first.
    fn rare_lines(&self) -> String {
        let line = |what: &str, times| {
            let seeds = count_of(self.rare_seeds[what], "seed");
            format!("{times} × {what} in {seeds}")
        };
        list_by_frequency(&self.rare_events, line, "\n           ")
    }

    fn faults_and_calls(&self) -> String {
        let mut calls = Tally::default();
        for sum in self.scenarios.values() {
            add_calls(&mut calls, &sum.by_outcome);
        }
        let (writes, done, failed) = (describe_writes(&calls), calls.reads_done, calls.reads_failed);
        let all = self.faults.clone().into_iter();
        let (faults, repairs) = all.partition(|(kind, _)| KINDS.contains(&kind.as_str()));
        let [faults, repairs] = [faults, repairs].map(|times| by_frequency(&times, " "));
        format!(
            "  injected {faults}\n  healed   {repairs}\n  writes   {writes}\n  \
             reads    {done} succeeded, {failed} failed"
        )
    }

    /// Prints the table at the end. So many seeds had run `earlier`, before the time that was `spent`.
    pub(crate) fn print(&self, spent: Duration, earlier: usize) {
        let titles = COLUMNS.map(|(title, width, _)| format!("{title:>width$}"));
        println!("  {:<34} {}", "", titles.join(" "));
        for (name, sum) in &self.scenarios {
            let values = COLUMNS.map(|(_, width, value)| format!("{:>width$}", value(sum)));
            println!("  {name:<34} {}", values.join(" "));
        }
        println!("{}", self.faults_and_calls());
        println!("  rare     {}", self.rare_lines());
        let never = self.rare_events.iter().filter(|(_, times)| **times == 0);
        let never: Vec<&str> = never.map(|(what, _)| what.as_str()).collect();
        if !never.is_empty() {
            println!("  never    {}", never.join("\n           "));
        }
        if !self.decision_rows.is_empty() {
            let rows = DecisionRow::ALL.iter().map(|row| row.name());
            let unreached: Vec<&str> = rows.filter(|row| !self.decision_rows.contains_key(*row)).collect();
            let (reached, all) = (self.decision_rows.len(), DecisionRow::ALL.len());
            let unreached = or_none(unreached.join(", "));
            println!("  rows     {reached} of {all} rows of decision tables reached; not reached: {unreached}");
        }
        if let requests @ 1.. = self.requests_during_faults {
            let [succeed, respond] =
                [self.guaranteed_during_faults, self.timed_during_faults].map(|count| 100 * count / requests);
            println!(
                "  judged   of {requests} requests during faults, {succeed} % had to succeed, and another {respond} % to get a response in time"
            );
        }
        if let planned @ 1.. = self.planned_faults {
            let skips = SKIPPED_FAULTS.iter().filter_map(|it| self.exemptions.get(it.name()));
            let skipped: u64 = skips.sum();
            println!(
                "  planned  {planned} faults, of which {} % were skipped",
                100 * skipped / planned
            );
        }
        if !self.holds.is_empty() {
            println!("  holds    {}", self.holds);
        }
        for (name, times) in &self.exemptions {
            let seeds = count_of(self.exemption_seeds[name], "seed");
            let reason = exemptions::reason(name).unwrap_or_default();
            let rate = self.exemption_rates.get(name.as_str());
            let rate = rate.map_or(String::new(), |rate| format!(" ({rate})"));
            println!("  exempt   {times} × {name} in {seeds}{rate}. {reason}");
        }
        for name in self.exceeded_rates() {
            println!("  exceeded {name}: {}", self.exemption_rates[name]);
        }
        println!("  inconclusive {}", by_frequency(&self.inconclusive, " × "));
        for (why, times) in &self.unsupported {
            println!("  skipped  {times} × {why}");
        }
        // The first runs pay for what all share.
        let memory = self.memory.iter().filter(|(digits, _)| **digits > 0);
        let memory = memory.map(|(digits, mean)| {
            let (from, mib) = (10_u64.pow(*digits), mean.sum / mean.count.max(1) as f64);
            format!("{mib:.0} MiB after {from} seeds")
        });
        let memory: Vec<String> = memory.collect();
        if !memory.is_empty() {
            println!("  memory per worker: {}", memory.join(", "));
        }
        let seeds: usize = self.scenarios.values().map(|sum| sum.seeds).sum();
        let lasted: f64 = self.scenarios.values().map(|sum| sum.lasted_s).sum();
        let spent = spent.as_secs_f64();
        let resumed = match earlier {
            0 => String::new(),
            _ => format!("; {} run since resuming,", seeds - earlier),
        };
        println!(
            "  {seeds} seeds, {:.1} hours simulated{resumed} in {spent:.0} s, {:.1} seeds/s",
            lasted / 3600.0,
            (seeds - earlier) as f64 / spent.max(0.001)
        );
    }
}

/// `12 crash, 3 heal`, the most frequent first, without those that never happened.
fn by_frequency(times: &BTreeMap<String, u64>, of: &str) -> String {
    let describe = |what: &str, count| format!("{count}{of}{what}");
    list_by_frequency(times, describe, ", ")
}

fn list_by_frequency(times: &BTreeMap<String, u64>, describe: impl Fn(&str, u64) -> String, separator: &str) -> String {
    let mut times: Vec<(&String, &u64)> = times.iter().filter(|(_, times)| **times > 0).collect();
    times.sort_by_key(|(_, count)| Reverse(**count));
    let words: Vec<String> = times.iter().map(|(what, count)| describe(what, **count)).collect();
    or_none(words.join(separator))
}

fn or_none(list: String) -> String {
    if list.is_empty() { "none".into() } else { list }
}
