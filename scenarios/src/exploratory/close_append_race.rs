//! Streams are closed while other clients append, wait at the tail and ask for the end.
//!
//! The log orders a close between two appends. Nothing may be stored after it, whichever leader takes it and however late an earlier
//! append arrives.

use jepsen::workload::{appenders, closers, readers, tailers};

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn close_append_race() -> Scenario {
    let outages = faults([
        "isolate leader-of-0",
        "power-loss leader-of-1",
        "freeze anyone",
        "reset-connections everyone",
    ]);
    Scenario {
        clients: vec![
            closers(6).thinking(millis(1)..millis(120)),
            tailers(2),
            appenders(1),
            readers(1),
        ],
        nemeses: vec![inject_and_heal(outages, 1000..4000, 300..2500)],
        ..Scenario::new("close-append-race")
    }
}
