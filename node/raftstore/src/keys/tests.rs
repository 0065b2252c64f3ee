//! The layout as golden bytes, and the order of keys.

use node_model::ids::GroupId;
use proptest::prelude::*;

use storage::journal::Position;

use super::*;

/// Golden: these bytes are on disks.
#[test]
fn keys_are_written_as_they_were_by_the_first_release() {
    let (group, generation, incarnation) = (GroupId(3), 1, 77);
    let table = [
        (Key::Version, "00"),
        (Key::Applied { group }, "0100000003"),
        (Key::Generation { group }, "0200000003"),
        (Key::Membership { group }, "0300000003"),
        (Key::Released { group }, "0400000003"),
        (Key::Copied { group }, "0500000003"),
        (
            Key::Stream {
                group,
                generation,
                bucket: "a",
                name: "b/c",
            },
            "100000000300000000000000010161 00 622f63",
        ),
        (
            Key::Producer {
                group,
                generation,
                incarnation,
                id: "p",
            },
            "10000000030000000000000001 02 000000000000004d 70",
        ),
        (
            Key::Chunk {
                group,
                generation,
                incarnation,
                end: Offset(1024),
            },
            "10000000030000000000000001 03 000000000000004d 0000000000000400",
        ),
        (
            Key::SegmentLive {
                group,
                generation,
                segment: 258,
            },
            "10000000030000000000000001 04 0000000000000102",
        ),
        (
            Key::Garbage {
                group,
                generation,
                incarnation,
            },
            "10000000030000000000000001 05 000000000000004d",
        ),
        (
            Key::Deadline {
                group,
                generation,
                deadline_ms: 1_700_000_000_000,
                bucket: "a",
                name: "b/c",
            },
            "10000000030000000000000001 06 0000018bcfe56800 61 00 622f63",
        ),
        (
            Key::ForkIntent {
                group,
                generation,
                token: 300,
            },
            "10000000030000000000000001 08 000000000000012c",
        ),
        (
            Key::Reference {
                group,
                generation,
                confirmed: true,
                incarnation,
                token: Token {
                    group: GroupId(5),
                    index: 300,
                },
            },
            "10000000030000000000000001 09 01 000000000000004d 00000005 000000000000012c",
        ),
        (
            Key::Bucket {
                group,
                generation,
                name: "demo",
            },
            "10000000030000000000000001 20 64656d6f",
        ),
        (
            Key::BucketCount {
                group,
                generation,
                name: "demo",
            },
            "10000000030000000000000001 21 64656d6f",
        ),
        (
            Key::Deleting {
                group,
                generation,
                begun: 258,
            },
            "10000000030000000000000001 22 0000000000000102",
        ),
        (
            Key::Hot {
                group,
                generation,
                incarnation: 258,
            },
            "10000000030000000000000001 0a 0000000000000102",
        ),
        (
            Key::Object {
                group,
                generation,
                object: ObjectId { term: 3, sequence: 258 },
            },
            "10000000030000000000000001 0b 0000000000000003 0000000000000102",
        ),
        (Key::Buckets { group, generation }, "10000000030000000000000001 23"),
        (Key::Sealed { group, generation }, "10000000030000000000000001 24"),
        (Key::History { group, generation }, "10000000030000000000000001 26"),
        (
            Key::LastDeletion {
                group,
                generation,
                slot: 5,
            },
            "10000000030000000000000001 28 0000000000000005",
        ),
    ];
    for (key, golden) in table {
        assert_eq!(hex(&key.encode()), golden.replace(' ', ""), "{key:?}");
        assert_eq!(Key::decode(&key.encode()), Ok(key));
    }
}

