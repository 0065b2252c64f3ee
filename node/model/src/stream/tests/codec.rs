//! Stored and sent formats, compared with golden bytes.

use std::sync::Arc;

use super::*;
use crate::ids::GroupId;
use crate::stream::{ObjectId, versioned};

fn busy_append() -> Command {
    append("body")
        .by("p", 1, 2)
        .seq("s")
        .if_match("\"7:0:9:c\", W/\"7:0:9\"")
        .closed()
}

/// Golden: these bytes are in journals and on wires.
#[test]
fn the_commands_of_the_first_release_are_read() {
    let table = [
        (
            create("text/plain").body("body"),
            "01e807085f64656661756c74036c6f67000a746578742f706c61696e0000000000000000",
        ),
        (
            create("a/b").closed().if_match("*"),
            "01e807085f64656661756c74036c6f670003612f62010100000000000000",
        ),
        (
            append("body"),
            "01e807085f64656661756c74036c6f6701010a746578742f706c61696e00000000",
        ),
        (
            busy_append(),
            "01e807085f64656661756c74036c6f6701010a746578742f706c61696e01010170010201017301010200070009010107000900",
        ),
        (delete(), "01e807085f64656661756c74036c6f670200"),
        (
            create("a/b")
                .with_lifetime(Lifetime::Ttl { ms: 1_000 })
                .with_retention(Retention {
                    age_ms: Some(2),
                    bytes: Some(3),
                }),
            "01e807085f64656661756c74036c6f670003612f62000001e80701020103000000",
        ),
        (
            command(Op::Trim(Trim {
                incarnation: 7,
                below: Offset(300),
            })),
            "01e807085f64656661756c74036c6f670307ac02",
        ),
        (
            command(Op::RenewTtl(RenewTtl { incarnation: 7 })),
            "01e807085f64656661756c74036c6f670407",
        ),
        (command(Op::Expire), "01e807085f64656661756c74036c6f6705"),
        (
            command(Op::Bucket(BucketOp::Create {
                retention: Retention {
                    age_ms: Some(2),
                    bytes: Some(3),
                },
            })),
            "01e807085f64656661756c74036c6f67060001020103",
        ),
        (
            command(Op::Bucket(BucketOp::Seal { begun: 300 })),
            "01e807085f64656661756c74036c6f670602ac02",
        ),
        (
            command(Op::Tiered(Tiered {
                object: ObjectId { term: 3, sequence: 258 },
                bytes: 300,
                runs: vec![TieredRun {
                    incarnation: 7,
                    start: Offset(300),
                    len: 5,
                    at: 258,
                    crc32c: 0xdead_beef,
                    frame_len: None,
                }],
            })),
            "01e807085f64656661756c74036c6f6709038202ac020107ac02058202effdb6f50d",
        ),
    ];
    for (command, golden) in table {
        assert_reads(golden, &command);
    }
}

/// Golden: these bytes are in journals.
#[test]
fn a_retried_append_of_the_first_release_is_read() {
    let mut command = append("x");
    if let Op::Append(append) = &mut command.op {
        append.if_match = Some(Condition::CreatedBefore(300));
    }
    let golden = "e807085f64656661756c74036c6f6701010a746578742f706c61696e0000000102ac02";
    assert_reads(&format!("03{golden}"), &command);
    assert_eq!(hex(&command.encode().0), format!("0c000000{golden}00000000000000"));
    command.external_body = Some(Arc::new(ExternalBody {
        object: ObjectId { term: 3, sequence: 258 },
        incarnation: 7,
        at: 0,
        len: 1,
        crc32c: vec![1],
        frame_lens: Vec::new(),
    }));
    command.body = Bytes::new();
    assert_reads(&format!("04 0382020700010101 {golden}"), &command);
}

