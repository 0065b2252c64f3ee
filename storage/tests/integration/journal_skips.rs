//! A start that skips old segments: which ones, what it reads of them, and what it still detects.

use crate::crashing::{CrashDisk, driven::*};
use storage::journal::{
    Journal, JournalError, Needed, Opened, RecordKind, RecordLocation, ReplayPlan, Scanned, SegmentInfo,
};

/// Entries in each segment.
const PER_SEGMENT: u64 = 3;

/// Group 1 has a vote and one entry, in the first segment. Group 0 fills so many segments; these are the locations of its entries.
fn written(segments: u64, freed: &[u64]) -> (CrashDisk, Vec<RecordLocation>, Vec<SegmentInfo>) {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    driven.append(vec![record(RecordKind::Vote, 1, 0, "vote"), entry(1, 0, "idle")]);
    let mut locations = Vec::new();
    for index in 0..segments * PER_SEGMENT {
        locations.extend(driven.commit(vec![entry(0, index, vec![7; 1000])]).0);
        assert_eq!(locations[index as usize].position.segment, 1 + index / PER_SEGMENT);
    }
    let journal = driven.journal.clone();
    driven.along(journal.remove_segments(freed)).unwrap().unwrap();
    driven.close();
    (disk, locations, journal.segments())
}

fn needed(entries_from: [u64; 2], recent_bytes: u64) -> Needed {
    let entries_from = (0..).zip(entries_from).collect();
    Needed {
        entries_from,
        recent_bytes,
    }
}

/// The journal, the plan, and what follows it.
fn open_needed(disk: &CrashDisk, needed: &Needed) -> Result<(Opened, ReplayPlan, Vec<Scanned>), JournalError> {
    let mut found = Vec::new();
    let mut visit = |scanned| found.push(scanned);
    let opened = poll_once(Journal::open_needed(disk.disk(), FOLDER, options(), needed, &mut visit)).unwrap()?;
    let Scanned::Plan(plan) = found.remove(0) else {
        panic!("the plan is not first");
    };
    Ok((opened, plan, found))
}

fn file(segment: u64) -> String {
    format!("{FOLDER}/{segment:016x}.seg")
}

fn invert(disk: &CrashDisk, segment: u64, from: u64, len: usize) {
    disk.with_bytes(&file(segment), |bytes| {
        bytes[from as usize..][..len].iter_mut().for_each(|byte| *byte ^= 0xff)
    });
}

#[test]
fn the_replay_begins_at_the_oldest_segment_that_is_needed() {
    let (disk, ..) = written(10, &[]);
    // The first needed entry of each group, the recent bytes, and the first replayed segment.
    let table = [
        ([30, 1], 0, 10),
        ([27, 1], 0, 10),
        ([26, 1], 0, 9),
        ([3, 1], 0, 2),
        ([2, 1], 0, 1),
        ([30, 0], 0, 1),
        ([30, 1], 8000, 8),
        ([30, 1], u64::MAX, 1),
    ];
    for (entries_from, recent_bytes, first) in table {
        let (_, plan, found) = open_needed(&disk, &needed(entries_from, recent_bytes)).unwrap();
        let case = format!("{entries_from:?}, {recent_bytes}");
        assert_eq!(plan.skipped, Vec::from_iter(1..first), "{case}");
        assert_eq!(plan.replayed, Vec::from_iter(first..=10), "{case}");
        let indexes = |kind, group| {
            let of_kind = found.iter().filter_map(|scanned| match scanned {
                Scanned::Record(record) if (record.kind, record.group) == (kind, group) => Some(record.index),
                _ => None,
            });
            of_kind.collect::<Vec<u64>>()
        };
        let entries = Vec::from_iter((first - 1) * PER_SEGMENT..30);
        assert_eq!(indexes(RecordKind::Entry, 0), entries, "{case}");
        assert!(!indexes(RecordKind::Vote, 1).is_empty(), "{case}");
        assert_eq!(indexes(RecordKind::Truncate, 1).last(), Some(&1), "{case}");
    }
    let (_, plan, _) = open_needed(&disk, &Needed::default()).unwrap();
    assert_eq!(plan.skipped, [0; 0], "all entries of unknown groups are needed");
}

#[test]
fn only_the_header_of_a_skipped_segment_is_read() {
    let [few, many] = [10, 100].map(|segments| {
        let (disk, ..) = written(segments, &[]);
        let before = disk.bytes_read();
        open_needed(&disk, &needed([segments * PER_SEGMENT, 1], 0)).unwrap();
        disk.bytes_read() - before
    });
    assert_eq!(many - few, 90 * 64);
}

#[test]
fn skipped_segments_keep_their_length_and_can_be_read() {
    let (disk, locations, segments) = written(10, &[3, 4, 7]);
    // The header that has the end of segment 8, and the last record of segment 6, whose successor is freed.
    invert(&disk, 9, 0, 64);
    invert(&disk, 6, segments[3].bytes - 40, 1);
    let (opened, plan, _) = open_needed(&disk, &needed([30, 1], 0)).unwrap();
    assert_eq!(plan.skipped, [1, 2, 5, 6, 8, 9]);
    assert_eq!(opened.journal.segments(), segments);
    for location in locations
        .iter()
        .filter(|at| plan.skipped.contains(&at.position.segment))
    {
        let payload = poll_once(Box::pin(opened.journal.read_record(*location)));
        assert_eq!(payload.unwrap().unwrap(), vec![7; 1000]);
    }
}

#[test]
fn the_replay_does_not_begin_at_a_corrupt_checkpoint() {
    let (disk, ..) = written(10, &[]);
    invert(&disk, 9, 64, 40);
    let (_, plan, _) = open_needed(&disk, &needed([24, 1], 0)).unwrap();
    assert_eq!(plan.replayed, [8, 9, 10]);
}

#[test]
fn a_missing_or_truncated_segment_is_an_error_although_it_would_be_skipped() {
    // With and without a successor that has its length.
    for segment in [1, 2] {
        for is_missing in [false, true] {
            let (disk, ..) = written(10, &[3]);
            match is_missing {
                true => disk.lose(&file(segment)),
                false => disk.with_bytes(&file(segment), |bytes| bytes.truncate(2000)),
            }
            let error = open_needed(&disk, &needed([30, 1], 0)).err();
            assert!(
                matches!(error, Some(JournalError::Damaged { segment: found, .. }) if found == segment),
                "{error:?}"
            );
        }
    }
}
