//! What a stream of the ledger must hold, also after a restore or a forced recovery. Pure.

use std::collections::{BTreeMap, BTreeSet};

/// What is known of one stream. Records are numbered from 0 in the order in which they were sent.
///
/// Each record that is known to be stored has a bound: a log index at which it had been applied. A rollback must keep the records whose
/// bound it covers, and may lose the others.
#[derive(Default)]
pub(super) struct StreamModel {
    sent: u32,
    /// The records of the last read, in order.
    prefix: Vec<u32>,
    /// The records that were acknowledged or read, with their bounds.
    stored: BTreeMap<u32, u64>,
}

impl StreamModel {
    /// The number of a new record.
    pub(super) fn send(&mut self) -> u32 {
        self.sent += 1;
        self.sent - 1
    }

    pub(super) fn acknowledge(&mut self, record: u32, bound: u64) {
        self.stored.insert(record, bound);
    }

    /// The group was rolled back, and has kept its log up to this index.
    pub(super) fn roll_back(&mut self, kept: u64) {
        self.stored.retain(|_, bound| *bound <= kept);
        let last_kept = self.prefix.iter().rposition(|record| self.stored.contains_key(record));
        self.prefix.truncate(last_kept.map_or(0, |at| at + 1));
    }

    /// Takes a linearizable read of the whole stream.
    pub(super) fn read(&mut self, records: Vec<u32>, bound: u64) -> Result<(), String> {
        let distinct: BTreeSet<u32> = records.iter().copied().collect();
        if let Some(lost) = self.stored.keys().find(|record| !distinct.contains(record)) {
            return Err(format!("record {lost} is lost"));
        }
        if distinct.len() < records.len() {
            return Err("a record is stored twice".into());
        }
        if let Some(unsent) = distinct.range(self.sent..).next() {
            return Err(format!("record {unsent} was never sent"));
        }
        if !records.starts_with(&self.prefix) {
            return Err(format!(
                "the stream began with {:?}, but now contains {records:?}",
                self.prefix
            ));
        }
        for record in &records {
            self.stored.entry(*record).or_insert(bound);
        }
        self.prefix = records;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records 0 and 1 are acknowledged at the indexes 10 and 20, and read; the outcome of record 2 is unknown.
    fn model() -> StreamModel {
        let mut model = StreamModel::default();
        for bound in [10, 20] {
            let record = model.send();
            model.acknowledge(record, bound);
        }
        model.send();
        assert_eq!(model.read(vec![0, 1], 25), Ok(()));
        model
    }

    #[test]
    fn a_read_holds_what_is_stored_in_its_order_and_nothing_else() {
        for (records, is_valid) in [
            (vec![0, 1], true),
            (vec![0, 1, 2], true),
            (vec![0], false),
            (vec![1, 0], false),
            (vec![0, 2, 1], false),
            (vec![0, 1, 1], false),
            (vec![0, 1, 3], false),
        ] {
            assert_eq!(model().read(records.clone(), 30).is_ok(), is_valid, "{records:?}");
        }
    }

    #[test]
    fn a_rollback_may_lose_only_what_it_does_not_cover() {
        for (kept, records, is_valid) in [
            (20, vec![0], false),
            (19, vec![0], true),
            (19, vec![0, 1], true),
            (19, vec![0, 2], true),
            (19, vec![], false),
            (9, vec![], true),
        ] {
            let mut model = model();
            model.roll_back(kept);
            assert_eq!(model.read(records.clone(), 30).is_ok(), is_valid, "{kept} {records:?}");
        }
    }
}
