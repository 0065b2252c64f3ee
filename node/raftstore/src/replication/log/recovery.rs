//! Recovery: finds the logs of all groups in the journal after a restart.
//!
//! Records come in the order in which they were appended. Segments that were freed leave gaps, which must be below what was purged.
//!
//! Records with corrupt headers leave gaps, too. These may have replaced earlier entries of any group, so all entries before such a gap are
//! uncertain. They are purged, provided that the index has them. Segments that the replay skips count as such a gap.

use std::collections::BTreeMap;

use node_model::ids::GroupId;
use node_model::stream::BadFormat;
use node_policy::decision_row::DecisionRow;
use storage::journal::{
    Corruption, CorruptionKind, JournalError, Position, RecordKind, RecordLocation, RecoveredRecord, Scanned,
};

use super::codec::{body_len, decode_entry, decode_vote, next_index};
use super::state::{GroupLogState, Slot};
use crate::replication::adapter::types::{LogId, log_id};

/// The most entries of a group that one gap is taken to hide. It bounds the memory of their slots.
const HIDDEN_ENTRIES_MAX: u64 = 1 << 20;

/// The logs of all groups, as far as the journal was read.
#[derive(Default)]
pub(crate) struct Recovery {
    groups: BTreeMap<GroupId, GroupLogState>,
    entries: u64,
    error: Option<BadFormat>,
    corruptions: Vec<Corruption>,
    /// The latest gap of corrupt headers or skipped segments.
    gap: Option<Position>,
    /// Whether corrupt headers are the last that was read.
    ends_with_gap: bool,
    /// By group: the latest gap that it has a later record than, and the index below which its entries are from before that gap.
    uncertain: BTreeMap<GroupId, (Position, u64)>,
    /// Whether the entries that a gap hides get unreadable slots, so that the logs keep the entries on both sides.
    pub(crate) is_salvage: bool,
}

impl Recovery {
    /// For a journal that may lack any part, and whose logs are only read.
    pub(crate) fn for_salvage() -> Self {
        Self {
            is_salvage: true,
            ..Self::default()
        }
    }

    /// The highest group that has a record.
    pub(crate) fn last_group(&self) -> Option<GroupId> {
        self.groups.keys().next_back().copied()
    }

    /// Takes the next record, or corrupt bytes.
    pub(crate) fn visit_scanned(&mut self, scanned: &Scanned) {
        let corruption = match scanned {
            Scanned::Plan(plan) => {
                self.gap = plan.skipped.last().map(|&segment| Position { segment, offset: 0 });
                return;
            }
            Scanned::Record(record) => return self.visit(record),
            Scanned::Corrupt(corruption) => *corruption,
        };
        self.corruptions.push(corruption);
        match corruption.kind {
            CorruptionKind::Payload(record) if record.kind == RecordKind::Entry => {
                let slot = Slot {
                    term: record.term,
                    location: record.location,
                    // Set when the record is repaired.
                    body_len: 0,
                    ticket: 0,
                };
                self.note_replaced(GroupId(record.group), record.index);
                let log = self.groups.entry(GroupId(record.group)).or_default();
                log.recover_entry(record.index, slot);
            }
            CorruptionKind::Gap => (self.gap, self.ends_with_gap) = (Some(corruption.extent.from), true),
            CorruptionKind::Payload(_) | CorruptionKind::Corrected | CorruptionKind::SegmentHeader => {}
        }
    }

    /// The corrupt bytes that were found.
    pub(crate) fn corruptions(&self) -> &[Corruption] {
        &self.corruptions
    }

    /// The latest gap, if no record follows it. It may hide the vote and the last entries of any group.
    pub(crate) fn final_gap(&self) -> Option<Position> {
        self.gap.filter(|_| self.ends_with_gap)
    }

    /// Notes a record that replaces or removes the entries of a group from this index on. After a gap, the journal's checkpoint has one
    /// for every group.
    fn note_replaced(&mut self, group: GroupId, from: u64) {
        let Some(gap) = self.gap else { return };
        let known = self.uncertain.get(&group).filter(|(known, _)| *known == gap);
        let below = known.map_or(from, |(_, below)| from.min(*below));
        self.uncertain.insert(group, (gap, below));
        if self.is_salvage {
            self.add_hidden(group, from);
        }
    }

