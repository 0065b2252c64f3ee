//! Reports on healthy, torn and damaged journals. An inspection changes nothing.

use crate::crashing::{CrashDisk, driven::*};
use storage::journal::{
    RecordKind,
    inspect::{Detail, Ends, Report, inspect},
};

fn report(disk: &CrashDisk, detail: Detail) -> Report {
    let operations = Box::pin(inspect(disk.disk(), FOLDER, detail));
    poll_once(operations).unwrap().unwrap()
}

fn bytes(disk: &CrashDisk) -> Vec<(String, Vec<u8>)> {
    disk.names()
        .into_iter()
        .map(|name| (name.clone(), disk.with_bytes(&name, |bytes| bytes.clone())))
        .collect()
}

/// Three segments; the second is freed.
fn journal() -> CrashDisk {
    let disk = CrashDisk::new(5);
    let (mut driven, _) = open(disk.disk());
    driven.commit(vec![record(RecordKind::Vote, 2, 0, "vote")]);
    for i in 1..=8 {
        driven.append(vec![entry(2, i, vec![b'x'; 1000])]);
    }
    driven.drive();
    driven.remove_segments(&[2]);
    driven.close();
    disk
}

#[test]
fn a_healthy_journal_is_summarised_in_a_few_lines() {
    let disk = journal();
    let before = bytes(&disk);
    let report = report(&disk, Detail::Segments);
    assert_eq!(bytes(&disk), before, "an inspection changes nothing");
    assert_eq!(report.damage, None);
    assert_eq!(report.freed, [(2, 2)]);
    assert_eq!(
        report.segments.iter().map(|segment| segment.id).collect::<Vec<_>>(),
        [1, 3, 4]
    );
    assert_eq!(report.segments[0].ends, Ends::Sealed);
    assert_eq!(report.segments[0].kinds[&RecordKind::Vote], 1);
    assert_eq!(report.segments[0].groups[&2].entries, Some((1, 3)));
    assert_eq!(report.segments[1].ends, Ends::Open);
    assert_eq!(report.segments[2].ends, Ends::NotBegun, "created in advance");
    let text = report.to_string();
    for part in [
        "616e206964656e746974792068657265",
        "segment 0000000000000001",
        "group 2:",
        "entries 1 to 3",
        "no corruption found",
    ] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
}

#[test]
fn the_records_of_a_segment_are_listed_on_request() {
    let report = report(&journal(), Detail::Records { segment: 1 });
    assert_eq!(report.segments[0].records.as_ref().map(Vec::len), Some(6), "{report}");
    assert_eq!(report.segments[1].records, None);
}

#[test]
fn damage_is_reported_with_its_position() {
    let disk = journal();
    disk.with_bytes("journal/0000000000000001.seg", |bytes| bytes[1500] ^= 4);
    let report = report(&disk, Detail::Segments);
    assert!(matches!(report.segments[0].ends, Ends::Torn { .. }));
    assert!(
        report.damage.as_ref().unwrap().contains("segment 0000000000000001"),
        "{report}"
    );
    assert!(report.to_string().contains("CORRUPT"));
}

#[test]
fn a_corrupt_header_of_the_only_segment_is_damage() {
    let disk = CrashDisk::new(5);
    let (mut driven, _) = open(disk.disk());
    for index in 1..=3 {
        driven.commit(vec![entry(2, index, vec![b'x'; 10])]);
    }
    driven.close();
    disk.with_bytes("journal/0000000000000001.seg", |bytes| bytes[20] ^= 4);
    let report = report(&disk, Detail::Segments);
    assert!(report.damage.is_some() && report.unfinished.is_none(), "{report}");
}

#[test]
fn an_unfinished_tail_is_not_damage() {
    let disk = journal();
    let end = report(&disk, Detail::Segments).segments[1].end;
    disk.with_bytes("journal/0000000000000003.seg", |bytes| {
        bytes[end as usize..end as usize + 9].fill(7)
    });
    let report = report(&disk, Detail::Segments);
    assert_eq!(report.damage, None);
    let unfinished = report.unfinished.unwrap();
    assert_eq!(
        (unfinished.from.segment, unfinished.from.offset, unfinished.bytes),
        (3, end, 9)
    );
}

#[test]
fn an_empty_folder_is_an_empty_journal() {
    let report = report(&CrashDisk::new(1), Detail::Segments);
    assert!(report.segments.is_empty() && report.damage.is_none() && report.identity.is_none());
}
