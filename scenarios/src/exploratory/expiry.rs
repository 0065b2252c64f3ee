//! Streams expire while clocks are wrong.
//!
//! A clock that all nodes share does no harm. Dangerous is a follower that takes a stream for expired while the leader doesn't, and a new
//! leader whose clock is an hour behind.

use jepsen::workload::{appenders, expiring_streams, readers};

use crate::nemesis::{Nemesis, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

/// Clocks are off by at most 200 ms, so that a checker knows when a stream must exist and when not.
pub(super) fn expiry_with_bounded_skew() -> Scenario {
    let clocks = faults([
        "clock-skew leader-of-0 by 200ms",
        "clock-skew leader-of-1 by -200ms",
        "clock-skew anyone by 200ms",
        "clock-skew a-minority by -200ms",
    ]);
    Scenario {
        clients: vec![expiring_streams(4), appenders(1)],
        nemeses: vec![inject_and_heal(clocks, 200..2000, 1000..4000), leaders_fail()],
        clock_error: Some(millis(200)),
        ..Scenario::new("expiry-with-bounded-skew")
    }
}

/// Clocks are off by any amount: the time of expiry is unknown, but it is the same on all nodes.
pub(super) fn expiry_under_clock_chaos() -> Scenario {
    let clocks = faults([
        "clock-skew a-minority by 3600000ms",
        "clock-skew anyone by -600000ms",
        "clock-jump anyone by 3000ms",
        "clock-jump leader-of-0 by 2000ms",
        "clock-jump leader-of-1 by -2000ms",
        "clock-drift anyone by 10000ppm",
        "clock-drift leader-of-0 by -10000ppm",
    ]);
    Scenario {
        clients: vec![expiring_streams(6), appenders(1), readers(1)],
        nemeses: vec![inject_and_heal(clocks, 200..1500, 1000..5000), leaders_fail()],
        ..Scenario::new("expiry-under-clock-chaos")
    }
}

fn leaders_fail() -> Box<dyn Nemesis> {
    let leaders = faults([
        "isolate leader-of-0",
        "crash leader-of-1",
        "freeze leader-of-0",
        "crash anyone",
    ]);
    inject_and_heal(leaders, 2000..6000, 1000..3500)
}