    /// Fills a log with unreadable slots up to this index.
    fn add_hidden(&mut self, group: GroupId, end: u64) {
        let log = self.groups.entry(group).or_default();
        let first = log.end().max(next_index(log.purged));
        let slot = Slot {
            term: log.last().map_or(0, |last| last.leader_id.term),
            location: RecordLocation::NOWHERE,
            body_len: 0,
            ticket: 0,
        };
        if end.saturating_sub(first) <= HIDDEN_ENTRIES_MAX {
            (first..end).for_each(|index| log.recover_entry(index, slot));
        }
    }

    /// Purges the entries of a group that a gap has made uncertain. `applied` is the last entry that is flushed in the index. Returns
    /// up to which entry, if there were any.
    ///
    /// # Errors
    /// [`JournalError::Damaged`] if the index lacks some of them.
    pub(crate) fn purge_uncertain(
        &mut self,
        group: GroupId,
        applied: Option<LogId>,
    ) -> Result<Option<LogId>, JournalError> {
        let (Some(&(gap, below)), Some(log)) = (self.uncertain.get(&group), self.groups.get_mut(&group)) else {
            return Ok(None);
        };
        if below <= next_index(log.purged) {
            return Ok(None);
        }
        if below > next_index(applied) {
            DecisionRow::RepairFailGap.record();
            return Err(JournalError::Damaged {
                segment: gap.segment,
                offset: gap.offset,
                what: format!("unreadable records may include unapplied entries of group {group}"),
            });
        }
        // The term of an uncertain entry is uncertain, too, so the first certain one is purged with them.
        let first_certain = log.slot(below).filter(|_| below < next_index(applied));
        log.purged = first_certain.map(|slot| log_id(slot.term, below)).or(applied);
        Ok(log.purged)
    }

    /// Takes the next record.
    pub(crate) fn visit(&mut self, record: &RecoveredRecord) {
        self.ends_with_gap = false;
        if let Err(error) = self.add(record) {
            self.error.get_or_insert(error);
        }
    }

    /// How many entries were read.
    pub(crate) fn entries(&self) -> u64 {
        self.entries
    }

    fn add(&mut self, record: &RecoveredRecord) -> Result<(), BadFormat> {
        if matches!(record.kind, RecordKind::Entry | RecordKind::Truncate) {
            self.note_replaced(GroupId(record.group), record.index);
        }
        let log = self.groups.entry(GroupId(record.group)).or_default();
        let id = log_id(record.term, record.index);
        match record.kind {
            RecordKind::Entry => {
                self.entries += 1;
                let slot = Slot {
                    term: record.term,
                    location: record.location,
                    body_len: body_len(&decode_entry(&record.payload)?),
                    ticket: 0,
                };
                log.recover_entry(record.index, slot);
            }
            RecordKind::Vote => log.vote = Some(decode_vote(&record.payload)?),
            RecordKind::Truncate => log.truncate(record.index),
            // It goes back only where a forced recovery has discarded the replica.
            RecordKind::Purge => log.purged = Some(id),
            RecordKind::Committed => log.committed = Some(id),
            // Bytes of a snapshot. Those of early versions don't say of which stream they are.
            RecordKind::Hot if record.term == 0 => {}
            RecordKind::Hot => log.resumable.add(record.term, record.index, record.location),
            RecordKind::Released | RecordKind::End | RecordKind::Seal => {}
        }
        Ok(())
    }

