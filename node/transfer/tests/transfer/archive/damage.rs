//! Corrupt, truncated, invalid and oversized archives.

use std::{
    io::{self, Read},
    path::Path,
    rc::Rc,
};

use futures_util::FutureExt;
use node_transfer::{
    Item, Report, Source, SourceStream,
    archive::{Archive, ArchiveWriter, MemoryArchive, OnDamage},
};
use proptest::{prelude::*, sample::Index};
use serde_json::json;
use tar::EntryType;

use super::{Members, golden, gzip, header, items, members, pack_with_checksums, piped, read, ready, seeded};
use crate::client::{Notices, everything};

/// The intact items, and what is said about the others.
fn salvage(bytes: &[u8]) -> (Vec<String>, String) {
    let archive = match piped(bytes, OnDamage::Salvage) {
        Ok(archive) => archive,
        Err(failure) => return (Vec::new(), failure.to_string()),
    };
    let notices = Rc::new(Notices::default());
    let result = archive.report_damage(&Report::new(notices.clone()));
    assert_eq!(
        result.is_ok(),
        piped(bytes, OnDamage::Reject).is_ok(),
        "a salvage fails if an import does"
    );
    (items(archive), notices.0.take())
}

fn position(bytes: &[u8], text: &str) -> usize {
    bytes
        .windows(text.len())
        .position(|part| part == text.as_bytes())
        .expect(text)
}