/// Golden: these bytes are in journals.
#[test]
fn the_commands_of_log_format_5_are_read() {
    let begin = create("a/b").body("x").by("p", 1, 0).seq("s");
    let table = [
        (
            begin.clone(),
            "0500e807085f64656661756c74036c6f670a0003612f62000000000000000001017001000101 73",
        ),
        (
            command(Op::EvictProducer(EvictProducer { idle_ms: 300 })),
            "0500e807085f64656661756c74036c6f670bac02",
        ),
    ];
    for (command, golden) in table {
        assert_reads(golden, &command);
    }
    let external_body = ExternalBody {
        object: ObjectId { term: 3, sequence: 258 },
        incarnation: NEW_INCARNATION | 7,
        at: 0,
        len: 1,
        crc32c: vec![1],
        frame_lens: Vec::new(),
    };
    let command = Command {
        external_body: Some(Arc::new(external_body)),
        body: Bytes::new(),
        ..begin
    };
    // The layout of format 5 has neither the options nor what follows the command.
    let meta = versioned::encode(5, &(command.external_body.as_deref(), &command));
    assert_reads(&hex(&meta), &command);
}

/// Golden: these bytes are in journals and on wires.
#[test]
fn commands_with_an_external_body_begin_with_its_location() {
    let external_body = |len, pieces| ExternalBody {
        object: ObjectId { term: 3, sequence: 258 },
        incarnation: 7,
        at: 300,
        len,
        crc32c: pieces,
        frame_lens: Vec::new(),
    };
    let of = |external_body| Command {
        external_body: Some(Arc::new(external_body)),
        ..append("")
    };
    let command = of(external_body(300_000, vec![0xdead_beef, 1]));
    let golden = "0203820207ac02e0a71202effdb6f50d01e807085f64656661756c74036c6f67010000000000";
    assert_reads(golden, &command);
    assert_eq!(command.body_len(), 300_000);

    let framed = |frame_lens: &[u32]| ExternalBody {
        frame_lens: frame_lens.iter().map(|len| (*len).try_into().ok()).collect(),
        ..external_body(300_000, vec![1, 2])
    };
    assert!(framed(&[9, 0]).pieces().map(|(at, ..)| at).eq([300, 309]));
    let (meta, body) = of(framed(&[9, 0])).encode();
    assert!(meta.ends_with(&[2, 1, 9, 0]));
    assert_reads(&format!("0b{}", hex(&meta[1..])), &of(framed(&[9, 0])));
    assert_eq!(Command::decode(&meta, body), Ok(of(framed(&[9, 0]))));

    for (bad, body) in [
        (framed(&[9]), ""),
        (external_body(300_000, vec![1]), ""),
        (external_body(1, vec![1, 2]), ""),
        (external_body(1, vec![1]), "x"),
    ] {
        let (meta, _) = of(bad).encode();
        let refused = Command::decode(&meta, Bytes::from(body));
        assert!(matches!(refused, Err(BadFormat::Damaged { .. })), "{refused:?}");
    }
}

/// Golden: these bytes are in indexes and snapshots.
#[test]
fn rows_are_written_as_they_were_by_the_first_release() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("abc").seq("s"));
    state.apply(&close("").by("p", 1, 0));
    let row = state.row.clone().expect("there");
    assert_eq!(
        hex(&row.encode()),
        "01010a746578742f706c61696ee80703000101017001000101730100e80700000000e80700000000"
    );
    assert_eq!(StreamRow::decode(&row.encode()), Ok(row.clone()));

    let ((incarnation, id), producer_state) = state.producer_states.pop_first().expect("there");
    assert_eq!(hex(&producer_state.encode()), "01010003e80701");
    assert_eq!(ProducerState::decode(&producer_state.encode()), Ok(producer_state));

    let name = StreamName::flat("log").expect("legal");
    let rows = [
        ImageRow::Stream { name, row },
        ImageRow::Producer {
            incarnation,
            id,
            producer_state,
        },
    ];
    assert_eq!(
        decode_rows(&unhex(
            "010200085f64656661756c74036c6f67010a746578742f706c61696ee80703000101017001000101730100e80700000000e8070000000001010170010003e80701"
        )),
        Ok(rows.to_vec())
    );
    assert_eq!(decode_rows(&encode_rows(&rows)), Ok(rows.to_vec()));
}