    /// The logs, by group.
    ///
    /// # Errors
    /// If a record is damaged, or entries are missing that were never purged.
    pub(crate) fn finish(self) -> Result<BTreeMap<GroupId, GroupLogState>, BadFormat> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let logs = self.groups.into_iter();
        logs.map(|(group, log)| Ok((group, log.finish_recovery(group)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use node_model::ids::MemberId;

    use super::*;
    use crate::replication::{
        adapter::types::{Envelope, Payload, Vote},
        log::codec::{encode_entry, encode_vote},
    };

    fn record(kind: RecordKind, term: u64, index: u64) -> RecoveredRecord {
        let payload = match kind {
            RecordKind::Entry => {
                use openraft::entry::RaftEntry;
                let body = vec![0; 5].into();
                let payload = Payload::Normal(Envelope {
                    meta: vec![1].into(),
                    body,
                });
                encode_entry(&crate::replication::adapter::types::Entry::new(
                    log_id(term, index),
                    payload,
                ))
                .concat()
                .into()
            }
            RecordKind::Vote => encode_vote(&Vote::new(term, MemberId(1))),
            _ => bytes::Bytes::new(),
        };
        let location = RecordLocation {
            position: Position {
                segment: term,
                offset: index,
            },
            payload_len: payload.len() as u32,
        };
        RecoveredRecord {
            kind,
            group: 1,
            index,
            term,
            location,
            payload,
            repeated: false,
        }
    }

    fn recover(records: &[(RecordKind, u64, u64)]) -> Result<GroupLogState, BadFormat> {
        let mut recovery = Recovery::default();
        for (kind, term, index) in records {
            recovery.visit(&record(*kind, *term, *index));
        }
        Ok(recovery.finish()?.remove(&GroupId(1)).unwrap_or_default())
    }

    use RecordKind::{Committed, Entry, Hot, Purge, Truncate, Vote as Voted};

    #[test]
    fn the_latest_record_of_each_kind_is_used() {
        let state = recover(&[
            (Voted, 1, 0),
            (Entry, 1, 0),
            (Entry, 1, 1),
            (Committed, 1, 0),
            (Voted, 2, 0),
            (Entry, 2, 2),
            (Committed, 1, 1),
        ])
        .unwrap();
        assert_eq!(state.vote, Some(Vote::new(2, MemberId(1))));
        assert_eq!(state.committed, Some(log_id(1, 1)));
        assert_eq!(state.last(), Some(log_id(2, 2)));
        let slot = state.slot(2).unwrap();
        assert_eq!(slot.body_len, 5);
        assert_eq!(slot.body_at().offset, 2 + u64::from(slot.location.payload_len) - 5);
    }

    #[test]
    fn a_truncated_tail_is_removed_and_may_be_written_again() {
        let state = recover(&[(Entry, 1, 0), (Entry, 1, 1), (Entry, 1, 2), (Truncate, 0, 1)]).unwrap();
        assert_eq!(state.last(), Some(log_id(1, 0)));
        let state = recover(&[(Entry, 1, 0), (Entry, 1, 1), (Truncate, 0, 1), (Entry, 3, 1)]).unwrap();
        assert_eq!(state.last(), Some(log_id(3, 1)));
        assert_eq!(state.slot(1).unwrap().term, 3);
    }

    #[test]
    fn gaps_below_the_purged_entry_are_valid_and_others_are_errors() {
        let state = recover(&[(Entry, 1, 0), (Entry, 1, 1), (Purge, 1, 7), (Entry, 1, 8)]).unwrap();
        assert_eq!((state.purged, state.last()), (Some(log_id(1, 7)), Some(log_id(1, 8))));
        let state = recover(&[(Entry, 1, 0), (Entry, 1, 5), (Purge, 1, 4)]).unwrap();
        assert_eq!(state.last(), Some(log_id(1, 5)));
        assert!(recover(&[(Entry, 1, 0), (Entry, 1, 5), (Purge, 1, 3)]).is_err());
        assert!(recover(&[(Entry, 1, 1)]).is_err());
    }

    #[test]
    fn conflicting_terms_are_found_also_among_purged_entries() {
        let state = recover(&[
            (Entry, 1, 0),
            (Entry, 1, 1),
            (Entry, 2, 2),
            (Entry, 3, 3),
            (Purge, 2, 2),
        ])
        .unwrap();
        let other = |term, index| state.conflicting_term(log_id(term, index));
        assert_eq!([other(3, 3), other(5, 3), other(2, 3)], [None, Some(3), Some(3)]);
        assert_eq!([other(2, 2), other(5, 2)], [None, Some(2)]);
        assert_eq!([other(1, 1), other(2, 1), other(5, 1)], [None, None, Some(2)]);
        assert_eq!(other(5, 4), None, "there is no such entry");
    }

    #[test]
    fn a_discarded_log_continues_below_its_former_purge() {
        // The segment with the records that discarded it may have been freed.
        for discarded in [&[(Truncate, 0, 0), (Purge, 0, 0)][..], &[]] {
            let records = [&[(Purge, 2, 9)], discarded, &[(Purge, 1, 4), (Entry, 1, 5)]].concat();
            let state = recover(&records).unwrap();
            assert_eq!((state.purged, state.last()), (Some(log_id(1, 4)), Some(log_id(1, 5))));
        }
    }

    #[test]
    fn an_entirely_purged_log_ends_at_the_purged_entry() {
        let state = recover(&[(Entry, 1, 0), (Entry, 1, 1), (Purge, 1, 1)]).unwrap();
        assert_eq!(state.last(), Some(log_id(1, 1)));
        assert_eq!(state.slot(1), None);
    }

    #[test]
    fn bytes_of_a_snapshot_are_resumable_until_the_next_entry() {
        let of = |records: &[_]| recover(records).unwrap().resumable.segments().clone();
        assert_eq!(
            of(&[(Entry, 1, 0), (Hot, 7, 90), (Voted, 2, 0), (Hot, 8, 5)]),
            [7, 8].into()
        );
        assert!(of(&[(Hot, 7, 90), (Entry, 1, 0)]).is_empty());
        assert!(of(&[(Hot, 0, 90)]).is_empty(), "its stream is unknown");
    }

    #[test]
    fn entries_before_a_gap_are_purged_if_the_index_has_them() {
        // The records before the gap are entries 0 to 3 of term 1. Those after it, the last entry applied, and the purged one.
        let table: [(&[_], _, _); 7] = [
            (&[(Entry, 2, 6), (Truncate, 0, 7)], (2, 6), Some(Some((2, 6)))),
            (&[(Entry, 2, 6), (Entry, 2, 7)], (2, 7), Some(Some((2, 6)))),
            (&[(Entry, 2, 6)], (2, 5), Some(Some((2, 5)))),
            (&[(Entry, 2, 6)], (2, 4), None),
            // The gap may have replaced entry 3.
            (&[(Truncate, 0, 4)], (1, 2), None),
            (&[(Truncate, 0, 4), (Entry, 3, 3)], (1, 2), Some(Some((1, 2)))),
            (&[(Purge, 2, 5), (Truncate, 0, 6)], (2, 5), Some(None)),
        ];
        for (after, (term, applied), expected) in table {
            let mut recovery = Recovery::default();
            (0..4).for_each(|index| recovery.visit(&record(Entry, 1, index)));
            recovery.visit_scanned(&Scanned::Corrupt(Corruption {
                extent: storage::journal::Extent::new(Position { segment: 1, offset: 64 }, 8),
                kind: CorruptionKind::Gap,
            }));
            for (kind, term, index) in after {
                recovery.visit(&record(*kind, *term, *index));
            }
            let purged = recovery.purge_uncertain(GroupId(1), Some(log_id(term, applied))).ok();
            let expected = expected.map(|purged| purged.map(|(term, index)| log_id(term, index)));
            assert_eq!(purged, expected, "{after:?}");
            assert!(purged.is_none() || recovery.finish().is_ok(), "{after:?}");
        }
    }

    #[test]
    fn a_gap_is_final_until_a_record_follows() {
        let mut recovery = Recovery::default();
        for offset in [64, 4096] {
            assert_eq!(recovery.final_gap(), None);
            recovery.visit_scanned(&Scanned::Corrupt(Corruption {
                extent: storage::journal::Extent::new(Position { segment: 1, offset }, 8),
                kind: CorruptionKind::Gap,
            }));
            assert_eq!(recovery.final_gap(), Some(Position { segment: 1, offset }));
            recovery.visit(&record(Truncate, 0, 1));
        }
    }

    #[test]
    fn a_damaged_record_is_an_error() {
        let mut recovery = Recovery::default();
        let mut bad = record(Entry, 1, 0);
        bad.payload = bad.payload.slice(..3);
        recovery.visit(&bad);
        assert!(recovery.finish().is_err());
    }
}