/// Golden: these bytes are on disks.
#[test]
fn chunks_with_commit_times_keep_their_format() {
    let now_ms = 1_700_000_000_000;
    let hot = Chunk {
        location: Location::Journal(Position {
            segment: 2,
            offset: 300,
        }),
        len: 1024,
        crc32c: 0xdead_beef,
        ends: true,
        cuts: vec![],
        checksums: vec![],
        times: CommitTimes::single(Some(now_ms)),
    };
    let times = [None, Some(now_ms), Some(now_ms + 300)];
    let object = ObjectId { term: 3, sequence: 258 };
    let cold = Chunk {
        location: Location::Cold(ObjectLocation {
            object,
            offset: 300,
            frame_len: None,
        }),
        cuts: vec![100, 300],
        times: times.into_iter().collect(),
        ..hot.clone()
    };
    assert!(cold.part_times().eq(times));
    let mut framed = cold.clone();
    framed.location = Location::Cold(ObjectLocation {
        object,
        offset: 300,
        frame_len: std::num::NonZeroU32::new(99),
    });
    assert_eq!(ChunkRef::decode(&framed.encode()), Ok(ChunkRef::from(&framed)));
    for (chunk, golden) in [
        (
            &framed,
            "0501038202ac028008effdb6f50d01 0163 0264c801 0180d095ffbc31 01ac02",
        ),
        (&hot, "030002ac028008effdb6f50d01 80d095ffbc31"),
        (&cold, "0401038202ac028008effdb6f50d010264c801 0180d095ffbc31 01ac02"),
    ] {
        assert_eq!(hex(&chunk.encode()), golden.replace(' ', ""));
        assert_eq!(Chunk::decode(&chunk.encode()).as_ref(), Ok(chunk));
    }
    let too_many_times = Chunk { cuts: vec![], ..cold };
    assert!(Chunk::decode(&too_many_times.encode()).is_err());
}

#[test]
fn values_are_written_as_they_were_by_the_first_release() {
    let applied = Applied {
        log_id: vec![7, 8],
        last_now_ms: 1_700_000_000_000,
    };
    assert_eq!(hex(&applied.encode()), "0102070880d095ffbc31");
    assert_eq!(Applied::decode(&applied.encode()), Ok(applied));

    let location = Location::Journal(Position {
        segment: 2,
        offset: 300,
    });
    let chunk = Chunk {
        location,
        len: 1024,
        crc32c: 0xdead_beef,
        ends: true,
        cuts: vec![],
        checksums: vec![],
        times: CommitTimes::default(),
    };
    assert_eq!(hex(&chunk.encode()), "010002ac028008effdb6f50d01");
    assert_eq!(Chunk::decode(&chunk.encode()), Ok(chunk));

    let object = ObjectId { term: 3, sequence: 258 };
    let chunk = Chunk {
        location: Location::Cold(ObjectLocation {
            object,
            offset: 300,
            frame_len: None,
        }),
        len: 1024,
        crc32c: 0xdead_beef,
        ends: false,
        cuts: vec![100, 300],
        checksums: vec![],
        times: CommitTimes::default(),
    };
    assert_eq!(hex(&chunk.encode()), "0201038202ac028008effdb6f50d000264c801");
    assert_eq!(Chunk::decode(&chunk.encode()), Ok(chunk.clone()));
    let ends: Vec<Offset> = chunk.append_ends(Offset(2000)).collect();
    assert_eq!(ends, [Offset(1076), Offset(1276)]);

    let row = ObjectRow { live: 258, len: 300 };
    assert_eq!(hex(&row.encode()), "018202ac02");
    assert_eq!(ObjectRow::decode(&row.encode()), Ok(row));

    let row = HotRow {
        from: Offset(258),
        since_ms: 1_700_000_000_000,
    };
    assert_eq!(hex(&row.encode()), "01820280d095ffbc31");
    assert_eq!(HotRow::decode(&row.encode()), Ok(row));

    assert_eq!(hex(&number::encode(258)), "0000000000000102");
    assert_eq!(number::decode(&number::encode(258)), Ok(258));

    for (entries, stored) in [(0, "0000000000000102"), (3, "00000000000001020000000000000003")] {
        let row = SegmentRow { live: 258, entries };
        assert_eq!(hex(&row.encode()), stored);
        assert_eq!(SegmentRow::decode(&row.encode()), Ok(row));
    }
    assert!(
        [0, 7, 9, 17]
            .iter()
            .all(|len| SegmentRow::decode(&vec![0; *len]).is_err())
    );
}

