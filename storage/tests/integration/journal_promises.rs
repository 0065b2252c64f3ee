//! Guarantees of the journal without crashes, and with a failing disk.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Poll, Wake},
    time::Duration,
};

use crate::crashing::{CrashDisk, driven::*};
use bytes::Bytes;
use storage::{
    disk::{Disk, File, Fut},
    journal::{
        Journal, JournalError, MonotonicClock, Options, Position, Record, RecordKind, RecordLocation, SYNC_BOUNDS_US,
    },
    memory::MemoryDisk,
};

fn memory() -> Arc<dyn Disk> {
    Arc::new(MemoryDisk::new())
}

#[test]
fn appended_records_are_recovered_in_order() {
    let disk = memory();
    let (mut driven, seen) = open(disk.clone());
    assert!(driven.fresh && seen.is_empty());
    let records = vec![
        entry(0, 1, "one"),
        record(RecordKind::Vote, 1, 0, "vote"),
        entry(2, 1, ""),
        record(RecordKind::Hot, 2, 9, "hot"),
    ];
    let (placed, outcome) = driven.append(records.clone());
    assert!(outcome.result().is_none(), "the callback isn't called before the sync");
    driven.drive();
    assert!(outcome.is_durable());
    driven.close();
    let (driven, seen) = open(disk);
    assert!(!driven.fresh && driven.cut.is_none());
    let found: Vec<(RecordKind, u32, u64, u64, Vec<u8>, RecordLocation)> = seen
        .iter()
        .map(|r| (r.kind, r.group, r.index, r.term, r.payload.to_vec(), r.location))
        .collect();
    let wanted: Vec<_> = records
        .iter()
        .zip(placed)
        .map(|(r, placed)| (r.kind, r.group, r.index, r.term, r.payload.concat(), placed))
        .collect();
    assert_eq!(found, wanted);
}

#[test]
fn all_work_wakes_the_commit_loop() {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    type Work = fn(&Journal);
    let table: [(&str, Work); 4] = [
        ("append", |journal| drop(journal.append(vec![entry(0, 1, "x")], drop))),
        ("checkpoint", Journal::repeat_checkpoint),
        ("roll", Journal::roll),
        ("close", Journal::close),
    ];
    let (mut driven, _) = open(memory());
    for (name, work) in table {
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        driven.drive_with(&woken.clone().into());
        assert!(!woken.0.load(Ordering::SeqCst), "idle before {name}");
        work(&driven.journal);
        assert!(woken.0.load(Ordering::SeqCst), "{name}");
    }
}

#[test]
fn queued_records_share_one_sync() {
    let (mut driven, _) = open(memory());
    driven.drive();
    let before = driven.journal.totals().syncs;
    let outcome: Vec<Outcome> = (0..20).map(|i| driven.append(vec![entry(i % 4, 1, "x")]).1).collect();
    driven.drive();
    assert!(outcome.iter().all(Outcome::is_durable));
    assert_eq!(driven.journal.totals().syncs, before + 1);
}

#[test]
fn callbacks_are_called_in_the_order_of_the_appends() {
    let (mut driven, _) = open(memory());
    let order = Arc::new(Mutex::new(Vec::new()));
    for i in 0..50_u64 {
        let order = order.clone();
        // Large enough for several segments and batches.
        driven.journal.append(vec![entry(0, i, vec![0; 700])], move |result| {
            result.unwrap();
            order.lock().unwrap().push(i);
        });
    }
    driven.drive();
    assert_eq!(*order.lock().unwrap(), (0..50).collect::<Vec<_>>());
}

