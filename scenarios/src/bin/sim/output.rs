//! Runs a scenario, prints its result, and writes its report page.

use std::io::{BufWriter, stdout};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result};
use jepsen::report::{Tally, is_exercised, to_json};
use scenarios::engine::EngineKind;
use scenarios::run::Run;
use scenarios::runner::run_under;
use scenarios::scenario::Scenario;
use scenarios::{count_of, page};
use serde_json::{Value, json};
use sim::engine::Trace;
use sim::trace::TraceWriter;

use super::wrap;

// What is printed of a run. A doc comment would become the description of the command.
#[derive(clap::Args, Default)]
pub(crate) struct Style {
    /// Print every simulation event, including the logs of the nodes
    #[arg(long)]
    trace: bool,
    /// Print one JSON object instead of text
    #[arg(long)]
    json: bool,
    /// Print the parameters, rare events, exemptions and trace hash even if the run passed
    #[arg(long)]
    details: bool,
}

/// How a scenario is run, and its result printed.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) engine: EngineKind,
    pub(crate) style: Style,
    /// The command that replays the run, if that takes more than a seed.
    pub(crate) replay: Option<String>,
    /// The file of the report page, if it is not the default.
    pub(crate) page: Option<PathBuf>,
}

impl Output {
    /// Text, for a run under an engine.
    pub(crate) fn under(engine: EngineKind, replay: Option<String>) -> Self {
        Self {
            engine,
            replay,
            ..Self::default()
        }
    }

    /// Runs a scenario and prints the result.
    ///
    /// # Errors
    /// When the report page can't be written.
    pub(crate) fn run(self, scenario: Scenario, seed: u64) -> Result<Run> {
        let writer = || Box::new(TraceWriter::new(BufWriter::new(stdout()))) as Box<dyn Trace>;
        let trace = self.style.trace.then(writer);
        let started = Instant::now();
        let mut run = run_under(self.engine, scenario, seed, trace);
        run.replay = self.replay;
        if self.style.json {
            println!("{}", as_json(&run));
            return Ok(run);
        }
        // A trace must be the same whenever and wherever it is written.
        let (took, page) = if self.style.trace {
            (String::new(), String::new())
        } else {
            let took = format!(" in {:.2} s", started.elapsed().as_secs_f64());
            let path = page::write(&run, self.page).context("cannot write the report page")?;
            (took, format!("report  {}", path.display()))
        };
        let mut text = format!(
            "  {}, seed {} {}: {:.0} s simulated{took}, {}, {} injected\n",
            run.name,
            run.seed,
            if run.passes() { "passed" } else { "failed" },
            run.lasted.as_secs_f64(),
            count_of(run.parameters.nodes, "node"),
            count_of(run.harmful_faults() as u64, "fault"),
        );
        let (info, passes) = (run.circumstances(), run.passes());
        let is_detailed = self.style.details || !passes;
        text += &match is_detailed {
            true => details(&run) + &run.report(),
            false => summary(&run),
        };
        // The text of a failure has the command already.
        let replay = match passes {
            true => format!("replay  {}      ", info.again),
            false => String::new(),
        };
        text += format!("  {replay}{page}").trim_end();
        println!("{}", wrap::for_terminal(text.trim_end()).trim_end());
        if self.style.trace || is_detailed {
            println!("  hash    {:016x} after {} steps", run.hash, run.steps);
        }
        Ok(run)
    }
}

/// Calls by outcome, and how many properties hold.
fn summary(run: &Run) -> String {
    let tally = Tally::of(&run.history);
    let writes = tally.writes_done + tally.writes_refused + tally.writes_unknown;
    let (reads, reads_done) = (tally.reads_done + tally.reads_failed, tally.reads_done);
    // Properties that no call of the run concerns hold trivially: the report lists them apart.
    let holding = run.results.iter().filter(|result| result.verdict.passes());
    let holding = holding
        .filter(|result| is_exercised(&result.property, &run.history))
        .count();
    let outcomes = describe_writes(&tally);
    format!("  writes {writes}: {outcomes}    reads {reads}: {reads_done} succeeded\n  all {holding} properties hold\n")
}

/// The writes by outcome.
pub(crate) fn describe_writes(tally: &Tally) -> String {
    let (done, refused, unknown) = (tally.writes_done, tally.writes_refused, tally.writes_unknown);
    format!("{done} acknowledged, {refused} rejected, {unknown} indeterminate")
}

/// What the seed decided, and what the run met.
fn details(run: &Run) -> String {
    let mut text = format!("{}\n  coverage   {}\n", run.describe_scenario(), run.coverage);
    let rare = run.rare_events.iter().filter(|(_, times)| **times > 0);
    let rare: Vec<String> = rare.map(|(what, times)| format!("{times} × {what}")).collect();
    if !rare.is_empty() {
        text += &format!("  rare       {}\n", rare.join("\n             "));
    }
    for (exemption, times) in &run.exemptions {
        text += &format!("  exempt     {times} × {exemption}\n");
    }
    for (why, times) in &run.unsupported {
        text += &format!("  skipped    {times} × {why}\n");
    }
    for reason in &run.exit_reasons {
        text += &format!("  exited     {reason}\n");
    }
    text
}

/// A run as one JSON object: its identity, and the report.
fn as_json(run: &Run) -> Value {
    let report = to_json(&run.history, &run.results, &run.circumstances());
    let mut all = json!({
        "scenario": run.name,
        "seed": run.seed,
        "passes": run.passes(),
        "hash": format!("{:016x}", run.hash),
        "steps": run.steps,
        "parameters": run.parameters,
        "nemeses": run.nemeses,
    });
    if let (Some(all), Ok(Value::Object(report))) = (all.as_object_mut(), serde_json::from_str(&report)) {
        all.extend(report);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_counts_only_properties_that_the_run_exercised() {
        let scenario = scenarios::exploratory::by_name("no-faults", 1).expect("it is in the list");
        let run = run_under(EngineKind::Default, scenario, 1, None);
        let summary = summary(&run);
        let count = summary
            .split_once("  all ")
            .and_then(|(_, rest)| rest.split_once(" properties hold\n"));
        let count: usize = count.and_then(|(count, _)| count.parse().ok()).expect("a number");
        assert!((5..run.results.len()).contains(&count), "{summary}");
    }
}
