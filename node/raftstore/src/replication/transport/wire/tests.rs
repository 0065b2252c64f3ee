//! Raft messages as golden bytes, and round trips.

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::MemberId;
use node_model::stream::Offset;
use openraft::entry::RaftEntry;
use proptest::prelude::*;

use super::*;
use crate::keys::{Chunk, Location, ObjectLocation};
use crate::replication::adapter::shapes::Shaped;
use crate::replication::adapter::types::{Entry, Envelope, Member, Membership, Payload, StoredMembership, log_id};
use crate::replication::state_machine::rows::LocatedChunk;

fn hex(parts: &[Bytes]) -> String {
    parts.concat().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Golden: nodes of different releases exchange these messages.
#[test]
fn requests_keep_the_format_of_the_first_release() {
    let body = Bytes::from_static(b"body");
    let command = Payload::Normal(Envelope {
        meta: Bytes::from_static(b"me"),
        body: body.clone(),
    });
    let request = AppendRequest {
        vote: Vote::new_committed(2, MemberId(1)),
        prev_log_id: Some(log_id(1, 6)),
        entries: vec![
            Entry::new(log_id(2, 7), command),
            Entry::new(log_id(2, 8), Payload::Blank),
        ],
        leader_commit: None,
    };
    let parts = encode_append(&request);
    assert_eq!(parts[2].as_ptr(), body.as_ptr());
    assert_eq!(
        hex(&parts),
        "010b02010101010106000 20c06".replace(' ', "") + "0101020702046d65626f6479" + "010002080000"
    );
    let decoded = decode_append(&parts.concat().into()).unwrap();
    assert_eq!(decoded.entries, request.entries);
    assert_eq!(
        (decoded.vote, decoded.prev_log_id, decoded.leader_commit),
        (request.vote, request.prev_log_id, None)
    );

    let ask = VoteRequest::new(Vote::new(3, MemberId(2)), Some(log_id(2, 8)));
    assert_eq!(
        hex(&encode(&Shaped(ask), Vec::new())),
        "0108030102000102 0800".replace(' ', "")
    );
    let answer = VoteResponse::new(Vote::new(3, MemberId(2)), None, true);
    assert_eq!(hex(&encode_answer(&Shaped(answer))), "01030102000100");
}

/// Checks the bytes of an answer, and that they are read as the same.
fn check_answer<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(answer: &T, golden: &str) {
    let bytes = encode_answer(answer);
    assert_eq!(hex(&bytes), golden, "{answer:?}");
    assert_eq!(&decode_answer::<T>("answer", &bytes.concat()).unwrap(), answer);
}

/// Checks the bytes of a request without a tail, and that they are read as the same.
fn check_request<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(request: &T, golden: &str) {
    let bytes = encode(request, Vec::new());
    assert_eq!(hex(&bytes), golden, "{request:?}");
    let decoded = decode::<T>("request", &bytes.concat().into()).unwrap();
    assert_eq!((&decoded.0, decoded.1.len()), (request, 0));
}

/// Golden.
#[test]
fn elections_and_transfers_keep_the_format_of_the_first_release() {
    let vote = Vote::new(3, MemberId(2));
    let leader = Vote::new_committed(300, MemberId(1));
    let last = Some(log_id(2, 300));
    let mut ask = VoteRequest::new(vote, last);
    ask.leadership_transfer_from = Some(vote);
    check_request(&Shaped(ask), "0109030102000102ac0201");
    check_request(&Shaped(VoteRequest::new(vote, None)), "0106030102000000");
    check_answer(
        &Shaped(VoteResponse::new(leader, last, false)),
        "01ac02010101000102ac02",
    );
    check_request(
        &Shaped(TransferRequest::new(leader, MemberId(2), last)),
        "010aac02010101020102ac02",
    );
    check_request(
        &Shaped(TransferRequest::new(leader, MemberId(2), None)),
        "0107ac020101010200",
    );
    let changed = TransferRefusal::VoteChanged {
        expected: leader,
        actual: vote,
    };
    let behind = TransferRefusal::LogNotFlushed {
        expected: last,
        actual: None,
    };
    check_answer::<Shaped<TransferResponse>>(&Shaped(Ok(())), "0100");
    check_answer::<Shaped<TransferResponse>>(&Shaped(Err(changed)), "010100ac0201010103010200");
    check_answer::<Shaped<TransferResponse>>(&Shaped(Err(behind)), "0101010102ac0200");
}

/// Golden.
#[test]
fn answers_to_appends_keep_the_format_of_the_first_release() {
    check_answer(&AppendResponse::Success, "0100");
    check_answer(&AppendResponse::PartialSuccess(None), "010100");
    check_answer(&AppendResponse::PartialSuccess(Some(log_id(2, 300))), "01010102ac02");
    check_answer(&AppendResponse::Conflict, "0102");
    check_answer(&AppendResponse::HigherVote(Vote::new(9, MemberId(1))), "010309010100");
}

/// Golden.
#[test]
fn pieces_of_snapshots_keep_the_format_of_the_first_release() {
    let member = |addr: &str| Member { addr: addr.into() };
    let members = BTreeMap::from([
        (MemberId(1), member("a:1")),
        (MemberId(2), member("b:2")),
        (MemberId(3), member("c:3")),
    ]);
    let joint = vec![BTreeSet::from([1].map(MemberId)), BTreeSet::from([1, 2].map(MemberId))];
    let membership = Membership::new(joint, members).unwrap();
    let position = AppliedPosition {
        applied: Some(log_id(2, 300)),
        membership: StoredMembership::new(Some(log_id(1, 4)), membership),
        digest: 77,
        last_now_ms: 1_000,
    };
    let vote = Vote::new_committed(300, MemberId(1));
    for (content, golden) in [
        (
            PieceContent::Begin(position),
            "0128ac020101010703000102ac02010104020101020102030103613a310203623a320303633a334de807",
        ),
        (
            PieceContent::Begin(AppliedPosition::default()),
            "010eac02010101070300000000000000",
        ),
        (PieceContent::Rows, "0108ac02010101070301"),
        (PieceContent::End, "0108ac02010101070303"),
    ] {
        let (id, number) = (7, 3);
        check_request(
            &Piece {
                vote,
                id,
                number,
                content,
            },
            golden,
        );
    }
    check_answer(&PieceReply::Next, "0100");
    check_answer(&PieceReply::Done(vote), "0101ac02010101");
    check_answer(&PieceReply::Higher(Vote::new(9, MemberId(1))), "010209010100");
    check_answer(&PieceReply::Restart("no".into()), "0103026e6f");
}

#[test]
fn short_entries_do_not_keep_the_message_they_came_in() {
    for (len, is_own) in [(100, true), (100_000, false)] {
        let body = Bytes::from(vec![7; len]);
        let command = Payload::Normal(Envelope {
            meta: Bytes::new(),
            body: body.clone(),
        });
        let request = AppendRequest {
            vote: Vote::new_committed(2, MemberId(1)),
            prev_log_id: None,
            entries: vec![Entry::new(log_id(2, 1), command)],
            leader_commit: None,
        };
        let message = Bytes::from(encode_append(&request).concat());
        let decoded = decode_append(&message).unwrap();
        let Payload::Normal(envelope) = &decoded.entries[0].payload else {
            panic!("a command")
        };
        assert_eq!(envelope.body, body);
        assert_eq!(
            !message.as_ptr_range().contains(&envelope.body.as_ptr()),
            is_own,
            "{len} bytes"
        );
    }
}

/// Golden.
#[test]
fn offers_keep_their_first_format() {
    let run = |end| Run {
        incarnation: 300,
        end,
        len: 5,
        crc32c: 9,
        ends: true,
        time_ms: None,
    };
    let offer = Offer {
        id: 7,
        runs: vec![run(5), run(10)],
    };
    let parts = offer.encode();
    assert_eq!(hex(&parts), "010e0702ac0205050901ac020a050901");
    assert_eq!(Offer::decode(&parts.concat().into()), Ok(offer));
    for (known, written) in [
        (OfferReply::Present(vec![1]), "01000101"),
        (OfferReply::Nothing, "0101"),
    ] {
        let answer = encode_answer(&known);
        assert_eq!(hex(&answer), written);
        assert_eq!(decode_answer::<OfferReply>("answer", &answer.concat()), Ok(known));
    }
}

/// Golden: pieces are also stored in backups.
#[test]
fn runs_take_the_new_forms_only_if_they_have_commit_times() {
    let located = |location, cuts, times: &[Option<u64>]| LocatedChunk {
        incarnation: 7,
        end: Offset(10),
        chunk: Chunk {
            location,
            len: 5,
            crc32c: 9,
            ends: true,
            cuts,
            checksums: Vec::new(),
            times: times.iter().copied().collect(),
        },
    };
    let position = storage::journal::Position { segment: 1, offset: 2 };
    let hot = |time_ms| Run::of(&located(Location::Journal(position), vec![], &[time_ms]));
    let object = ObjectId { term: 1, sequence: 2 };
    let location = Location::Cold(ObjectLocation {
        object,
        offset: 3,
        frame_len: None,
    });
    let cold = |times| Vec::from_iter(ColdRun::of(&located(location, vec![2], times)));
    let mut framed = cold(&[Some(300), Some(304)]);
    framed[0].location.frame_len = std::num::NonZeroU32::new(4);
    for (content, golden) in [
        (
            PieceContent::FramedCold { runs: framed },
            "0113 0801 070a0102030509010102 01ac020104 0104",
        ),
        (PieceContent::bytes(vec![hot(None)]), "0107 0201 070a050901"),
        (
            PieceContent::bytes(vec![hot(None), hot(Some(300))]),
            "0110 0602 070a05090100 070a05090101ac02",
        ),
        (PieceContent::Cold { runs: cold(&[]) }, "010c 0401 070a0102030509010102"),
        (
            PieceContent::TimedCold {
                runs: cold(&[Some(300), Some(304)]),
            },
            "0111 0701 070a0102030509010102 01ac020104",
        ),
    ] {
        check_request(&content, &golden.replace(' ', ""));
    }

    let runs = vec![hot(None), hot(Some(300))];
    let offer = Offer { id: 7, runs };
    let mut parts = offer.encode();
    assert_eq!(hex(&parts), "010c0702070a050901070a050901".to_owned() + "01020001ac02");
    assert_eq!(Offer::decode(&parts.concat().into()), Ok(offer));
    parts[1] = Bytes::from_static(&[1, 1, 0]);
    assert!(Offer::decode(&parts.concat().into()).is_err(), "one time for two runs");
}

/// The fields of the position were once those of the variant.
#[test]
fn the_first_piece_keeps_its_format() {
    let position = AppliedPosition {
        applied: Some(log_id(2, 300)),
        digest: 77,
        last_now_ms: 1_000,
        ..AppliedPosition::default()
    };
    let fields = (
        0_u8,
        Shaped(position.applied),
        Shaped(position.membership.clone()),
        77_u64,
        1_000_u64,
    );
    let piece = postcard::to_vec(&PieceContent::Begin(position)).unwrap();
    assert_eq!(piece, postcard::to_vec(&fields).unwrap());
}

#[test]
fn answers_and_pieces_survive_a_round_trip() {
    let higher = AppendResponse::HigherVote(Vote::new(9, MemberId(1)));
    for answer in [
        AppendResponse::Success,
        AppendResponse::Conflict,
        AppendResponse::PartialSuccess(Some(log_id(1, 2))),
        higher,
    ] {
        let bytes = encode_answer(&answer).concat();
        assert_eq!(decode_answer("answer", &bytes), Ok(answer));
    }
    let piece = Piece {
        vote: Vote::new_committed(1, MemberId(1)),
        id: 7,
        number: 3,
        content: PieceContent::Bytes {
            runs: vec![Run {
                incarnation: 1,
                end: 5,
                len: 5,
                crc32c: 9,
                ends: true,
                time_ms: None,
            }],
        },
    };
    let bytes = Bytes::from(encode(&piece, vec![Bytes::from_static(b"hello")]).concat());
    assert_eq!(
        decode::<Piece>("piece", &bytes),
        Ok((piece, Bytes::from_static(b"hello")))
    );
}

proptest! {
    #[test]
    fn decoding_never_panics(mut bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        drop(decode_append(&bytes.clone().into()));
        if let Some(first) = bytes.first_mut() {
            *first = VERSION;
        }
        let bytes = Bytes::from(bytes);
        drop(decode_append(&bytes));
        drop(decode::<Piece>("piece", &bytes));
        drop(Offer::decode(&bytes));
        drop(decode_answer::<PieceReply>("answer", &bytes));
    }
}

/// Golden.
#[test]
fn the_permission_to_delay_commits_keeps_its_format() {
    let appended = |may_delay_commits| Appended {
        response: AppendResponse::Success,
        may_delay_commits,
    };
    for (may_delay, golden) in [(false, "010000"), (true, "010001")] {
        let bytes = appended(may_delay).encode();
        assert_eq!(hex(&bytes), golden);
        assert_eq!(Appended::decode(&bytes.concat()), Ok(appended(may_delay)));
    }
}
