//! The journal on a full disk: no acknowledged record is lost, operations that free space continue, and all others do when there is
//! space again.

use std::sync::Arc;

use crate::crashing::driven::*;
use storage::{
    disk::Disk,
    journal::{JournalError, Options},
    memory::MemoryDisk,
};

const KIB: u64 = 1 << 10;

fn start(disk: &MemoryDisk, reserve: u64) -> (DrivenJournal, usize) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let options = Options {
        segment_bytes: 16 * KIB,
        ..options()
    };
    let (mut driven, seen) = try_open(disk, options).expect("it is ready").expect("it opens");
    driven.journal.reserve_space(reserve);
    driven.drive();
    (driven, seen.iter().filter(|found| !found.repeated).count())
}

fn refresh_space(driven: &mut DrivenJournal) {
    let journal = driven.journal.clone();
    let refreshed = driven.along(journal.refresh_space());
    refreshed.expect("it ends").expect("the disk reports its space");
}

#[test]
fn a_writer_that_respects_the_reserve_can_still_delete() {
    let disk = MemoryDisk::of_size(400 * KIB);
    // An eighth of the disk.
    let (mut driven, _) = start(&disk, u64::MAX);
    let mut index = 0;
    while !driven.journal.is_short_of_space() {
        let (_, outcome) = driven.commit(vec![entry(0, index, vec![7; 1000])]);
        assert!(outcome.is_durable(), "record {index}");
        index += 1;
        assert!(index < 400, "the disk never becomes short of space");
    }
    assert!(index > 250, "only {index} KiB of 400 were used");
    assert!(!driven.journal.is_out_of_space());
    let (_, outcome) = driven.commit(vec![entry(0, index, "a delete")]);
    assert!(outcome.is_durable());

    let segments = driven.journal.segments();
    let sealed: Vec<u64> = segments.iter().filter(|info| info.sealed).map(|info| info.id).collect();
    driven.remove_segments(&sealed);
    refresh_space(&mut driven);
    assert!(!driven.journal.is_short_of_space());
    driven.close();
    start(&disk, u64::MAX).0.close();
}

#[test]
fn writes_on_a_full_disk_wait_for_space() {
    let disk = MemoryDisk::of_size(100 * KIB);
    let (mut driven, _) = start(&disk, 0);
    let others = driven.along(disk.create("others")).expect("memory").expect("a file");
    let free = driven
        .along(disk.space())
        .expect("memory")
        .expect("memory")
        .expect("known")
        .free;
    driven
        .along(others.set_len(free))
        .expect("memory")
        .expect("there is so much");
    let mut waiting = Vec::new();
    for index in 0..60 {
        waiting.push(driven.commit(vec![entry(0, index, vec![7; 1000])]).1);
    }
    let durable = waiting.iter().filter(|outcome| outcome.is_durable()).count();
    assert!(
        (1..30).contains(&durable),
        "{durable} KiB in one segment of 16 and its successor"
    );
    assert!(
        waiting.iter().skip(durable).all(|outcome| outcome.result().is_none()),
        "no append fails"
    );
    assert!(driven.ended.is_none() && driven.journal.poisoned().is_none());
    let journal = driven.journal.clone();
    driven
        .along(journal.wait_until_full())
        .expect("the full disk is reported");
    refresh_space(&mut driven);
    driven.drive();
    assert!(
        driven.along(journal.wait_until_full()).is_some(),
        "a check without free space changes nothing"
    );

    driven.along(others.set_len(0)).expect("memory").expect("it shrinks");
    refresh_space(&mut driven);
    driven.drive();
    assert!(waiting.iter().all(Outcome::is_durable));
    driven.close();
    assert_eq!(start(&disk, 0).1, 60);
}

#[test]
fn a_journal_on_a_full_disk_can_be_closed_and_opened() {
    let disk = MemoryDisk::of_size(20 * KIB);
    let (mut driven, _) = start(&disk, 0);
    let outcome: Vec<Outcome> = (0..40)
        .map(|index| driven.commit(vec![entry(0, index, vec![7; 1000])]).1)
        .collect();
    let durable = outcome.iter().filter(|outcome| outcome.is_durable()).count();
    driven.journal.close();
    driven.drive();
    assert!(matches!(driven.ended, Some(Ok(()))), "{:?}", driven.ended);
    assert!(matches!(outcome[39].result(), Some(Err(JournalError::Closed))));
    drop(driven);
    let (driven, found) = start(&disk, 0);
    assert!(found >= durable && durable > 10, "{found} of {durable}");
    assert!(driven.journal.poisoned().is_none());
}
