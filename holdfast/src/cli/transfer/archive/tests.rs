//! The reader against damaged and hostile archives.

use std::io::{self, Cursor, Write};

use futures_util::FutureExt;
use proptest::{
    prelude::*,
    sample::Index,
    test_runner::{Config, RngSeed},
};

use super::{
    Archive, MANIFEST,
    container::{ContainerWriter, Extent},
};
use crate::cli::transfer::{Item, SourceStream};

/// An archive of version 1, which every later binary must read.
const MEMBERS: [(&str, &str); 7] = [
    (MANIFEST, r#"{"version":1}"#),
    (
        "1/subscription.json",
        r#"{"definition":{"id":"s","settings":{},"streams":["chat/a"],"starts_at_earliest":false}}"#,
    ),
    (
        "2/stream.json",
        r#"{"name":"chat/a","content_type":"application/json","json_mode":false,"earliest_offset":4,"tail_offset":9,
        "snapshot_offset":6,"snapshot_content_type":"text/plain","snapshot_lost":false,
        "closed":true,"retention":{"bytes":7}}"#,
    ),
    ("2/data", "3\n44\n"),
    ("2/snapshot", "state"),
    (
        "3/subscription.json",
        r#"{"positions":{"id":"s","streams":[{"path":"chat/a","link_type":"explicit","acked_offset":"6"}]}}"#,
    ),
    ("4/bucket.json", r#"{"name":"chat","retention":{"age_seconds":60}}"#),
];

fn pack<'a>(members: impl IntoIterator<Item = (&'a str, impl AsRef<[u8]>)>) -> Vec<u8> {
    let mut writer = ContainerWriter::new(tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
    for (path, content) in members {
        writer.add(path, Cursor::new(content)).unwrap();
    }
    Extent::of(writer.finish().unwrap()).unwrap().to_vec().unwrap()
}

/// All that an archive provides. Nothing may fail after it is verified.
fn unpack(bytes: &[u8]) -> io::Result<String> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    let (mut archive, mut text) = (Archive::verify(file)?, String::new());
    while let Some(item) = archive.item().unwrap() {
        text += &match item {
            Item::Bucket(bucket) => format!("{bucket:?}"),
            Item::Subscription(item) => format!("{item:?}"),
            Item::Stream(name, mut stream) => {
                let info = stream.record.info.clone();
                let data = stream.read(info.earliest_offset).now_or_never().unwrap().unwrap();
                assert_eq!(info.earliest_offset + data.len() as u64, info.tail());
                let snapshot = stream.snapshot().now_or_never().unwrap().unwrap();
                format!("{name} {data:?} {snapshot:?} {info:?}")
            }
        };
    }
    Ok(text)
}

#[test]
fn invalid_content_is_rejected_with_its_cause() {
    assert!(unpack(&pack(MEMBERS)).unwrap().contains(r#"chat/a b"3\n44\n""#));
    let table = [
        (r#""version":1"#, r#""version":2"#, "has version 2"),
        ("chat/a", "../../etc/passwd", "invalid name in 2/stream.json"),
        ("chat/a", "__ds/subscriptions/s", "invalid name in 2/stream.json"),
        (r#""chat""#, r#""cluster/scrub""#, "invalid name in 4/bucket.json"),
        (r#""s""#, r#""s\n""#, "invalid name in 1/subscription.json"),
        ("44\n", "444", "2/data does not match"),
        (":9", ":18446744073709551615", "2/data does not match"),
        (":6,", ":7,", "2/snapshot does not match"),
        ("true", "1", "2/stream.json: invalid type"),
    ];
    for (from, to, cause) in table {
        let error = unpack(&pack(MEMBERS.map(|(path, content)| (path, content.replace(from, to))))).unwrap_err();
        assert!(error.to_string().contains(cause), "{to}: {error}");
    }
    let twice = unpack(&pack(MEMBERS).repeat(2)).unwrap_err();
    assert!(twice.to_string().contains("data follows"), "{twice}");
}

#[test]
fn a_truncated_archive_is_rejected() {
    let whole = pack(MEMBERS);
    for len in (0..whole.len()).step_by(16) {
        let error = unpack(&whole[..len]).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{len}: {error}");
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::with_cases(1000) })]

    /// Only padding can change without an error.
    #[test]
    fn damage_never_changes_what_is_read(at: Index, byte: u8, kind in 0..4, blocks in 1..7_usize) {
        let mut bytes = pack(MEMBERS);
        let expected = unpack(&bytes).unwrap();
        let used: Vec<usize> = (0..bytes.len()).filter(|at| kind == 0 || bytes[*at] != 0).collect();
        let at = *at.get(&used);
        let range = at / 512 * 512..bytes.len().min((at / 512 + blocks) * 512);
        match kind {
            0 | 1 => bytes[at] = byte,
            2 => drop(bytes.drain(range)),
            _ => bytes = [&bytes[..range.end], &bytes[range.start..]].concat(),
        }
        if let Ok(found) = unpack(&bytes) {
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn any_members_with_valid_checksums_are_rejected_or_consistent(
        (member, other, at) in any::<(Index, Index, Index)>(),
        text in "[0-9]{0,21}|[-\"/.,:{}\\\\\n]|null",
        kind in 0..6,
    ) {
        let mut members = MEMBERS.map(|(path, content)| (path, content.to_owned())).to_vec();
        let member = member.index(MEMBERS.len());
        let at = at.index(members[member].1.len());
        match kind {
            0 => drop(members.remove(member)),
            1 => members.swap(member, other.index(MEMBERS.len())),
            _ => members[member].1.replace_range(at..=at, &text),
        }
        if let Err(error) = unpack(&pack(members)) {
            prop_assert!(error.to_string().contains("archive"), "{}", error);
        }
    }
}
