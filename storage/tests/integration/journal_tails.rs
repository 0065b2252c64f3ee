//! The end of a journal after a crash: what is an unfinished tail, and what is damage. These are directed tests for cases that
//! `journal_crashes.rs` generates at random.

use crate::crashing::{CrashDisk, driven::*};
use storage::journal::{JournalError, RecordKind, RecordLocation};

const FIRST: &str = "journal/0000000000000001.seg";
const SECOND: &str = "journal/0000000000000002.seg";

/// A journal whose last batch has three entries, of which the first is lost.
fn torn_in_front() -> (CrashDisk, Vec<RecordLocation>) {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    driven.commit(vec![entry(0, 1, "acknowledged")]);
    let (placed, _) = driven.commit(vec![entry(0, 2, "torn"), entry(0, 3, "left"), entry(0, 4, "left")]);
    drop(driven);
    // As after a power loss before the sync: only the end of the batch is written, and nothing after it.
    let end = placed[2].position.offset as usize + 8;
    disk.with_bytes(FIRST, |bytes| {
        bytes[placed[0].position.offset as usize..][..4].fill(0);
        bytes[end..].fill(0);
    });
    (disk, placed)
}

fn indexes(seen: &[storage::journal::RecoveredRecord]) -> Vec<u64> {
    seen.iter()
        .filter(|found| found.kind == RecordKind::Entry)
        .map(|found| found.index)
        .collect()
}

#[test]
fn the_rest_of_a_torn_batch_is_removed() {
    let (disk, placed) = torn_in_front();
    let (driven, seen) = open(disk.disk());
    assert_eq!(indexes(&seen), [1]);
    let cut = driven.cut.clone().expect("it is reported");
    assert_eq!(cut.from.offset, placed[0].position.offset - 40);
}

#[test]
fn a_removed_tail_does_not_reappear_after_new_records() {
    let (disk, placed) = torn_in_front();
    let (mut driven, _) = open(disk.disk());
    // Without a seal in between, the new record has the position of the lost one, in a batch with the same start.
    let (again, outcome) = driven.commit(vec![entry(0, 2, "TORN")]);
    assert!(outcome.is_durable());
    assert!(again[0].position >= placed[0].position);
    driven.close();
    let (_, seen) = open(disk.disk());
    assert_eq!(indexes(&seen), [1, 2]);
    assert_eq!(seen.last().map(|found| &found.payload[..]), Some(&b"TORN"[..]));
}

#[test]
fn a_removed_tail_is_zeroed() {
    let (disk, placed) = torn_in_front();
    let (driven, _) = open(disk.disk());
    drop(driven);
    let from = placed[0].position.offset as usize - 40;
    assert!(disk.with_bytes(FIRST, |bytes| bytes[from..].iter().all(|&byte| byte == 0)));
}

#[test]
fn invalid_bytes_before_a_later_batch_are_damage() {
    let (disk, placed) = torn_in_front();
    let (mut driven, _) = open(disk.disk());
    driven.commit(vec![entry(0, 2, "synced")]);
    driven.commit(vec![entry(0, 3, "synced later")]);
    drop(driven);
    disk.with_bytes(FIRST, |bytes| bytes[placed[0].position.offset as usize - 40 + 48] ^= 1);
    match try_open(disk.disk(), options()).unwrap().map(drop) {
        Err(JournalError::Damaged { segment: 1, what, .. }) => assert!(what.contains("was synced"), "{what}"),
        other => panic!("{other:?}"),
    }
}

/// A segment begins with a checkpoint. If a segment with a torn checkpoint was kept, freeing the older ones would lose a vote.
#[test]
fn a_segment_with_a_torn_checkpoint_is_removed() {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    driven.append(
        (0..3)
            .map(|group| record(RecordKind::Vote, group, 0, "a vote"))
            .collect(),
    );
    driven.commit(vec![entry(7, 1, vec![0; 3000])]);
    driven.commit(vec![entry(7, 2, vec![0; 1000])]);
    drop(driven);
    // Only the header and the first vote are written.
    disk.with_bytes(SECOND, |bytes| bytes[64 + 48..].fill(0));
    let (mut driven, seen) = open(disk.disk());
    assert_eq!(indexes(&seen), [1]);
    assert_eq!(driven.cut.as_ref().map(|cut| cut.from.segment), Some(2));
    driven.commit(vec![entry(7, 2, vec![0; 1000])]);
    driven.remove_segments(&[1]);
    driven.close();
    let (_, seen) = open(disk.disk());
    let votes: Vec<u32> = seen
        .iter()
        .filter(|found| found.kind == RecordKind::Vote)
        .map(|found| found.group)
        .collect();
    assert_eq!(votes, [0, 1, 2]);
}

#[test]
fn a_synced_segment_with_an_invalid_header_is_damaged() {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    driven.commit(vec![entry(0, 1, "synced")]);
    driven.close();
    disk.with_bytes(FIRST, |bytes| bytes[20] ^= 1);
    assert!(matches!(
        try_open(disk.disk(), options()).unwrap().map(drop),
        Err(JournalError::Damaged {
            segment: 1,
            offset: 0,
            ..
        })
    ));
}

/// Linux marks pages as clean when their sync fails. Recovery must not treat them as durable, because the disk may not have them.
#[test]
fn pages_of_a_failed_sync_are_written_again() {
    for seed in 1..50 {
        let disk = CrashDisk::new(seed);
        let (mut driven, _) = open(disk.disk());
        driven.commit(vec![entry(0, 1, "synced")]);
        disk.fail_sync(0);
        driven.commit(vec![entry(0, 2, "only in the page cache")]);
        drop(driven);
        disk.restart();
        let (driven, seen) = open(disk.disk());
        drop(driven);
        disk.power_cut();
        let (_, after) = open(disk.disk());
        assert_eq!(indexes(&after), indexes(&seen), "recovered records are durable");
    }
}

#[test]
fn a_read_error_that_does_not_repeat_removes_no_record() {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    driven.commit(vec![entry(0, 1, "earlier")]);
    let (placed, _) = driven.commit(vec![entry(0, 2, "lastword")]);
    drop(driven);
    // Nothing follows that proves that the last batch was synced.
    disk.with_bytes(FIRST, |bytes| bytes[placed[0].extent().end as usize..].fill(0));
    disk.misread_once(FIRST, placed[0].position.offset);
    let (driven, seen) = open(disk.disk());
    assert_eq!(indexes(&seen), [1, 2]);
    assert!(driven.cut.is_none());
}
