//! Outcome of a run: checks the history, prints the report, and writes history and report page.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use jepsen::checker::PROPERTIES;
use jepsen::history::History;
use jepsen::report::{RunInfo, to_text};
use jepsen::subscriptions;
use jepsen::timeline::Timeline;
use jepsen::verdict::{CheckResult, Verdict, check};

use super::clients::Clients;
use super::command::named;
use super::record::Record;

/// Without wakes of both types, the properties of subscriptions would hold vacuously.
const SUBSCRIPTION_ACTIVITY: &str = "subscription-activity";

/// What a run left to check.
pub(super) struct Outcome {
    pub(super) history: History,
    pub(super) subscriptions: Option<subscriptions::History>,
    pub(super) record: Record,
    /// Properties of nodes, which no history shows.
    pub(super) node_results: Vec<CheckResult>,
    /// The command that repeats the run.
    pub(super) again: String,
    pub(super) seed: u64,
    /// What each client did, by its number.
    pub(super) clients: BTreeMap<u32, String>,
}

impl Outcome {
    /// Checks every property and prints the report. Whether all hold.
    ///
    /// A failed run gets a page in this folder, with the history; each run gets one in the file `page`.
    ///
    /// # Errors
    /// If a file can't be written.
    pub(super) fn report(mut self, folder: &Path, page: Option<&Path>) -> io::Result<bool> {
        let began = Instant::now();
        let mut results = std::mem::take(&mut self.node_results);
        results.extend(check(&PROPERTIES, &self.history));
        if let Some(history) = &self.subscriptions {
            results.extend(subscriptions::check(history));
            results.push(subscription_activity(history));
        }
        let calls = self.history.events.len() + self.history.forks.len();
        println!("\nchecked {calls} operations in {:.1} s", began.elapsed().as_secs_f64());
        if let Some(history) = &self.subscriptions {
            println!(
                "  {} webhook deliveries, {} claims, {} fenced requests",
                history.deliveries(),
                history.claims(),
                history.fenced()
            );
        }
        let faults = self.record.marks.iter();
        let info = RunInfo {
            faults: faults
                .map(|mark| (mark.at_ns as f64 / 1e9, mark.words.clone()))
                .collect(),
            again: self.again.clone(),
            ..RunInfo::default()
        };
        print!("{}", to_text(&self.history, &results, &info));

        let holds = results.iter().all(|result| result.verdict.passes());
        let mut pages: Vec<PathBuf> = page.map(Into::into).into_iter().collect();
        if !holds {
            let path = folder.join("history.jsonl");
            write(&path, &self.history.to_json_lines())?;
            println!("  history {}", path.display());
            if let Some(history) = &self.subscriptions {
                let path = folder.join("subscriptions.jsonl");
                write(&path, &history.to_json_lines())?;
                println!("  history {}", path.display());
            }
            if pages.is_empty() {
                pages.push(folder.join("report.html"));
            }
        }
        for path in pages {
            let mut timeline = Timeline::new(format!("jepsen test, seed {}", self.seed), &self.again);
            timeline.bars = std::mem::take(&mut self.record.bars);
            timeline.marks = std::mem::take(&mut self.record.marks);
            timeline.clients = std::mem::take(&mut self.clients);
            write(&path, &timeline.render(&self.history, &results))?;
            println!("  report  {}", path.display());
        }
        Ok(holds)
    }
}

fn subscription_activity(history: &subscriptions::History) -> CheckResult {
    let verdict = match (history.deliveries(), history.claims()) {
        (0, _) => Verdict::violated(SUBSCRIPTION_ACTIVITY, "no webhook was delivered", []),
        (_, 0) => Verdict::violated(SUBSCRIPTION_ACTIVITY, "no claim succeeded", []),
        _ => Verdict::Holds,
    };
    CheckResult {
        property: SUBSCRIPTION_ACTIVITY.into(),
        verdict,
    }
}

/// The names of the clients' workloads, by number.
pub(super) fn described(clients: &Clients) -> BTreeMap<u32, String> {
    (1..)
        .zip(clients.each().map(|workload| workload.kind.to_string()))
        .collect()
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text).map_err(|error| named(path, &error))
}
