//! Runs the selected steps of a table, and reports the time of each.
//!
//! Steps start in the order of the table, each when its predecessors have ended. The runner waits for a foreground step before it
//! starts the next one. The output of a background step is printed after it has ended.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use crate::selection::{Selection, select};
use crate::shell::Shell;
use crate::step::{Group, Skipped, Step};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    Cancelled,
    Skipped(&'static str),
}

/// A background step.
struct Job {
    step: Step,
    log: File,
    thread: JoinHandle<(Result<()>, Duration)>,
}

struct Runner<'a> {
    shell: &'a Shell,
    keep_going: bool,
    began: Instant,
    jobs: Vec<Job>,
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
    let is_omitted = |step: &&Step| step.group != Group::ByName && !names.contains(&step.name);
    let is_gate = matches!(selection, Selection::Gate { .. });
    let omitted: Vec<&Step> = table.iter().filter(|_| is_gate).filter(is_omitted).collect();
    let mut runner = Runner {
        shell,
        keep_going,
        began: Instant::now(),
        jobs: Vec::new(),
        ended: BTreeMap::new(),
        is_cancelled: false,
    };
    for step in &steps {
        let precedes = |name| step.needs.contains(&name) || step.after.contains(&name);
        runner.finish(|job| precedes(job.step.name) || job.thread.is_finished())?;
        if !runner.is_cancelled && step.needs.iter().all(|name| runner.has_passed(name)) {
            runner.start(*step)?;
        }
    }
    runner.finish(|_| true)?;
    runner.report(&steps, &omitted)
}

fn timed(step: Step, shell: &Shell) -> (Result<()>, Duration) {
    let began = Instant::now();
    ((step.run)(shell), began.elapsed())
}

impl Runner<'_> {
    fn has_passed(&self, name: &str) -> bool {
        matches!(self.ended.get(name), Some((Outcome::Passed, _)))
    }

    fn heading(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        self.shell.print(format_args!("\n=== [{seconds:4}s] {text}"));
    }

    fn start(&mut self, step: Step) -> Result<()> {
        if step.is_background {
            self.heading(&format!("{}: started in the background", step.name));
            let log = tempfile::tempfile()?;
            let shell = self.shell.logging_to(log.try_clone()?);
            let thread = thread::spawn(move || timed(step, &shell));
            self.jobs.push(Job { step, log, thread });
        } else {
            self.heading(&format!("{}: {}", step.name, step.about));
            let (result, took) = timed(step, self.shell);
            self.record(step, result, took);
        }
        Ok(())
    }

    /// Waits for the background steps that `is_due` accepts, and prints their output.
    fn finish(&mut self, is_due: impl Fn(&Job) -> bool) -> Result<()> {
        while let Some(position) = self.jobs.iter().position(&is_due) {
            let Job { step, mut log, thread } = self.jobs.remove(position);
            let (result, took) = thread.join().map_err(|_| anyhow!("step `{}` panicked", step.name))?;
            if !self.is_cancelled {
                self.heading(&format!("{}: {}", step.name, step.about));
                log.rewind()?;
                io::copy(&mut log, &mut io::stdout())?;
            }
            self.record(step, result, took);
        }
        Ok(())
    }

    fn record(&mut self, step: Step, result: Result<()>, took: Duration) {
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
        for Step { name, group, .. } in omitted {
            self.shell.print(format_args!(
                "{name:<16} {:>6}  skipped: not selected (group {group:?})",
                ""
            ));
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
    use crate::selection::Rotation;

    const fn step(name: &'static str) -> Step {
        Step::new(name, "", |_| Ok(()))
    }

    /// Runs a table in an empty directory. Returns its result, and its report without the times.
    fn run_table(table: &[Step], keep_going: bool) -> (Result<()>, Vec<String>) {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let shell = Shell::default().within(directory.path());
        let shell = shell.logging_to(File::create(&log).unwrap());
        let (group, changed) = (Group::Engines, Vec::new());
        let rotation = Some(Rotation { group, changed });
        let result = run(table, &Selection::Gate { from: None, rotation }, &shell, keep_going);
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
            Step::new("releases", "", |shell| shell.run(&["touch", "go"])),
            Step::new("checks", "", |shell| shell.run(&["test", "-f", "done"])).after(&["waits"]),
        ];
        let (result, report) = run_table(&table, false);
        result.unwrap();
        assert_eq!(report, ["waits passed", "releases passed", "checks passed"]);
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
            step("other").of(Group::Clients, &[]),
            step("last"),
        ];
        let (result, report) = run_table(&table, false);
        result.unwrap();
        let other = "other skipped: not selected (group Clients)";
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
