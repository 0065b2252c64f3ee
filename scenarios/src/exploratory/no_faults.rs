//! No faults: a failure here is a bug in normal operation.

use jepsen::workload::{
    appenders, closers, conditional, fenced_producers, heads, local_readers, producers, readers, recreators, sequenced,
};

use crate::scenario::Scenario;

pub(super) fn no_faults() -> Scenario {
    Scenario {
        clients: vec![
            appenders(2),
            producers(2),
            fenced_producers(2),
            readers(2),
            local_readers(1),
            heads(1),
            closers(2),
            conditional(1),
            sequenced(1),
            recreators(2),
        ],
        ..Scenario::new("no-faults")
    }
}
