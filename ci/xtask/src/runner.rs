//! Runs the selected steps of a table, and reports the time of each.
//!
//! A step starts when its predecessors and all earlier foreground steps have ended. The output of a background step is
//! printed after it has ended, and not during a foreground step.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};
use std::{panic, thread};

use anyhow::{Result, anyhow, ensure};

use crate::selection::{Selection, select};
use crate::shell::Shell;
use crate::step::{Level, Skipped, Step};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    Cancelled,
    Skipped(&'static str),
}

/// A step that has ended.
struct Ended {
    step: Step,
    /// The output of a background step.
    log: Option<File>,
    result: Result<()>,
    took: Duration,
}

struct Runner<'a> {
    shell: &'a Shell,
    keep_going: bool,
    began: Instant,
    /// Output of background steps that is not printed yet.
    logs: Vec<(Step, File)>,
    ended: BTreeMap<&'static str, (Outcome, Duration)>,
    is_cancelled: bool,
}

/// Runs the selected steps.
///
/// # Errors
/// If a step fails. Unless `keep_going` is set, the others are then terminated.
pub fn run(table: &[Step], selection: &Selection, shell: &Shell, keep_going: bool) -> Result<()> {
    let steps = select(table, selection)?;
    let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
    let shell = &shell.with_steps(names.clone());
    let is_omitted = |step: &&Step| step.level != Level::ByName && !names.contains(&step.name);
    let is_gate = matches!(selection, Selection::Gate { .. });
    let omitted: Vec<&Step> = table.iter().filter(|_| is_gate).filter(is_omitted).collect();
    let mut runner = Runner {
        shell,
        keep_going,
        began: Instant::now(),
        logs: Vec::new(),
        ended: BTreeMap::new(),
        is_cancelled: false,
    };
    runner.run_all(&steps)?;
    runner.report(&steps, &omitted)
}

/// The first of the unfinished steps that is not running, and need not wait for an earlier one.
fn next_due(unfinished: &[Step], running: &[Step]) -> Option<usize> {
    unfinished.iter().enumerate().position(|(position, step)| {
        let waits_for = |it: &Step| !it.is_background || step.needs.contains(&it.name) || step.after.contains(&it.name);
        running.iter().all(|it| it.name != step.name) && !unfinished[..position].iter().any(waits_for)
    })
}