#[test]
fn a_record_can_be_read_before_and_after_it_is_written() {
    let (mut driven, _) = open(memory());
    let record = Record {
        payload: vec![
            Bytes::from_static(b"head "),
            Bytes::from(vec![b'x'; 1000]),
            Bytes::from_static(b" end"),
        ],
        ..entry(1, 1, "")
    };
    let whole = record.payload.concat();
    let (placed, _) = driven.append(vec![entry(0, 1, "before"), record, entry(0, 2, "after")]);
    let place = placed[1];
    for _ in 0..2 {
        let journal = driven.journal.clone();
        assert_eq!(poll_once(Box::pin(journal.read_record(place))).unwrap().unwrap(), whole);
        for (skip, len) in [(0, 5), (3, 4), (5, 1000), (1000, 9), (0, 1009), (1009, 0)] {
            let read = poll_once(Box::pin(journal.read(place.position, skip, len)))
                .unwrap()
                .unwrap();
            assert_eq!(read, whole[skip as usize..skip as usize + len], "{skip} {len}");
            // A read may begin at any byte of the payload.
            let inside = Position {
                offset: place.position.offset + skip,
                ..place.position
            };
            assert_eq!(
                poll_once(Box::pin(journal.read(inside, 0, len))).unwrap().unwrap(),
                read
            );
        }
        driven.drive();
    }
}

#[test]
fn nearby_records_are_read_together() {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    let payload = |i: u64| vec![i as u8; 30 + 7 * i as usize];
    let mut placed: Vec<RecordLocation> = Vec::new();
    for i in 0..40 {
        // Records of another group are between them.
        placed.extend(&driven.append(vec![entry(0, i, payload(i)), entry(1, i, "other")]).0[..1]);
    }
    driven.drive();
    let segments: BTreeSet<u64> = placed.iter().map(|placed| placed.position.segment).collect();
    assert!(segments.len() > 1 && segments.len() < 10, "{segments:?}");
    let journal = driven.journal.clone();
    let read = || poll_once(Box::pin(journal.read_records(&placed))).unwrap();
    let whole = |read: Vec<Bytes>| read.iter().zip(0..40).all(|(read, i)| *read == payload(i));
    assert!(whole(read().unwrap()));
    let before = disk.operations();
    assert!(whole(read().unwrap()));
    assert_eq!(disk.operations() - before, segments.len() as u64);

    // Unreadable bytes between the records don't matter.
    let damaged = placed[5].position;
    let file = format!("{FOLDER}/{:016x}.seg", damaged.segment);
    disk.lose_byte(&file, damaged.offset - 41);
    assert!(whole(read().unwrap()));

    // A damaged record is reported with its position.
    disk.with_bytes(&file, |bytes| {
        bytes[damaged.offset as usize] ^= 1;
    });
    let error = read().unwrap_err();
    assert!(
        matches!(error, JournalError::Damaged { segment, offset, .. } if segment == damaged.segment && offset < damaged.offset),
        "{error}"
    );
}

#[test]
fn a_read_outside_of_records_is_refused() {
    let (mut driven, _) = open(memory());
    let (placed, _) = driven.commit(vec![entry(0, 1, "one")]);
    let read = |position, len| poll_once(Box::pin(driven.journal.read(position, 0, len))).unwrap();
    for position in [
        RecordLocation::NOWHERE.position,
        Position {
            segment: 0,
            offset: 100,
        },
        Position {
            segment: 2,
            offset: 100,
        },
        Position {
            segment: 1,
            offset: 4000,
        },
        Position {
            segment: 1,
            offset: u64::MAX,
        },
    ] {
        assert!(
            matches!(read(position, 3), Err(JournalError::Nowhere { .. })),
            "{position:?}"
        );
    }
    assert!(matches!(
        read(placed[0].position, 3000),
        Err(JournalError::Nowhere { .. })
    ));
    let wrong = RecordLocation {
        payload_len: 2,
        ..placed[0]
    };
    assert!(poll_once(Box::pin(driven.journal.read_record(wrong))).unwrap().is_err());
}