/// Golden: these bytes are in journals, indexes, snapshots and on wires.
#[test]
fn snapshots_are_written_as_they_were_by_the_first_release() {
    let publish = Publish {
        blob: 7,
        offset: Offset(300),
        len: 5,
        content_type: "a/b".to_owned(),
        digest: [9; 32],
        trim: true,
    };
    let digest = "09".repeat(32);
    let begin = SnapshotOp::Begin {
        offset: Offset(300),
        if_match: None,
    };
    let table = [
        (begin.clone(), "0700ac0200".to_owned()),
        (SnapshotOp::Part { blob: 7, at: 300 }, "070107ac02".to_owned()),
        (SnapshotOp::Publish(publish), format!("070207ac020503612f62{digest}01")),
        (SnapshotOp::Drop { blob: 7, len: 300 }, "070307ac02".to_owned()),
        (SnapshotOp::Trim { offset: Offset(300) }, "0704ac02".to_owned()),
    ];
    for (request, golden) in table {
        let golden = format!("01e807085f64656661756c74036c6f67{golden}");
        assert_reads(&golden, &command(Op::Snapshot(request)));
    }

    let mut state = TestStream::stream("text/plain");
    state.apply(&append("x"));
    let begin = SnapshotOp::Begin {
        offset: Offset(0),
        if_match: None,
    };
    state.apply(&command(Op::Snapshot(begin)));
    let row = state.uploads[&3].clone();
    assert_eq!(hex(&row.encode()), "01085f64656661756c74036c6f670100e807");
    assert_eq!(BlobRow::decode(&row.encode()), Ok(row.clone()));
    let image = [ImageRow::Blob { blob: 3, row }];
    assert_eq!(
        decode_rows(&unhex("01010503085f64656661756c74036c6f670100e807")),
        Ok(image.to_vec())
    );

    let snapshot = SnapshotRef {
        offset: Offset(300),
        blob: 7,
        len: 5,
        content_type: "a/b".to_owned(),
        digest: [9; 32],
        published_ms: 1_000,
    };
    let row = StreamRow {
        snapshot: Some(Box::new(snapshot)),
        ..state.row.expect("there")
    };
    let golden =
        format!("01010a746578742f706c61696ee807010000000000e80700000000e80701ac02070503612f62{digest}e807000000");
    assert_eq!(hex(&row.encode()), golden);
    assert_eq!(StreamRow::decode(&row.encode()), Ok(row));
}