/// Golden: these bytes are on disks.
#[test]
fn the_key_of_a_subscription_row_keeps_its_format() {
    let key = Key::Subscription {
        group: GroupId(3),
        generation: 1,
        key: &[7, 0, 0xff],
    };
    assert_eq!(hex(&key.encode()), "10000000030000000000000001270700ff");
}

#[test]
fn invalid_keys_are_refused() {
    let good = Key::Chunk {
        group: GroupId(0),
        generation: 0,
        incarnation: 1,
        end: Offset(1),
    }
    .encode();
    for len in 0..good.len() {
        assert!(Key::decode(&good[..len]).is_err(), "cut to {len}");
    }
    assert!(Key::decode(&[0x00, 0x00]).is_err(), "a byte too many");
    assert!(Key::decode(&[0x0f]).is_err(), "an unknown tag");
    assert!(number::decode(&[0; 7]).is_err());
}

#[test]
fn the_first_chunk_from_an_offset_contains_it() {
    let key = |end| {
        Key::Chunk {
            group: GroupId(1),
            generation: 0,
            incarnation: 9,
            end: Offset(end),
        }
        .encode()
    };
    let from = |offset| KeyRange::chunks_from(GroupId(1), 0, 9, Offset(offset)).from;
    // A chunk of bytes 0..10 ends at 10: it contains byte 9 and not byte 10.
    assert!(from(0) <= key(10) && from(9) <= key(10) && from(10) > key(10));
}

#[test]
fn deadlines_are_due_at_their_time_or_later() {
    let stream = StreamName::flat("s").expect("legal");
    let key = |deadline_ms| Key::deadline(GroupId(1), 0, deadline_ms, &stream).encode();
    let due = KeyRange::deadlines(GroupId(1), 0, 500);
    assert!(due.from <= key(0) && key(500) < due.to && due.to <= key(501));
}

#[test]
fn unconfirmed_references_are_one_range() {
    let key = |confirmed, incarnation| {
        Key::Reference {
            group: GroupId(1),
            generation: 0,
            confirmed,
            incarnation,
            token: Token {
                group: GroupId(0),
                index: 1,
            },
        }
        .encode()
    };
    let (unconfirmed_references, all) = (
        KeyRange::unconfirmed_references(GroupId(1), 0),
        KeyRange::references(GroupId(1), 0),
    );
    assert!(
        unconfirmed_references.from <= key(false, 0)
            && key(false, u64::MAX) < unconfirmed_references.to
            && unconfirmed_references.to <= key(true, 0)
    );
    assert!(all.from <= key(false, 0) && key(true, u64::MAX) < all.to);
}

#[test]
fn the_last_generation_of_the_last_group_has_a_range_too() {
    let range = KeyRange::generation(GroupId(u32::MAX), u64::MAX);
    let key = Key::Chunk {
        group: GroupId(u32::MAX),
        generation: u64::MAX,
        incarnation: u64::MAX,
        end: Offset(u64::MAX),
    };
    assert!(range.from <= key.encode() && key.encode() < range.to);
}

fn any_key() -> impl Strategy<Value = (u8, u32, u64, u64, u64, String, String)> {
    (
        0..14_u8,
        0..3_u32,
        0..3_u64,
        0..3_u64,
        0..300_u64,
        "[a-c\u{7f}é]{1,3}",
        "[a-c/é]{1,3}",
    )
}

fn key<'a>(parts: &'a (u8, u32, u64, u64, u64, String, String)) -> Key<'a> {
    let (kind, group, generation, incarnation, offset, ref bucket, ref name) = *parts;
    let group = GroupId(group);
    match kind {
        0 => Key::Version,
        1 => Key::Applied { group },
        2 => Key::Generation { group },
        3 => Key::Membership { group },
        4 => Key::SegmentLive {
            group,
            generation,
            segment: offset,
        },
        5 => Key::Stream {
            group,
            generation,
            bucket,
            name,
        },
        6 => Key::Producer {
            group,
            generation,
            incarnation,
            id: name,
        },
        7 => Key::Garbage {
            group,
            generation,
            incarnation,
        },
        8 => Key::Deadline {
            group,
            generation,
            deadline_ms: offset,
            bucket,
            name,
        },
        9 => Key::Blob {
            group,
            generation,
            blob: incarnation,
        },
        10 => Key::ForkIntent {
            group,
            generation,
            token: offset,
        },
        11 => Key::Reference {
            group,
            generation,
            confirmed: name.len() > 1,
            incarnation,
            token: Token {
                group: GroupId(bucket.len() as u32),
                index: offset,
            },
        },
        12 => Key::Subscription {
            group,
            generation,
            key: name.as_bytes(),
        },
        _ => Key::Chunk {
            group,
            generation,
            incarnation,
            end: Offset(offset),
        },
    }
}