/// An archive of version 1 with the data and the snapshot of each stream.
fn archive_of(streams: &[(&[u8], &[u8])]) -> Archive {
    let mut members: Members = vec![("holdfast-archive.json".into(), br#"{"version":1}"#.into())];
    for (number, (data, snapshot)) in streams.iter().enumerate() {
        let record = json!({
            "name": format!("files/{number}"), "content_type": "a/b", "json_mode": false, "earliest_offset": 0,
            "tail_offset": data.len(), "snapshot_offset": 0, "snapshot_content_type": "a/b", "snapshot_lost": false,
            "closed": false, "retention": {},
        });
        members.push((format!("{number}/stream.json"), record.to_string().into()));
        members.push((format!("{number}/data"), data.to_vec()));
        members.push((format!("{number}/snapshot"), snapshot.to_vec()));
    }
    Archive::from_bytes(pack_with_checksums(members).into()).unwrap()
}

#[test]
fn invalid_content_is_rejected_with_its_cause() {
    let many_values = format!(r#""settings":{{"a":[{}0],"#, "0,".repeat(200_000));
    let long_line = format!("{}[3,", " ".repeat(5000));
    for (part, from, to, cause) in [
        ("archive.json", r#""version":2"#, r#""version":3"#, "has version 3"),
        ("stream.json", "chat/a", "../../etc/passwd", "invalid name in"),
        ("stream.json", "chat/a", "__ds/subscriptions/s", "invalid name in"),
        (
            "stream.json",
            r#"offset":9"#,
            r#"offset":18446744073709551615"#,
            "/data does not match",
        ),
        (
            "stream.json",
            r#"offset":6"#,
            r#"offset":7"#,
            "/snapshot does not match",
        ),
        ("stream.json", "true", "1", "/stream.json: invalid type"),
        ("bucket.json", "chat", "cluster/scrub", "invalid name in"),
        ("subscription.json", "jobs", r"jobs\n", "invalid name in"),
        (
            "subscription.json",
            r#""settings":{"#,
            &many_values,
            "/subscription.json exceeds",
        ),
        ("data", "44\n", "444", "/data does not match"),
        ("appends.jsonl", "[3,", "[2,", "/appends.jsonl does not match"),
        (
            "appends.jsonl",
            "[3,",
            "[18446744073709551615,",
            "/appends.jsonl does not match",
        ),
        ("appends.jsonl", "[3,", &long_line, "/appends.jsonl exceeds"),
        ("producers.jsonl", "epoch", "era", "/producers.jsonl: missing field"),
    ] {
        let mut members = members(&golden(2));
        for (_, content) in members.iter_mut().filter(|(path, _)| path.ends_with(part)) {
            *content = String::from_utf8_lossy(content).replace(from, to).into();
        }
        let error = read(&pack_with_checksums(members)).expect_err(cause);
        assert!(error.contains(cause), "{cause}: {error}");
    }
    assert!(read(&golden(2).repeat(2)).unwrap_err().contains("data follows"));
}

#[test]
fn an_oversized_or_foreign_member_is_named_before_it_is_read() {
    for (kind, path, cause) in [
        (EntryType::Regular, "holdfast-archive.json", "exceeds"),
        (EntryType::Regular, "7/stream.json", "exceeds"),
        (EntryType::Regular, "7/subscription.json", "exceeds"),
        (EntryType::Regular, "7/snapshot", "exceeds"),
        (EntryType::XHeader, "PaxHeaders/data", "exceeds"),
        (EntryType::GNULongName, "././@LongLink", "exceeds"),
        (EntryType::Regular, "../etc/passwd", "unexpected member"),
        (EntryType::Symlink, "7/data", "not a regular file"),
    ] {
        let (header, mut content) = (header(kind, path, 1 << 40), io::repeat(b' ').take(1 << 20));
        let mut input = header.as_bytes().as_slice().chain(&mut content);
        let error = Archive::open(Path::new("-"), &mut input, OnDamage::Reject, &everything().report)
            .map(items)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(path) && error.contains(cause) && content.limit() > 0,
            "{error}"
        );
    }
}

#[test]
fn large_snapshots_are_in_memory_one_at_a_time() {
    let mut archive = archive_of(&[(b"", &vec![0; 5 << 20])]);
    let (Some(Item::Stream(_, mut first)), Some(Item::Stream(_, mut second))) =
        (ready(archive.clone().next()), ready(archive.next()))
    else {
        panic!("the archive has a stream");
    };
    let (held, mut waiting) = (ready(first.snapshot()), second.snapshot());
    assert!(waiting.as_mut().now_or_never().is_none());
    drop((held, first));
    assert_eq!(ready(waiting).unwrap().1.len(), 5 << 20);
}

#[test]
fn a_truncated_archive_is_rejected_and_its_complete_items_are_salvaged() {
    for version in [1, 2] {
        let (whole, all) = (golden(version), read(&golden(version)).unwrap());
        let (mut archive, mut ends) = (tar::Archive::new(&whole[..]), std::collections::BTreeMap::new());
        for entry in archive.entries().unwrap().map(Result::unwrap) {
            if let Some((item, _)) = entry.path().unwrap().to_str().unwrap().split_once('/') {
                ends.insert(item.to_owned(), (entry.raw_file_position() + entry.size()) as usize);
            }
        }
        for len in (128..whole.len()).step_by(128) {
            let error = read(&whole[..len]).unwrap_err();
            assert!(
                error.contains("truncated") && error.contains("--salvage"),
                "{len}: {error}"
            );
            let (found, notices) = salvage(&whole[..len]);
            assert_eq!(found, all[..ends.values().filter(|end| **end <= len).count()], "{len}");
            if (1..all.len()).contains(&found.len()) {
                assert_eq!(notices.contains("could not be verified"), version == 1, "{notices}");
            }
        }
    }
}

#[test]
fn a_salvage_names_the_corrupt_stream_and_keeps_all_others() {
    for version in [1, 2] {
        let (whole, mut others) = (golden(version), read(&golden(version)).unwrap());
        others.retain(|item| !item.starts_with("chat/b "));
        // In the data, and in its header.
        for at in [position(&whole, "hello"), position(&whole, "hello") - 512] {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            // Version 2 does not need the checksums at the end.
            for len in [whole.len(), position(&whole, "SHA256SUMS")]
                .into_iter()
                .take(version as usize)
            {
                let (found, notices) = salvage(&bytes[..len]);
                assert_eq!(found, others);
                assert!(notices.contains("chat/b: the archive is corrupt"), "{notices}");
            }
        }
    }
}

#[test]
fn an_archive_inside_a_stream_is_never_salvaged() {
    let (file, transfer) = (MemoryArchive::default(), everything());
    let writer = ArchiveWriter::in_memory(&file, &transfer.report).unwrap();
    net_testkit::run(transfer.run(archive_of(&[(&golden(2), b"")]), &writer)).unwrap();
    writer.finish().unwrap();
    let mut bytes = file.bytes().to_vec();
    let at = position(&bytes, "00000001/data");
    bytes[at] ^= 1;
    for len in [bytes.len(), at + 512 + golden(2).len()] {
        assert_eq!(salvage(&bytes[..len]).0, Vec::<String>::new());
    }
}

proptest! {
    #![proptest_config(seeded(400))]

    /// Only padding can change without an error, and a salvage returns nothing that was not written.
    #[test]
    fn damage_never_changes_what_is_read(
        changes in prop::collection::vec((any::<Index>(), any::<u8>(), 0..6, 1..7_usize), 1..3),
        compression in 0..4,
    ) {
        let plain = golden(2);
        let all = items(piped(&plain, OnDamage::Reject).unwrap());
        let mut bytes = match compression {
            0 => gzip(&plain),
            1 => zstd::encode_all(&plain[..], 1)?,
            _ => plain,
        };
        for (at, byte, kind, blocks) in changes {
            let used: Vec<usize> = (0..bytes.len()).filter(|at| kind == 0 || bytes[*at] != 0).collect();
            let Some(&at) = used.get(at.index(used.len().max(1))) else { break };
            let range = at / 512 * 512..bytes.len().min((at / 512 + blocks) * 512);
            match kind {
                0 | 1 => bytes[at] = byte,
                2 => drop(bytes.drain(range)),
                3 => bytes[range].fill(0),
                4 => bytes.truncate(at),
                _ => bytes = [&bytes[..range.end], &bytes[range.start..]].concat(),
            }
        }
        let (found, notices) = salvage(&bytes);
        prop_assert!(found.iter().all(|item| all.contains(item)), "{:?}", found);
        prop_assert!(found == all || !notices.is_empty());
        prop_assert_eq!(read(&bytes).ok(), notices.is_empty().then_some(all));
    }

    #[test]
    fn any_members_with_valid_checksums_are_rejected_or_consistent(
        (member, other, at) in any::<(Index, Index, Index)>(),
        text in "[0-9]{0,21}|[-\"/.,:{}\\\\\n]|null",
        (version, kind) in (1..=2_u32, 0..6),
    ) {
        let mut members = members(&golden(version));
        let (member, other) = (member.index(members.len()), other.get(&members).clone());
        let len = members[member].1.len();
        let at = at.index(len + 1);
        match kind {
            0 => drop(members.remove(member)),
            1 => members[member].1 = other.1,
            _ => drop(members[member].1.splice(at..len.min(at + 1), text.bytes())),
        }
        if let Err(error) = read(&pack_with_checksums(members)) {
            prop_assert!(error.contains("archive"), "{}", error);
        }
    }
}

#[test]
fn a_salvage_rejects_a_stream_whose_member_is_garbled_in_its_header_and_in_the_checksums() {
    let (mut bytes, name) = (golden(2), b"/producers.");
    let intact = read(&bytes).unwrap();
    // As after one flipped bit in a compressed archive, which stores a repeated name once.
    while let Some(at) = bytes.windows(name.len()).position(|part| part == name) {
        bytes[at + 1] ^= 1;
    }
    let (found, reported) = salvage(&bytes);
    assert!(found.iter().all(|item| intact.contains(item)), "{found:?}");
    assert!(reported.contains("a member beside"), "{reported}");
}
