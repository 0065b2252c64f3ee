//! The run had writes, reads and faults. Without them the other properties would hold vacuously.

use crate::history::{Event, History};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("minimum-activity", check);

/// The least number of acknowledged writes.
pub const STORED_MIN: usize = 10;

fn check(history: &History) -> Verdict {
    let stored = history.events.iter().filter(|event| event.stored()).count();
    let has_records = |event: &Event| event.seen().is_some_and(|(_, seen)| !seen.tags.is_empty());
    if stored < STORED_MIN {
        PROPERTY.violated(
            format!("only {stored} writes were acknowledged, expected at least {STORED_MIN}"),
            [],
        )
    } else if !history.events.iter().any(has_records) {
        PROPERTY.violated("no read returned a record", [])
    } else if history.faults == Some(0) {
        PROPERTY.violated("no fault was injected", [])
    } else {
        Verdict::Holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::new_log;

    #[test]
    fn a_run_needs_writes_reads_and_faults() {
        new_log().stored(1).reads(&[1]).violates(check);
        let mut run = new_log();
        run.stored_up_to(10).violates(check).reads(&[1]).satisfies(check);
        let mut history = run.history();
        history.faults = Some(0);
        assert!(matches!(check(&history), Verdict::Violated { .. }));
    }
}