/// Golden: these bytes are in journals, indexes, snapshots and on wires.
#[test]
fn forks_are_written_as_they_were_by_the_first_release() {
    let source = StreamName::flat("src").expect("legal");
    let fork = StreamName::flat("log").expect("legal");
    let token = Token {
        group: GroupId(5),
        index: 300,
    };
    let intent = ForkIntent {
        fork: fork.clone(),
        source: source.clone(),
        incarnation: 300,
        release_pending: true,
    };
    let reference = Reference {
        source: source.clone(),
        fork,
        reference_index: 300,
        earliest: Offset(5),
        confirmed: false,
        ranges: None,
    };
    let (of_fork, of_source) = ("085f64656661756c74036c6f67", "085f64656661756c7403737263");
    let pledged = format!("{of_fork}{of_source}ac0201");
    let referred = format!("{of_source}{of_fork}ac020500");
    assert_eq!(hex(&intent.encode()), format!("01{pledged}"));
    assert_eq!(hex(&reference.encode()), format!("01{referred}"));
    assert_eq!(ForkIntent::decode(&intent.encode()), Ok(intent.clone()));
    assert_eq!(Reference::decode(&reference.encode()), Ok(reference.clone()));
    let reference_row = reference.encode();
    let rows = [
        ImageRow::ForkIntent { token: 7, row: intent },
        ImageRow::Reference {
            incarnation: 7,
            token,
            row: reference,
        },
    ];
    let golden = format!("01020607{pledged}070705ac02{referred}");
    assert_eq!(decode_rows(&unhex(&golden)), Ok(rows.to_vec()));
    assert_eq!(decode_rows(&encode_rows(&rows)), Ok(rows.to_vec()));

    let ranges = RangeSet::from_iter([Offset(5)..Offset(7), Offset(9)..Offset(300)]);
    let (incarnation, row) = (7, Reference::decode(&reference_row).expect("valid"));
    let row = Reference {
        ranges: Some(ranges.clone()),
        ..row
    };
    assert_eq!(hex(&row.encode()), format!("02{referred}02050709ac02"));
    assert_eq!(Reference::decode(&row.encode()), Ok(row.clone()));
    let rows = [ImageRow::Reference {
        incarnation,
        token,
        row,
    }];
    let block = encode_rows(&rows);
    assert_eq!(hex(&block), format!("0601070705ac02{referred}0001000302050709ac02"));
    assert_eq!(decode_rows(&block), Ok(rows.to_vec()));
    let narrow = ForkOp::Narrow(Box::new(Narrow {
        token,
        incarnation,
        reference_index: 8,
        needed: ranges,
    }));
    let carve = Carve {
        incarnation,
        chunk: Offset(1)..Offset(9),
        pieces: vec![KeptPiece {
            range: Offset(2)..Offset(4),
            crc32c: 6,
        }],
    };
    for (op, expected) in [
        (Op::Fork(narrow), "080805ac02070802050709ac02"),
        (Op::Carve(vec![carve]), "160107010901020406"),
    ] {
        let command = Command::new(source.clone(), op, Bytes::new());
        let (meta, body) = command.encode();
        assert_eq!(hex(&meta), format!("0c00000000{of_source}{expected}00000000000000"));
        assert_eq!(Command::decode(&meta, body), Ok(command));
    }

    let mut row = TestStream::stream("text/plain").row.expect("there");
    let plain = hex(&row.encode());
    row.base = Some(Box::new(ForkBase {
        source,
        incarnation: 300,
        offset: Offset(5),
        fork_offset: Offset(3),
        sub: 2,
        token: 7,
        reference_index: 9,
        depth: 1,
        has_own_lifetime: false,
    }));
    (row.refs, row.is_tombstone) = (2, true);
    let golden = format!("{}01{of_source}ac020503020709010002{}", &plain[..plain.len() - 6], "01");
    assert_eq!(hex(&row.encode()), golden);
    assert_eq!(StreamRow::decode(&row.encode()), Ok(row));

    let abandon = command(Op::Fork(ForkOp::Abort { token: 7 }));
    assert_reads(&format!("01e807{of_fork}080307"), &abandon);
    let release = ForkOp::Release { token, incarnation: 7 };
    let release = command(Op::Fork(release));
    assert_reads(&format!("01e807{of_fork}080405ac0207"), &release);
    let orphan = command(Op::Fork(ForkOp::Detach { token: 7 }));
    assert_reads(&format!("01e807{of_fork}080707"), &orphan);
}

