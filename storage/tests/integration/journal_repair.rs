//! Corruption of synced records: what a scrub and a start find, correct and tolerate, and rewrites in place.

use crate::crashing::{CrashDisk, driven::*};
use bytes::Bytes;
use storage::journal::{
    Corruption, CorruptionKind, Journal, JournalError, Position, RecordKind, RecordLocation, Scanned, with_padding,
};

const FIRST: &str = "journal/0000000000000001.seg";

fn payload(index: u64) -> String {
    format!("payload of entry {index}")
}

/// A journal with a vote and entries 0 to 5, each in a batch of its own. Returns their locations, the vote's last.
fn written() -> (CrashDisk, DrivenJournal, Vec<RecordLocation>) {
    written_on(CrashDisk::new(1))
}

fn written_on(disk: CrashDisk) -> (CrashDisk, DrivenJournal, Vec<RecordLocation>) {
    let (mut driven, _) = open(disk.disk());
    let vote = record(RecordKind::Vote, 0, 0, "vote");
    let mut locations = Vec::new();
    for record in [vote]
        .into_iter()
        .chain((0..6).map(|index| entry(0, index, payload(index))))
    {
        locations.extend(driven.commit(vec![record]).0);
    }
    locations.rotate_left(1);
    (disk, driven, locations)
}

fn contents(disk: &CrashDisk) -> Vec<u8> {
    disk.with_bytes(FIRST, |bytes| bytes.clone())
}

fn invert(disk: &CrashDisk, from: u64, len: usize) {
    disk.with_bytes(FIRST, |bytes| {
        bytes[from as usize..][..len].iter_mut().for_each(|byte| *byte ^= 0xff)
    });
}

/// Scrubs a segment in steps of one record.
fn scrub(driven: &mut DrivenJournal, segment: u64) -> Vec<Corruption> {
    let journal = driven.journal.clone();
    let mut found = Vec::new();
    let mut next = Some(0);
    while let Some(offset) = next {
        let step = driven.along(journal.scrub(Position { segment, offset }, 1));
        let step = step.unwrap().unwrap();
        found.extend(step.corruptions);
        next = step.next;
    }
    found
}

/// The indexes of the entries that a start finds, and the kinds of corruption.
fn open_for_repair(disk: &CrashDisk) -> Result<(Vec<u64>, Vec<CorruptionKind>), JournalError> {
    let (mut entries, mut kinds) = (Vec::new(), Vec::new());
    let mut visit = |scanned| match scanned {
        Scanned::Record(record) if record.kind == RecordKind::Entry => entries.push(record.index),
        Scanned::Plan(_) | Scanned::Record(_) => {}
        Scanned::Corrupt(corruption) => kinds.push(corruption.kind),
    };
    poll_once(Journal::open_for_repair(disk.disk(), FOLDER, options(), &mut visit)).unwrap()?;
    Ok((entries, kinds))
}

/// Every byte of the segment's header, of the vote, and of an entry's header.
fn correctable(locations: &[RecordLocation]) -> impl Iterator<Item = u64> + use<> {
    let (vote, entry) = (locations[6].extent(), locations[2].extent());
    (0..64)
        .chain(vote.from.offset..vote.end)
        .chain(entry.from.offset..locations[2].position.offset)
}

#[test]
fn a_scrub_corrects_one_byte_of_a_header_or_vote() {
    let (disk, mut driven, locations) = written();
    assert_eq!(scrub(&mut driven, 1), []);
    let intact = contents(&disk);
    for offset in correctable(&locations) {
        invert(&disk, offset, 1);
        let kinds: Vec<_> = scrub(&mut driven, 1).iter().map(|found| found.kind).collect();
        assert_eq!(kinds, [CorruptionKind::Corrected], "byte {offset}");
        assert!(contents(&disk) == intact, "byte {offset}");
    }
}

#[test]
fn a_start_corrects_one_byte_of_a_header_or_vote() {
    let (disk, driven, locations) = written();
    driven.close();
    let intact = contents(&disk);
    for offset in correctable(&locations).step_by(3) {
        invert(&disk, offset, 1);
        let found = open_for_repair(&disk).unwrap();
        assert_eq!(
            found,
            ((0..6).collect(), vec![CorruptionKind::Corrected]),
            "byte {offset}"
        );
        assert!(contents(&disk) == intact, "byte {offset}");
    }
}

#[test]
fn a_corrupt_payload_is_reported_with_its_checksum_and_rewritten() {
    let (disk, mut driven, locations) = written();
    let (intact, location) = (contents(&disk), locations[3]);
    invert(&disk, location.position.offset + 10, 12);
    let [
        Corruption {
            kind: CorruptionKind::Payload(record),
            extent,
        },
    ] = scrub(&mut driven, 1)[..]
    else {
        panic!("one corrupt payload is found");
    };
    assert_eq!(
        (record.index, record.location, extent),
        (3, location, location.extent())
    );

    let journal = driven.journal.clone();
    let original = with_padding(payload(3).as_bytes());
    let crc = driven.along(journal.payload_crc(location)).unwrap().unwrap();
    assert_eq!(crc, crc32c::crc32c(&original));
    let rewrite = journal.rewrite(vec![(location.position, original)]);
    driven.along(rewrite).unwrap().unwrap();
    disk.power_cut();
    assert!(contents(&disk) == intact);
}