#[test]
fn a_record_larger_than_a_segment_has_a_segment_of_its_own() {
    let disk = memory();
    let (mut driven, _) = open(disk.clone());
    let (_, first) = driven.append(vec![entry(0, 1, "small")]);
    let big = vec![7; 100_000];
    let (placed, outcome) = driven.append(vec![entry(0, 2, big.clone())]);
    let (after, _) = driven.commit(vec![entry(0, 3, "small")]);
    assert!(first.is_durable() && outcome.is_durable());
    assert_eq!(placed[0].position.segment, 2);
    assert_eq!(after[0].position.segment, 3);
    driven.close();
    let (driven, seen) = open(disk);
    assert_eq!(
        seen.iter()
            .filter(|found| !found.repeated)
            .map(|found| found.index)
            .collect::<Vec<_>>(),
        [1, 2, 3]
    );
    assert_eq!(
        poll_once(Box::pin(driven.journal.read_record(placed[0])))
            .unwrap()
            .unwrap(),
        big
    );
}

#[test]
fn lazy_records_are_written_with_the_next_batch() {
    let disk = memory();
    let (mut driven, _) = open(disk.clone());
    driven.drive();
    let syncs = driven.journal.totals().syncs;
    driven
        .journal
        .append_lazily(vec![record(RecordKind::Committed, 0, 1, "")]);
    driven.drive();
    assert_eq!(driven.journal.totals().syncs, syncs, "lazy records cause no sync");
    let (_, outcome) = driven.commit(vec![entry(0, 1, "one")]);
    assert!(outcome.is_durable());
    driven
        .journal
        .append_lazily(vec![record(RecordKind::Committed, 0, 2, "")]);
    driven.close();
    let (_, seen) = open(disk);
    assert_eq!(
        seen.iter().map(|found| (found.kind, found.index)).collect::<Vec<_>>(),
        [
            (RecordKind::Committed, 1),
            (RecordKind::Entry, 1),
            (RecordKind::Committed, 2)
        ]
    );
}

#[test]
fn an_empty_append_waits_for_all_previous_records() {
    let (mut driven, _) = open(memory());
    let (_, first) = driven.append(vec![entry(0, 1, "one")]);
    let (_, barrier) = driven.append(Vec::new());
    assert!(barrier.result().is_none());
    driven.drive();
    assert!(first.is_durable() && barrier.is_durable());
    let (_, barrier) = driven.commit(Vec::new());
    assert!(barrier.is_durable(), "an empty queue needs no sync");
}

#[test]
fn ready_waits_while_the_queue_is_full() {
    let mut small = options();
    small.queue_bytes = 10_000;
    let (mut driven, _) = try_open(memory(), small).unwrap().unwrap();
    driven.drive();
    let journal = driven.journal.clone();
    assert!(poll_once(Box::pin(journal.ready())).is_some());
    driven.append(vec![entry(0, 1, vec![0; 20_000])]);
    assert!(poll_once(Box::pin(journal.ready())).is_none());
    assert!(driven.along(journal.ready()).is_some());
}

#[test]
fn a_failed_sync_poisons_the_journal() {
    let disk = CrashDisk::new(1);
    let (mut driven, _) = open(disk.disk());
    let (_, outcome) = driven.commit(vec![entry(0, 1, "good")]);
    assert!(outcome.is_durable());
    disk.fail_sync(0);
    let outcome: Vec<Outcome> = (2..5).map(|i| driven.append(vec![entry(0, i, "bad")]).1).collect();
    driven.drive();
    for outcome in outcome {
        assert!(
            matches!(outcome.result(), Some(Err(JournalError::Io { doing: "sync", .. }))),
            "{:?}",
            outcome.result()
        );
    }
    assert!(matches!(driven.ended, Some(Err(JournalError::Io { .. }))));
    let (placed, late) = driven.append(vec![entry(0, 5, "late")]);
    assert!(
        matches!(late.result(), Some(Err(JournalError::Poisoned { .. }))),
        "refused at once"
    );
    assert_eq!(placed, [RecordLocation::NOWHERE]);
    assert!(driven.journal.poisoned().unwrap().contains("the medium is failing"));
    let journal = driven.journal.clone();
    assert!(poll_once(Box::pin(journal.fatal())).unwrap().contains("sync"));
    assert!(
        poll_once(Box::pin(journal.ready())).is_some(),
        "callers don't wait for ever"
    );
    assert!(matches!(
        driven.along(journal.append_durable(vec![])),
        Some(Err(JournalError::Poisoned { .. }))
    ));
}

