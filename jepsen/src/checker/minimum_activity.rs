//! The run had writes, reads and faults. Without them the other properties would hold vacuously.

use crate::history::{Event, History};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("minimum-activity", check);

deprecated_names!(property);

/// The least number of acknowledged writes.
pub const STORED_MIN: usize = 10;

fn check(history: &History) -> Verdict {
    let stored = history.events.iter().filter(|event| event.stored()).count();
    let has_records = |event: &Event| event.seen().is_some_and(|(_, seen)| !seen.tags.is_empty());
    if stored < STORED_MIN {
        PROPERTY.broken(
            format!("only {stored} writes were acknowledged, expected at least {STORED_MIN}"),
            [],
        )
    } else if !history.events.iter().any(has_records) {
        PROPERTY.broken("no read returned a record", [])
    } else if history.blows == Some(0) {
        PROPERTY.broken("no fault was injected", [])
    } else {
        Verdict::Holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::HistoryBuilder;

    fn busy() -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.create();
        for number in 1..=10 {
            run.stored(number);
        }
        run
    }

    #[test]
    fn a_busy_run_passes() {
        let mut run = busy();
        run.reads(&[1]);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_run_without_writes_reads_or_faults_is_found() {
        let unread = busy();
        let mut unwritten = HistoryBuilder::new();
        unwritten.create().stored(1).reads(&[1]);
        let mut without_faults = busy();
        without_faults.reads(&[1]);
        let mut history = without_faults.history();
        history.blows = Some(0);
        for history in [unread.history(), unwritten.history(), history] {
            assert!(matches!(check(&history), Verdict::Broken { .. }));
        }
    }
}