#[test]
fn a_power_loss_during_a_rewrite_harms_no_other_record() {
    for operations in 0..4 {
        for seed in 1..9 {
            let (disk, mut driven, locations) = written_on(CrashDisk::new(seed));
            invert(&disk, locations[3].position.offset, 16);
            disk.cut_power_after(operations);
            let journal = driven.journal.clone();
            let pieces = vec![(locations[3].position, with_padding(payload(3).as_bytes()))];
            let is_acknowledged = driven.along(journal.rewrite(pieces)).is_some();
            drop((driven, journal));
            disk.power_cut();
            let (entries, kinds) = open_for_repair(&disk).unwrap();
            match kinds[..] {
                [] => assert_eq!(entries, [0, 1, 2, 3, 4, 5]),
                [CorruptionKind::Payload(_)] if !is_acknowledged => assert_eq!(entries, [0, 1, 2, 4, 5]),
                _ => panic!("after {operations} operations: {kinds:?}"),
            }
        }
    }
}

#[test]
fn a_failed_sync_of_a_rewrite_poisons_the_journal() {
    let (disk, mut driven, locations) = written();
    disk.fail_sync(0);
    let journal = driven.journal.clone();
    let pieces = vec![(locations[3].position, with_padding(payload(3).as_bytes()))];
    assert!(driven.along(journal.rewrite(pieces)).unwrap().is_err());
    assert!(journal.poisoned().is_some());
}

#[test]
fn bytes_are_rewritten_up_to_the_end_of_the_durable_records_of_a_segment() {
    let (disk, mut driven, _) = written();
    let journal = driven.journal.clone();
    journal.roll();
    driven.drive();
    let [sealed, current] = &journal.segments()[..] else {
        panic!("there are two segments");
    };
    for (segment, end) in [(sealed.id, sealed.bytes), (current.id, journal.durable().offset)] {
        let offset = end - 1;
        let last = disk.with_bytes(&format!("journal/{segment:016x}.seg"), |bytes| bytes[offset as usize]);
        let mut rewrite = |bytes: &[u8]| {
            let pieces = vec![(Position { segment, offset }, Bytes::copy_from_slice(bytes))];
            driven.along(journal.rewrite(pieces)).unwrap()
        };
        rewrite(&[last]).unwrap();
        let beyond = rewrite(&[last, 1]);
        assert!(matches!(beyond, Err(JournalError::Nowhere { .. })), "{beyond:?}");
    }
}

#[test]
fn a_scrub_reports_a_segment_header_that_it_cannot_correct_once() {
    let (disk, mut driven, _) = written();
    invert(&disk, 0, 64);
    let [found] = scrub(&mut driven, 1)[..] else {
        panic!("one corruption is found");
    };
    assert_eq!(
        (found.kind, found.extent.from.offset, found.extent.end),
        (CorruptionKind::SegmentHeader, 0, 64)
    );
}

/// Unreadable records may have been votes, which only a checkpoint can replace.
#[test]
fn a_gap_is_tolerated_only_before_a_checkpoint() {
    type Ending = fn(&Journal);
    let endings: [(Ending, bool); 3] = [
        (|_| (), false),
        (Journal::repeat_checkpoint, true),
        (Journal::roll, true),
    ];
    for (ending, is_tolerated) in endings {
        let (disk, mut driven, locations) = written();
        ending(&driven.journal);
        driven.drive();
        let from = locations[1].extent().from.offset;
        invert(&disk, from, (locations[3].position.offset - from) as usize);
        let [gap] = scrub(&mut driven, 1)[..] else {
            panic!("one gap is found");
        };
        assert_eq!((gap.kind, gap.extent.from.offset), (CorruptionKind::Gap, from));
        assert_eq!(gap.extent.end, locations[3].extent().end);
        driven.close();

        let before = contents(&disk);
        match open_for_repair(&disk) {
            Ok(found) if is_tolerated => assert_eq!(found, (vec![0, 4, 5], vec![CorruptionKind::Gap])),
            Err(JournalError::Damaged { offset, .. }) if !is_tolerated => assert_eq!(offset, from),
            other => panic!("{other:?}"),
        }
        assert!(contents(&disk) == before);
        assert!(
            try_open(disk.disk(), options()).unwrap().is_err(),
            "a strict start fails"
        );
    }
}

#[test]
fn a_journal_opens_without_the_header_and_the_end_of_a_segment() {
    let (disk, mut driven, locations) = written();
    driven.journal.roll();
    driven.drive();
    driven.close();
    invert(&disk, 0, 64);
    disk.with_bytes(FIRST, |bytes| {
        bytes[locations[5].extent().from.offset as usize..].fill(0)
    });
    let kinds = vec![CorruptionKind::SegmentHeader, CorruptionKind::Gap];
    assert_eq!(open_for_repair(&disk).unwrap(), ((0..5).collect(), kinds));
}