/// The expected order of keys: by group and generation, then by kind of row.
fn rank<'a>(key: Key<'a>) -> (u8, u64, u64, u8, Key<'a>) {
    match key {
        Key::Version => (0, 0, 0, 0, key),
        Key::Applied { .. } => (1, 0, 0, 0, key),
        Key::Generation { .. } => (2, 0, 0, 0, key),
        Key::Membership { .. } => (3, 0, 0, 0, key),
        Key::Released { .. } => (4, 0, 0, 0, key),
        Key::Copied { .. } => (5, 0, 0, 0, key),
        Key::Stream { group, generation, .. } => (6, group.0.into(), generation, 1, key),
        Key::Producer { group, generation, .. } => (6, group.0.into(), generation, 2, key),
        Key::Chunk { group, generation, .. } => (6, group.0.into(), generation, 3, key),
        Key::SegmentLive { group, generation, .. } => (6, group.0.into(), generation, 4, key),
        Key::Garbage { group, generation, .. } => (6, group.0.into(), generation, 5, key),
        Key::Deadline { group, generation, .. } => (6, group.0.into(), generation, 6, key),
        Key::ForkIntent { group, generation, .. } => (6, group.0.into(), generation, 8, key),
        Key::Reference { group, generation, .. } => (6, group.0.into(), generation, 9, key),
        Key::Bucket { group, generation, .. } => (6, group.0.into(), generation, 0x20, key),
        Key::BucketCount { group, generation, .. } => (6, group.0.into(), generation, 0x21, key),
        Key::Deleting { group, generation, .. } => (6, group.0.into(), generation, 0x22, key),
        Key::Buckets { group, generation } => (6, group.0.into(), generation, 0x23, key),
        Key::Sealed { group, generation } => (6, group.0.into(), generation, 0x24, key),
        Key::History { group, generation } => (6, group.0.into(), generation, 0x26, key),
        Key::Subscription { group, generation, .. } => (6, group.0.into(), generation, 0x27, key),
        Key::LastDeletion { group, generation, .. } => (6, group.0.into(), generation, 0x28, key),
        Key::Blob { group, generation, .. } => (6, group.0.into(), generation, 7, key),
        Key::Hot { group, generation, .. } => (6, group.0.into(), generation, 0x0a, key),
        Key::Object { group, generation, .. } => (6, group.0.into(), generation, 0x0b, key),
    }
}

proptest! {
    #[test]
    fn keys_are_decoded_and_sort_like_their_fields(one in any_key(), other in any_key()) {
        let (one, other) = (key(&one), key(&other));
        let bytes = one.encode();
        prop_assert_eq!(Key::decode(&bytes), Ok(one));
        prop_assert_eq!(one.encode().cmp(&other.encode()), rank(one).cmp(&rank(other)));
    }

    #[test]
    fn no_bytes_make_decoding_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
        if let Ok(key) = Key::decode(&bytes) {
            prop_assert_eq!(&key.encode()[..], &bytes[..]);
        }
    }

    #[test]
    fn a_range_holds_the_rows_of_its_stream_and_no_others(row in any_key(), incarnation in 0..3_u64) {
        let row = key(&row);
        let range = KeyRange::chunks(GroupId(1), 1, incarnation);
        let inside = range.from <= row.encode() && row.encode() < range.to;
        let belongs = matches!(row, Key::Chunk { group: GroupId(1), generation: 1, incarnation: i, .. } if i == incarnation);
        prop_assert_eq!(inside, belongs);
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
