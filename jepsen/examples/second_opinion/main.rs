//! Compares the linearizability checker with two independent ones, which use another specification.
//!
//! ```text
//! cargo run --package jepsen --features slow-tests --example second_opinion -- HISTORY.jsonl …
//! ```
//!
//! The histories are those of `cargo sim run NAME --seed N --history FILE`. Each stream is checked as it is, and again with falsified
//! answers. Succeeds if the checkers never contradict each other, some violation was found, and ours was rarely undecided.

#![expect(clippy::disallowed_methods, reason = "it reads real files")]

mod damage;
mod protocol;

use std::process::ExitCode;

use jepsen::history::History;
use jepsen::linear::{Budget, check_stream};
use jepsen::verdict::Verdict;
use protocol::Opinion;

/// Number of streams by verdicts.
#[derive(Default)]
struct Tally {
    hold: u32,
    broken: u32,
    left_out: u32,
    /// Ours was undecided.
    undecided: u32,
    disputed: u32,
    /// Streams that `stateright` could check, too.
    by_three: u32,
}

/// At most one stream in so many may remain undecided by ours: to show that there is no order takes long with many unanswered calls.
const UNDECIDED_ONE_IN: u32 = 50;

impl Tally {
    fn compare(&mut self, history: &History, stream: &str, what: &str) {
        let Some(Opinion {
            holds: theirs,
            by_stateright,
        }) = protocol::check(history, stream)
        else {
            self.left_out += 1;
            return;
        };
        self.by_three += u32::from(by_stateright.is_some());
        if by_stateright.is_some_and(|holds| holds != theirs) {
            self.disputed += 1;
            println!("  {stream}{what}: the reference checkers disagree (linearizable by the first: {theirs})");
        }
        let ours = check_stream(history, stream, Budget::default());
        match (theirs, &ours) {
            (true, Verdict::Holds) => self.hold += 1,
            (false, Verdict::Violated { .. }) => self.broken += 1,
            (_, Verdict::Unknown { because }) => {
                self.undecided += 1;
                println!("  {stream}{what}: inconclusive (linearizable by the reference checker: {theirs}): {because}");
            }
            _ => {
                self.disputed += 1;
                println!("  {stream}{what}: {ours:?} (linearizable by the reference checker: {theirs})");
            }
        }
    }
}

fn main() -> ExitCode {
    let mut all = Tally::default();
    for path in std::env::args().skip(1) {
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let history = History::from_json_lines(&text).unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut tally = Tally::default();
        for stream in history.streams() {
            tally.compare(&history, &stream, "");
            for damage in damage::ALL {
                if let Some(other) = damage.apply(&history, &stream) {
                    tally.compare(&other, &stream, &format!(" ({damage:?})"));
                }
            }
        }
        let Tally {
            hold,
            broken,
            left_out,
            undecided,
            disputed,
            by_three,
        } = tally;
        println!(
            "{path}: {hold} hold, {broken} violated, {disputed} disputed, {undecided} inconclusive, {left_out} skipped, {by_three} checked \
             by all three"
        );
        all.hold += hold;
        all.broken += broken;
        all.undecided += undecided;
        all.disputed += disputed;
        all.by_three += by_three;
    }
    println!(
        "all: {} hold, {} violated, {} disputed, {} inconclusive, {} checked by all three",
        all.hold, all.broken, all.disputed, all.undecided, all.by_three
    );
    let few = all.undecided * UNDECIDED_ONE_IN <= all.hold + all.broken;
    if all.disputed == 0 && few && all.hold > 0 && all.broken > 0 && all.by_three > 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