impl Runner<'_> {
    fn run_all(&mut self, steps: &[Step]) -> Result<()> {
        let (sender, receiver) = mpsc::channel();
        let (mut unfinished, mut running) = (steps.to_vec(), Vec::new());
        while !unfinished.is_empty() {
            if let Some(position) = next_due(&unfinished, &running) {
                let step = unfinished[position];
                if !self.is_cancelled && step.needs.iter().all(|name| self.has_passed(name)) {
                    self.start(step, sender.clone())?;
                    running.push(step);
                } else {
                    unfinished.remove(position);
                }
                continue;
            }
            let ended = receiver.recv()?;
            unfinished.retain(|step| step.name != ended.step.name);
            running.retain(|step| step.name != ended.step.name);
            self.record(ended);
            if running.iter().all(|step| step.is_background) {
                self.print_logs()?;
            }
        }
        Ok(())
    }

    fn has_passed(&self, name: &str) -> bool {
        matches!(self.ended.get(name), Some((Outcome::Passed, _)))
    }

    fn heading(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        self.shell.print(format_args!("\n=== [{seconds:4}s] {text}"));
    }

    fn start(&self, step: Step, ended: Sender<Ended>) -> Result<()> {
        let log = step.is_background.then(tempfile::tempfile).transpose()?;
        let (shell, about) = match &log {
            Some(log) => (self.shell.logging_to(log.try_clone()?), "started in the background"),
            None => (self.shell.clone(), step.about),
        };
        self.heading(&format!("{}: {about}", step.name));
        thread::spawn(move || {
            let began = Instant::now();
            let result = panic::catch_unwind(|| (step.run)(&shell)).unwrap_or_else(|_| Err(anyhow!("it panicked")));
            let took = began.elapsed();
            let _abandoned = ended.send(Ended {
                step,
                log,
                result,
                took,
            });
        });
        Ok(())
    }

    fn print_logs(&mut self) -> Result<()> {
        for (step, mut log) in std::mem::take(&mut self.logs) {
            self.heading(&format!("{}: {}", step.name, step.about));
            log.rewind()?;
            io::copy(&mut log, &mut io::stdout())?;
        }
        Ok(())
    }

    fn record(&mut self, ended: Ended) {
        let Ended { step, result, took, .. } = ended;
        self.logs
            .extend(ended.log.filter(|_| !self.is_cancelled).map(|log| (step, log)));
        let outcome = match result.map_err(anyhow::Error::downcast) {
            Ok(()) => Outcome::Passed,
            Err(Ok(Skipped(reason))) => Outcome::Skipped(reason),
            Err(_) if self.is_cancelled => Outcome::Cancelled,
            Err(Err(error)) => {
                self.shell.print(format_args!("step `{}` failed: {error:#}", step.name));
                Outcome::Failed
            }
        };
        self.ended.insert(step.name, (outcome, took));
        if outcome == Outcome::Failed && !self.keep_going {
            self.is_cancelled = true;
            self.shell.cancel();
        }
    }

    fn report(&self, steps: &[Step], omitted: &[&Step]) -> Result<()> {
        self.heading("time per step");
        let mut failed = Vec::new();
        for Step { name, .. } in steps {
            let Some((outcome, took)) = self.ended.get(name) else {
                self.shell.print(format_args!("{name:<16} {:>6}  not run", ""));
                continue;
            };
            let outcome = match outcome {
                Outcome::Passed => "passed",
                Outcome::Cancelled => "cancelled",
                Outcome::Skipped(reason) => &format!("SKIPPED: {reason}"),
                Outcome::Failed => {
                    failed.push(*name);
                    "FAILED"
                }
            };
            self.shell
                .print(format_args!("{name:<16} {:>5}s  {outcome}", took.as_secs()));
        }
        for Step { name, .. } in omitted {
            self.shell
                .print(format_args!("{name:<16} {:>6}  skipped: not selected", ""));
        }
        ensure!(
            failed.is_empty(),
            "to repeat what failed, run: cargo xtask ci {}",
            failed.join(" ")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::selection::Scope;

    const fn step(name: &'static str) -> Step {
        Step::new(name, "", |_| Ok(()))
    }

    /// Runs a table in an empty directory. Returns its result, and its report without the times.
    fn run_table(table: &[Step], keep_going: bool) -> (Result<()>, Vec<String>) {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let shell = Shell::default().within(directory.path());
        let shell = shell.logging_to(File::create(&log).unwrap());
        let scope = Scope::Default;
        let result = run(table, &Selection::Gate { from: None, scope }, &shell, keep_going);
        let log = fs::read_to_string(log).unwrap();
        let rows = log.split_once("time per step\n").unwrap().1.lines();
        let row = |row: &str| format!("{} {}", row[..16].trim(), row[23..].trim());
        (result, rows.map(row).collect())
    }

    #[test]
    fn a_background_step_runs_beside_the_next_and_ends_before_its_successor() {
        let waits = |shell: &Shell| shell.run(&["sh", "-c", "until [ -f go ]; do sleep 0.01; done; touch done"]);
        let table = [
            Step::new("waits", "", waits).in_background(),
            // It does not hold up the later steps while it waits for its predecessor.
            Step::new("follows", "", |shell| shell.run(&["test", "-f", "done"]))
                .after(&["waits"])
                .in_background(),
            Step::new("releases", "", |shell| shell.run(&["touch", "go"])),
            Step::new("checks", "", |shell| shell.run(&["test", "-f", "done"])).after(&["waits"]),
        ];
        let (result, report) = run_table(&table, false);
        result.unwrap();
        assert_eq!(
            report,
            ["waits passed", "follows passed", "releases passed", "checks passed"]
        );
    }

    #[test]
    fn a_failure_terminates_background_steps_and_skips_the_rest() {
        let table = [
            Step::new("endless", "", |shell| shell.run(&["sleep", "100000"])).in_background(),
            Step::new("fails", "", |shell| shell.run(&["false"])),
            step("later"),
        ];
        let (result, report) = run_table(&table, false);
        assert!(result.unwrap_err().to_string().ends_with("cargo xtask ci fails"));
        assert_eq!(report, ["endless cancelled", "fails FAILED", "later not run"]);
    }

    #[test]
    fn steps_that_cannot_run_or_are_not_selected_are_reported_as_skipped() {
        let table = [
            Step::new("offline", "", |_| Err(Skipped("no database").into())),
            step("other").only_in_full(&[]),
            step("last"),
        ];
        let (result, report) = run_table(&table, false);
        result.unwrap();
        let other = "other skipped: not selected";
        assert_eq!(report, ["offline SKIPPED: no database", "last passed", other]);
    }

    #[test]
    fn keep_going_skips_only_dependent_steps_and_still_fails() {
        let table = [
            Step::new("fails", "", |shell| shell.run(&["false"])).in_background(),
            step("needs").needs(&["fails"]),
            step("after").after(&["fails"]),
            Step::new("last", "", |shell| shell.run(&["no-such-program"])).in_background(),
        ];
        let (result, report) = run_table(&table, true);
        assert!(result.is_err());
        assert_eq!(report, ["fails FAILED", "needs not run", "after passed", "last FAILED"]);
    }
}