#[test]
fn a_closed_journal_refuses_records() {
    let (driven, _) = open(memory());
    let journal = driven.journal.clone();
    driven.close();
    assert!(matches!(
        poll_once(Box::pin(journal.append_durable(vec![entry(0, 1, "")]))),
        Some(Err(JournalError::Closed))
    ));
}

#[test]
fn waiting_appends_fail_when_the_commit_loop_is_dropped() {
    let (driven, _) = open(memory());
    let journal = driven.journal.clone();
    let mut waiting = Box::pin(journal.append_durable(vec![entry(0, 1, "")]));
    assert!(poll_once(waiting.as_mut()).is_none());
    drop(driven);
    assert!(matches!(poll_once(waiting.as_mut()), Some(Err(JournalError::Closed))));
}

#[test]
fn any_sealed_segment_can_be_freed() {
    let disk = memory();
    let (mut driven, _) = open(disk.clone());
    driven.append(vec![record(RecordKind::Vote, 3, 0, "the vote of group three")]);
    let mut placed = Vec::new();
    for i in 0..20 {
        placed.extend(driven.append(vec![entry(0, i, vec![0; 1000])]).0);
    }
    driven.drive();
    let last = driven.journal.segments().last().unwrap().id;
    assert!(last > 5);
    let journal = driven.journal.clone();
    assert!(matches!(
        driven.along(journal.remove_segments(&[last])),
        Some(Err(JournalError::NotFreeable { .. }))
    ));
    assert!(matches!(
        driven.along(journal.remove_segments(&[99])),
        Some(Err(JournalError::NotFreeable { .. }))
    ));
    driven.along(journal.remove_segments(&[1, 3])).unwrap().unwrap();
    driven.along(journal.remove_segments(&[4])).unwrap().unwrap();
    let ids: Vec<u64> = driven.journal.segments().iter().map(|info| info.id).collect();
    assert!(!ids.contains(&1) && ids.contains(&2) && !ids.contains(&3) && !ids.contains(&4));
    for place in &placed {
        let read = poll_once(Box::pin(journal.read_record(*place))).unwrap();
        match place.position.segment {
            1 | 3 | 4 => assert!(matches!(read, Err(JournalError::Freed { .. })), "{read:?}"),
            _ => assert_eq!(read.unwrap(), vec![0; 1000]),
        }
    }
    drop(journal);
    driven.close();
    let (driven, seen) = open(disk);
    assert_eq!(
        driven.journal.segments().iter().map(|info| info.id).collect::<Vec<_>>(),
        ids
    );
    assert!(seen.iter().all(|found| ids.contains(&found.location.position.segment)));
    let votes: Vec<&[u8]> = seen
        .iter()
        .filter(|found| found.kind == RecordKind::Vote)
        .map(|found| &found.payload[..])
        .collect();
    assert!(
        !votes.is_empty() && votes.iter().all(|vote| *vote == b"the vote of group three"),
        "later segments repeat it"
    );
}

