//! Time that each checker takes for a hundred thousand calls on a hundred streams.
//!
//! ```text
//! cargo run --release --package jepsen --features slow-tests --example hundred_thousand
//! ```
//!
//! It exits with 1 if a property does not hold, or if all checks together take longer than ten seconds.
//!
//! Clients, server and a network that loses every twentieth message are simulated.

#![expect(clippy::disallowed_methods, reason = "it measures real time")]
#![expect(dead_code, reason = "the tests use more of the simulation")]

#[path = "../tests/integration/simulation/mod.rs"]
mod simulation;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use jepsen::checker::PROPERTIES;
use jepsen::verdict::Verdict;

/// The time limit for all checks together.
const TIME_MAX: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let history = simulation::many_streams(1, 100, Duration::from_secs(440));
    let (calls, streams) = (history.events.len(), history.streams().len());
    println!("{calls} requests on {streams} streams");
    let (mut all, mut holds) = (Duration::ZERO, calls >= 100_000);
    for property in PROPERTIES {
        let begun = Instant::now();
        let verdict = (property.judge)(&history);
        let spent = begun.elapsed();
        all += spent;
        holds &= matches!(verdict, Verdict::Holds);
        let verdict = match verdict {
            Verdict::Holds => "holds".into(),
            Verdict::Violated { because, .. } => format!("violated: {because}"),
            Verdict::Unknown { because } => format!("inconclusive: {because}"),
        };
        println!("{:>8.3} s  {property:<40} {verdict}", spent.as_secs_f64());
    }
    println!("{:>8.3} s  all properties", all.as_secs_f64());
    ExitCode::from(u8::from(!holds || all > TIME_MAX))
}