#[test]
fn a_truncated_segment_prevents_a_start() {
    let (disk, mut driven, locations) = written();
    driven.journal.roll();
    driven.drive();
    driven.close();
    disk.with_bytes(FIRST, |bytes| bytes.truncate(locations[4].position.offset as usize));
    assert!(matches!(
        open_for_repair(&disk),
        Err(JournalError::Damaged { segment: 1, .. })
    ));
}

/// The entries that a salvage finds, and whether it ends with a gap.
fn remains(disk: &CrashDisk) -> (Vec<u64>, bool) {
    let (mut entries, mut ends_with_gap) = (Vec::new(), false);
    let mut visit = |scanned| {
        ends_with_gap = matches!(&scanned, Scanned::Corrupt(it) if it.kind != CorruptionKind::SegmentHeader);
        if let Scanned::Record(record) = scanned {
            entries.extend((record.kind == RecordKind::Entry).then_some(record.index));
        }
    };
    let opened = poll_once(Box::pin(Journal::open_remains(
        disk.disk(),
        FOLDER,
        options(),
        &mut visit,
    )));
    opened.unwrap().unwrap();
    (entries, ends_with_gap)
}

#[test]
fn a_last_segment_that_is_shorter_than_its_preallocation_is_damaged() {
    let locations = written().2;
    let (third, end) = (locations[3].extent(), locations[5].extent().end);
    // The length, the entries that are left, and whether more may be lost.
    let table = [
        (64, 0, true),
        (third.from.offset, 3, true),
        (third.end - 1, 3, true),
        (end + 200, 6, false),
    ];
    for (len, left, is_loss) in table {
        let (disk, ..) = written();
        disk.with_bytes(FIRST, |bytes| bytes.truncate(len as usize));
        let error = open_for_repair(&disk).unwrap_err();
        assert!(error.to_string().contains("of its 4096 bytes"), "{len}: {error}");
        assert_eq!(contents(&disk).len() as u64, len, "a failed start keeps the evidence");
        assert_eq!(remains(&disk), ((0..left).collect(), is_loss), "{len}");
    }
}

#[test]
fn a_last_segment_that_was_created_in_advance_cannot_vanish_with_its_header() {
    const SECOND: &str = "journal/0000000000000002.seg";
    let damages: [fn(&CrashDisk); 3] = [
        |disk| disk.with_bytes(SECOND, Vec::clear),
        |disk| disk.with_bytes(SECOND, |bytes| bytes.truncate(30)),
        |disk| disk.lose(SECOND),
    ];
    for damage in damages {
        let (disk, mut driven, _) = written();
        for index in [6, 7] {
            driven.commit(vec![entry(0, index, vec![1; 1800])]);
        }
        driven.close();
        damage(&disk);
        let opened = open_for_repair(&disk);
        assert!(
            matches!(opened, Err(JournalError::Damaged { segment: 2, .. })),
            "{opened:?}"
        );
        assert_eq!(remains(&disk), ((0..7).collect(), true));
    }
}

#[test]
fn a_salvage_continues_after_a_truncated_or_missing_segment() {
    for is_missing in [false, true] {
        let (disk, mut driven, locations) = written();
        driven.journal.roll();
        driven.commit(vec![entry(0, 6, payload(6))]);
        driven.close();
        match is_missing {
            true => disk.lose(FIRST),
            false => disk.with_bytes(FIRST, |bytes| bytes.truncate(locations[2].position.offset as usize)),
        }
        let expected = if is_missing { vec![6] } else { vec![0, 1, 6] };
        assert_eq!(remains(&disk), (expected, false));
    }
}

#[test]
fn damage_to_a_segment_that_was_created_in_advance_does_not_prevent_a_start() {
    const SPARE: &str = "journal/0000000000000002.seg";
    let damages: [fn(&CrashDisk); 3] = [
        |disk| disk.with_bytes(SPARE, |bytes| bytes[10] ^= 1),
        |disk| disk.with_bytes(SPARE, |bytes| bytes.truncate(100)),
        |disk| disk.with_bytes(SPARE, Vec::clear),
    ];
    for damage in damages {
        let (disk, mut driven, _) = written();
        driven.commit(vec![entry(0, 6, vec![1; 2000])]);
        driven.close();
        damage(&disk);
        assert_eq!(open_for_repair(&disk).unwrap(), ((0..7).collect(), Vec::new()));
    }
}

#[test]
fn an_idle_journal_does_not_repeat_its_checkpoint() {
    let (_disk, mut driven, _) = written();
    let mut written = Vec::new();
    for _ in 0..3 {
        written.push(driven.journal.totals().bytes);
        driven.journal.repeat_checkpoint();
        driven.drive();
    }
    assert!(written[0] < written[1] && written[1] == written[2], "{written:?}");
}