#[test]
fn the_file_of_a_freed_segment_is_removed_at_the_start() {
    let disk = CrashDisk::new(3);
    let (mut driven, _) = open(disk.disk());
    for i in 0..20 {
        driven.append(vec![entry(0, i, vec![0; 1000])]);
    }
    driven.drive();
    let name = "journal/0000000000000002.seg";
    let bytes = disk.with_bytes(name, |bytes| bytes.clone());
    driven.remove_segments(&[2]);
    driven.close();
    poll_once(disk.disk().create(name)).unwrap().unwrap();
    disk.with_bytes(name, |file| *file = bytes);
    let (driven, seen) = open(disk.disk());
    assert!(!disk.names().contains(&name.to_string()));
    assert!(driven.journal.segments().iter().all(|info| info.id != 2));
    assert!(seen.iter().all(|found| found.location.position.segment != 2));
}

#[test]
fn a_truncation_remains_after_its_segment_is_freed() {
    let disk = memory();
    let (mut driven, _) = open(disk.clone());
    // Segment 1 has entries 1..=3 of group 0, and a record that is still needed. The truncation is in a later segment.
    driven.append((1..=3).map(|i| entry(0, i, "old")).collect());
    while driven.journal.segments().last().unwrap().id < 2 {
        driven.append(vec![entry(1, 1, vec![0; 900])]);
    }
    driven.append(vec![record(RecordKind::Truncate, 0, 2, "")]);
    while driven.journal.segments().last().unwrap().id < 3 {
        driven.append(vec![entry(1, 1, vec![0; 900])]);
    }
    driven.drive();
    driven.remove_segments(&[2]);
    driven.close();
    let (_, seen) = open(disk);
    let mut log = Vec::new();
    for found in seen.iter().filter(|found| found.group == 0) {
        match found.kind {
            RecordKind::Entry => log.push(found.index),
            RecordKind::Truncate => log.retain(|&index| index < found.index),
            _ => {}
        }
    }
    assert_eq!(log, [1]);
}

#[test]
fn files_of_another_journal_or_version_are_refused() {
    let disk = CrashDisk::new(1);
    let (driven, _) = open(disk.disk());
    driven.close();
    let mut other = options();
    other.identity = [9; 16];
    assert!(matches!(
        try_open(disk.disk(), other).unwrap(),
        Err(JournalError::Foreign { segment: 1 })
    ));
    disk.with_bytes("journal/0000000000000001.seg", |bytes| {
        bytes[8] = 2;
        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..64].copy_from_slice(&crc.to_le_bytes());
    });
    let refused = try_open(disk.disk(), options()).unwrap();
    assert!(matches!(
        refused,
        Err(JournalError::Version {
            segment: 1,
            found: 2,
            known: 1
        })
    ));
}

/// A disk whose syncs hang while `hangs` is set.
struct HangingDisk {
    disk: Arc<dyn Disk>,
    hangs: Arc<AtomicBool>,
}

struct HangingFile {
    file: Arc<dyn File>,
    hangs: Arc<AtomicBool>,
}

impl HangingDisk {
    fn wrap(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        let hangs = self.hangs.clone();
        Arc::new(HangingFile { file, hangs })
    }
}

impl Disk for HangingDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = path.to_owned();
        Box::pin(async move { Ok(self.wrap(self.disk.create(&path).await?)) })
    }
    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = path.to_owned();
        Box::pin(async move { Ok(self.wrap(self.disk.open(&path).await?)) })
    }
    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.disk.list(folder)
    }
    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        self.disk.remove(path)
    }
    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        self.disk.sync_dir(folder)
    }
}

impl File for HangingFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        self.file.write_at(offset, pieces)
    }
    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        self.file.read_at(offset, len)
    }
    fn sync(&self) -> Fut<'_, io::Result<()>> {
        let hangs = self.hangs.clone();
        Box::pin(async move {
            poll_fn(|_| {
                if hangs.load(Ordering::Relaxed) {
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
            self.file.sync().await
        })
    }
    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.file.set_len(len)
    }
}

