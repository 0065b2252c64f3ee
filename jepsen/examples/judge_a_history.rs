//! Checks recorded histories: of `cargo sim run NAME --history FILE`, of the example `judge_a_server`, or of your own client that writes
//! the same [JSON lines](jepsen::history::History::to_json_lines).
//!
//! ```text
//! cargo run --package jepsen --example judge_a_history -- seen.jsonl …
//! cargo run --package jepsen --example judge_a_history -- --draw seen.jsonl       also writes a timeline, seen.jsonl.html
//! ```

#![expect(clippy::disallowed_methods, reason = "it reads real files")]

use std::process::ExitCode;

use jepsen::checker::PROPERTIES;
use jepsen::history::History;
use jepsen::report::{RunInfo, to_text};
use jepsen::timeline::Timeline;
use jepsen::verdict::check;

fn main() -> ExitCode {
    let (options, paths): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|word| word.starts_with("--"));
    let draws = options.iter().any(|option| option == "--draw");
    let mut all_hold = true;
    for path in paths {
        let read = std::fs::read_to_string(&path).map_err(|error| error.to_string());
        let history = match read.and_then(|text| History::from_json_lines(&text).map_err(|error| error.to_string())) {
            Ok(history) => history,
            Err(error) => {
                eprintln!("{path}: {error}");
                return ExitCode::from(2);
            }
        };
        let results = check(&PROPERTIES, &history);
        println!("{path}");
        print!("{}", to_text(&history, &results, &RunInfo::default()));
        if draws {
            let (page, command) = (format!("{path}.html"), format!("judge_a_history --draw {path}"));
            if let Err(error) = std::fs::write(&page, Timeline::new(&path, command).render(&history, &results)) {
                eprintln!("{page}: {error}");
                return ExitCode::from(2);
            }
            println!("  report  {page}");
        }
        all_hold &= results.iter().all(|result| result.verdict.passes());
    }
    if all_hold { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
