//! Golden files of a small journal in format version 1. The program must read the same records from them, and write the same bytes.
//!
//! A new version of the format adds a folder next to `journal-v1`, and these tests remain.

use std::sync::Arc;

use crate::crashing::driven::*;
use storage::{
    disk::Disk,
    journal::{
        Record, RecordKind,
        inspect::{Detail, inspect},
    },
    memory::MemoryDisk,
};

/// Segment 2 was freed.
const GOLDEN: [(&str, &[u8]); 2] = [
    (
        "journal/0000000000000001.seg",
        include_bytes!("../../golden/journal-v1/0000000000000001.seg"),
    ),
    (
        "journal/0000000000000003.seg",
        include_bytes!("../../golden/journal-v1/0000000000000003.seg"),
    ),
];

/// The same journal with the preallocated lengths of its segments, which versions up to 0.5.0 neither write nor read.
const WITH_LENGTHS: [(&str, &[u8]); 2] = [
    (
        GOLDEN[0].0,
        include_bytes!("../../golden/journal-v1-lengths/0000000000000001.seg"),
    ),
    (
        GOLDEN[1].0,
        include_bytes!("../../golden/journal-v1-lengths/0000000000000003.seg"),
    ),
];

/// The journal of the golden files, written by this program.
fn write() -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let (mut driven, _) = open(disk.clone());
    let payload = |n: u8| -> Vec<u8> { (0..900).map(|i| (i as u8).wrapping_mul(n)).collect() };
    driven.drive();
    driven.append(vec![
        Record {
            term: 7,
            ..record(RecordKind::Vote, 0, 0, "vote of group 0")
        },
        Record {
            term: 7,
            ..entry(0, 1, "first")
        },
        Record {
            term: 7,
            ..entry(5, 0, "")
        },
    ]);
    driven.drive();
    for i in 2..9 {
        driven.append(vec![Record {
            term: 7 + i / 4,
            ..entry(0, i, payload(i as u8))
        }]);
    }
    driven.drive();
    driven.append(vec![
        record(RecordKind::Truncate, 0, 8, ""),
        record(RecordKind::Purge, 0, 7, "log id"),
        record(RecordKind::Committed, 0, 7, "c"),
        record(RecordKind::Hot, 0, u64::MAX, "hot bytes"),
    ]);
    driven.drive();
    driven.remove_segments(&[2]);
    driven.close();
    disk
}

fn read(disk: &Arc<dyn Disk>, path: &str) -> Vec<u8> {
    let file = poll_once(disk.open(path)).unwrap().unwrap();
    poll_once(file.read_at(0, 1 << 20)).unwrap().unwrap().to_vec()
}

fn golden() -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    for (path, bytes) in GOLDEN {
        let file = poll_once(disk.create(path)).unwrap().unwrap();
        poll_once(file.write_at(0, vec![bytes.into()])).unwrap().unwrap();
    }
    disk
}

#[test]
fn the_written_bytes_match_the_golden_files() {
    let disk = write();
    for (path, bytes) in WITH_LENGTHS {
        assert!(
            read(&disk, path) == bytes,
            "{path} is written differently: this is another version of the format"
        );
    }
}

#[test]
fn the_golden_files_contain_the_expected_records() {
    let disk = golden();
    let report = poll_once(Box::pin(inspect(disk.clone(), FOLDER, Detail::Segments)))
        .unwrap()
        .unwrap();
    assert_eq!((report.damage, report.freed), (None, vec![(2, 2)]));
    let (_, seen) = open(disk);
    let found: Vec<(bool, RecordKind, u32, u64, u64, usize, u64)> = seen
        .iter()
        .map(|r| {
            (
                r.repeated,
                r.kind,
                r.group,
                r.index,
                r.term,
                r.payload.len(),
                r.location.position.segment,
            )
        })
        .collect();
    assert_eq!(
        found,
        [
            (false, RecordKind::Vote, 0, 0, 7, 15, 1),
            (false, RecordKind::Entry, 0, 1, 7, 5, 1),
            (false, RecordKind::Entry, 5, 0, 7, 0, 1),
            (false, RecordKind::Entry, 0, 2, 7, 900, 1),
            (false, RecordKind::Entry, 0, 3, 7, 900, 1),
            (false, RecordKind::Entry, 0, 4, 8, 900, 1),
            (true, RecordKind::Vote, 0, 0, 7, 15, 3),
            (true, RecordKind::Truncate, 0, 8, 0, 0, 3),
            (true, RecordKind::Truncate, 5, 1, 0, 0, 3),
            (false, RecordKind::Purge, 0, 7, 1, 6, 3),
            (false, RecordKind::Committed, 0, 7, 1, 1, 3),
            (false, RecordKind::Hot, 0, u64::MAX, 1, 9, 3),
        ]
    );
    assert_eq!(seen[0].payload, "vote of group 0");
    assert!(
        seen[3]
            .payload
            .iter()
            .enumerate()
            .all(|(i, &byte)| byte == (i as u8).wrapping_mul(2))
    );
}

#[test]
fn the_preallocated_lengths_change_no_record() {
    assert_eq!(open(write()).1, open(golden()).1);
}

#[test]
fn a_segment_without_a_preallocated_length_opens_with_any_length() {
    let (disk, (path, bytes)) = (golden(), GOLDEN[1]);
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    let file = poll_once(disk.open(path)).unwrap().unwrap();
    poll_once(file.set_len(end + 40)).unwrap().unwrap();
    assert_eq!(open(disk).1, open(golden()).1);
}

/// For a new version of the format only: `cargo test -p storage journal_golden -- --ignored`.
#[test]
#[ignore = "writes the golden files"]
#[expect(clippy::disallowed_methods, reason = "run manually")]
fn write_the_golden_files() {
    let disk = write();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/journal-v1-lengths");
    std::fs::create_dir_all(folder).unwrap();
    for (path, _) in GOLDEN {
        let name = path.strip_prefix("journal/").unwrap();
        std::fs::write(format!("{folder}/{name}"), read(&disk, path)).unwrap();
    }
}