#[test]
fn the_wait_for_a_hanging_sync_is_measured() {
    let (hangs, seconds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(100)));
    let (disk, time) = (memory(), seconds.clone());
    let options = Options {
        clock: MonotonicClock::new(move || Duration::from_secs(time.load(Ordering::Relaxed))),
        ..options()
    };
    let hanging = Arc::new(HangingDisk {
        disk,
        hangs: hangs.clone(),
    });
    let (mut driven, _) = try_open(hanging, options).expect("it is ready").expect("it opens");
    driven.drive();
    assert_eq!(driven.journal.stalled_for(), Duration::ZERO, "nothing waits");
    let syncs = |journal: &Journal| journal.sync_times().buckets.iter().sum::<u64>();
    let before = syncs(&driven.journal);

    hangs.store(true, Ordering::Relaxed);
    let (_, first) = driven.commit(vec![entry(0, 1, "first")]);
    seconds.fetch_add(3, Ordering::Relaxed);
    // It waits behind the hanging batch, for a shorter time.
    let (_, second) = driven.commit(vec![entry(0, 2, "second")]);
    seconds.fetch_add(4, Ordering::Relaxed);
    assert_eq!(driven.journal.stalled_for(), Duration::from_secs(7));
    assert!(first.result().is_none() && second.result().is_none());
    assert!(
        poll_once(Box::pin(driven.journal.slow_syncs())).is_none(),
        "no sync has completed"
    );

    hangs.store(false, Ordering::Relaxed);
    driven.drive();
    assert!(first.is_durable() && second.is_durable());
    assert_eq!(driven.journal.stalled_for(), Duration::ZERO);
    let slow = poll_once(Box::pin(driven.journal.slow_syncs())).expect("one was slow");
    assert_eq!((slow.count, slow.longest), (1, Duration::from_secs(7)));
    assert!(
        poll_once(Box::pin(driven.journal.slow_syncs())).is_none(),
        "each slow sync is returned once"
    );
    let times = driven.journal.sync_times();
    assert_eq!(
        (syncs(&driven.journal) - before, times.total),
        (2, Duration::from_secs(7))
    );
    assert_eq!(
        times.buckets[SYNC_BOUNDS_US.partition_point(|bound| *bound < 7_000_000)],
        1
    );
}

fn overlap_two_appends(journal: &Journal) {
    for group in 0..2 {
        journal.append(vec![entry(group, 1, "x")], drop);
    }
}

#[test]
fn plugged_appends_wait_for_the_plug_and_share_one_sync() {
    let (mut driven, _) = open(memory());
    for _ in 0..2 {
        overlap_two_appends(&driven.journal);
        driven.drive();
        let before = driven.journal.totals().syncs;
        let durable = Arc::new(AtomicU64::new(0));
        let mut plugs = Vec::new();
        for group in 0..3 {
            let durable = durable.clone();
            let done = move |result: Result<(), JournalError>| {
                durable.fetch_add(u64::from(result.is_ok()), Ordering::Relaxed);
            };
            plugs.extend(driven.journal.append_plugged(vec![entry(group, 1, "x")], done).1);
            driven.drive();
        }
        assert_eq!((plugs.len(), durable.load(Ordering::Relaxed)), (1, 0));
        drop(plugs);
        driven.drive();
        assert_eq!(durable.load(Ordering::Relaxed), 3);
        assert_eq!(driven.journal.totals().syncs, before + 1);
    }
}

#[test]
fn appends_are_plugged_only_for_a_while_after_an_overlap() {
    let (mut driven, _) = open(memory());
    for overlaps in [false, true] {
        if overlaps {
            overlap_two_appends(&driven.journal);
        }
        let mut is_plugged = Vec::new();
        for _ in 0..20 {
            driven.drive();
            let before = driven.journal.totals().syncs;
            let (_, plug) = driven.journal.append_plugged(vec![entry(0, 1, "x")], drop);
            driven.drive();
            assert_eq!(driven.journal.totals().syncs, before + u64::from(plug.is_none()));
            is_plugged.push(plug.is_some());
        }
        assert_eq!((is_plugged[0], is_plugged[19]), (overlaps, false));
    }
}