/// Golden: these bytes are on wires between nodes of neighbouring releases.
#[test]
fn outcomes_are_written_as_they_were_by_the_first_release() {
    let position = StreamPosition {
        incarnation: 7,
        earliest: Offset(0),
        tail: Offset(300),
        closed: true,
        token: None,
        close_reason: None,
        idle_timeout_s: None,
    };
    let producer = LastAccepted { epoch: 1, seq: 2 };
    let table = [
        (Outcome::Created { position }, "01000700ac0201"),
        (
            Outcome::Exists {
                position,
                content_type: "a/b".to_owned(),
            },
            "01010700ac020103612f62",
        ),
        (
            Outcome::Appended {
                position,
                producer: Some(producer),
            },
            "01020700ac0201010102",
        ),
        (Outcome::Duplicate { position, producer }, "01030700ac02010102"),
        (Outcome::AlreadyClosed { position }, "01040700ac0201"),
        (Outcome::Deleted, "0105"),
        (Outcome::Trimmed { position }, "01070700ac0201"),
        (Outcome::Fork(ForkOutcome::Prepared { token: 300 }), "010b00ac02"),
        (Outcome::Fork(ForkOutcome::Finished), "010b05"),
        (Outcome::Fork(ForkOutcome::Detached), "010b07"),
        (Outcome::Refused(Refusal::Gone), "01060f"),
        (Outcome::Refused(ForkRefusal::IntentGone.into()), "01061005"),
        (Outcome::Refused(Refusal::ProducerEvicted { received: 5 }), "01061105"),
        (
            Outcome::Alive {
                position,
                last_used_ms: 9,
            },
            "01080700ac020109",
        ),
        (Outcome::Refused(Refusal::NotFound), "010600"),
        (
            Outcome::Refused(Refusal::Conflict {
                position,
                content_type: "a/b".to_owned(),
            }),
            "0106010700ac020103612f62",
        ),
        (Outcome::Refused(Refusal::Closed { position }), "0106020700ac0201"),
        (
            Outcome::Refused(Refusal::ContentType {
                expected: "a/b".to_owned(),
            }),
            "01060303612f62",
        ),
        (
            Outcome::Refused(Refusal::StreamSeq {
                position,
                last: "s".to_owned(),
            }),
            "0106040700ac02010173",
        ),
        (Outcome::Refused(Refusal::Fenced { epoch: 3 }), "01060503"),
        (
            Outcome::Refused(Refusal::Gap {
                expected: 3,
                received: 5,
            }),
            "0106060305",
        ),
        (Outcome::Refused(Refusal::MustStartAtZero { received: 5 }), "01060705"),
        (Outcome::Refused(Refusal::TooManyProducers), "010608"),
        (Outcome::Refused(Refusal::IfMatch { position: None }), "01060900"),
        (Outcome::Refused(Refusal::EmptyAppend), "01060a"),
        (
            Outcome::Refused(Refusal::TooLong {
                field: Field::ProducerNumber,
            }),
            "01060b04",
        ),
        (Outcome::Refused(Refusal::Full), "01060c"),
        (
            Outcome::Refused(Refusal::Bucket(BucketRefusal::Sealed { at: 300 })),
            "01060d00ac02",
        ),
        (
            Outcome::Bucket(BucketOutcome::Created { registry_index: 300 }),
            "010900ac02",
        ),
        (Outcome::Bucket(BucketOutcome::NotEmpty { streams: 2 }), "01090602"),
        (Outcome::Refused(SnapshotRefusal::UploadGone.into()), "01060e05"),
        (Outcome::Snapshot(SnapshotOutcome::Begun { blob: 300 }), "010a00ac02"),
        (Outcome::Snapshot(SnapshotOutcome::Stored { len: 300 }), "010a01ac02"),
        (
            Outcome::Snapshot(SnapshotOutcome::Published { position }),
            "010a020700ac0201",
        ),
        (Outcome::Snapshot(SnapshotOutcome::Dropped), "010a03"),
        (
            Outcome::Snapshot(SnapshotOutcome::Trimmed { position }),
            "010a040700ac0201",
        ),
        (Outcome::Tiered { is_valid: true }, "010c01"),
    ];
    for (outcome, golden) in table {
        assert_eq!(hex(&outcome.encode()), golden, "{outcome:?}");
        assert_eq!(Outcome::decode(&outcome.encode()), Ok(outcome));
    }
}

#[test]
fn truncated_commands_and_other_versions_are_refused() {
    let (meta, _) = busy_append().encode();
    for len in 0..meta.len() {
        assert!(Command::decode(&meta[..len], Bytes::new()).is_err(), "cut to {len}");
    }
    let mut newer = meta.to_vec();
    newer[0] = 14;
    let error = Command::decode(&newer, Bytes::new()).expect_err("of a later version");
    assert_eq!(
        error.to_string(),
        "command: unsupported format version 14 (this binary supports up to 13); upgrade the binary"
    );
    newer[0] = 13;
    let held_back = Command::decode_up_to(12, &newer, Bytes::new());
    assert!(matches!(held_back, Err(BadFormat::HeldBack { found: 13, .. })));
    let mut longer = meta.to_vec();
    longer.push(0);
    assert!(Command::decode(&longer, Bytes::new()).is_err());
}

#[test]
fn an_undecodable_value_is_explained_in_words() {
    let cases: [(&[u8], &str); 4] = [
        (&[1, 5, 1], "truncated"),
        (&[1, 0xff, 0xff, 0xff, 0xff], "invalid number"),
        (&[1, 5, 2], "invalid flag"),
        (&[1, 5, 1, 1, 0xff], "invalid UTF-8"),
    ];
    for (bytes, because) in cases {
        let error = versioned::decode::<(u16, bool, String)>("row", 1, bytes).unwrap_err();
        assert_eq!(error.to_string(), format!("row: {because}"));
    }
}
