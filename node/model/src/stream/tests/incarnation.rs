//! Incarnation tokens, and `Stream-Incarnation` as a precondition.

use proptest::prelude::*;

use super::*;

/// Golden: clients persist tokens, and replicas must agree on them.
#[test]
fn the_token_and_its_commands_keep_their_format() {
    let token = TestStream::stream("text/plain").token();
    assert_eq!(token.to_string(), "5256796652258211");
    let log = "e807085f64656661756c74036c6f67";
    let table = [
        (delete().only_on(token), format!("060001a387f5c8f5a0ab0900{log}0200")),
        (command(Op::StartHistory { restores: 3 }), format!("06000000{log}0c03")),
    ];
    for (command, golden) in table {
        assert_reads(&golden, &command);
    }
}

#[test]
fn the_token_depends_on_name_index_time_and_restores() {
    let token = |(bucket, name, index, created_ms, restores)| {
        let row = StreamRow::new(index, "a/b".to_owned(), created_ms);
        IncarnationToken::of(&StreamName::from_parts(bucket, name), &row, restores)
    };
    let inputs = [
        ("a", "bc", 1, 2, 0),
        ("ab", "c", 1, 2, 0),
        ("a", "bd", 1, 2, 0),
        ("a", "bc", 2, 2, 0),
        ("a", "bc", 2, 1, 0),
        ("a", "bc", 1, 3, 0),
        ("a", "bc", 1, 2, 1),
    ];
    let distinct: std::collections::BTreeSet<_> = inputs.map(token).into();
    assert_eq!(distinct.len(), inputs.len());
}

#[test]
fn the_token_does_not_enter_the_digest() {
    let identified = TestStream::default().evaluate(&create("a/b")).outcome;
    let plain = TestStream::default().apply(&create("a/b"));
    assert_ne!(identified, plain);
    assert_eq!(identified.encode_for_digest(), plain.encode_for_digest());
}

#[test]
fn the_token_of_an_earlier_incarnation_is_refused_before_all_other_checks() {
    let mut state = TestStream::stream("text/plain");
    let old = state.token();
    check_outcomes(
        &mut state,
        &[
            (append("a").only_on(old), "appended 1"),
            (delete().only_on(old), "deleted"),
            (append("a").only_on(old), "refused: not found"),
            (delete().only_on(old), "refused: not found"),
            (create("text/plain").only_on(old), "refused: other incarnation"),
            (
                create("text/plain").body("x").seq("1").only_on(old),
                "refused: other incarnation",
            ),
            (create("text/plain"), "created 0"),
            (append("b").by("p", 0, 0), "appended 1 as 0/0"),
            (close(""), "appended 1 closed"),
        ],
    );
    let (offset, if_match) = (Offset(9), None);
    let current = Some(state.token());
    for write in [
        append("b").by("p", 0, 0),
        append("b").of_type("a/b"),
        close(""),
        create("a/b"),
        delete().if_match("\"1:0:0\""),
        command(Op::Snapshot(SnapshotOp::Begin { offset, if_match })),
        command(Op::Snapshot(SnapshotOp::Trim { offset })),
    ] {
        let transition = state.evaluate(&write.only_on(old));
        assert_eq!(
            transition.outcome,
            Outcome::Refused(Refusal::IncarnationMismatch { current })
        );
        assert_eq!(transition.row, RowChange::Keep);
    }
    let token = state.token();
    check_outcomes(
        &mut state,
        &[(create("text/plain").closed().only_on(token), "exists 1 closed")],
    );
}

#[test]
fn an_expired_or_retained_stream_is_reported_before_its_token_is_checked() {
    let other = TestStream::stream("a/b").token();
    let mut state = TestStream::default();
    state.apply(
        &create("text/plain")
            .with_lifetime(Lifetime::ExpiresAt { ms: 5_000 })
            .at(2_000),
    );
    let (token, mut source) = (state.token(), state.clone());
    let refusal = |state: &TestStream, write: Command| state.evaluate(&write.at(5_000)).outcome;
    assert_eq!(
        refusal(&state, append("a").only_on(other)),
        Outcome::Refused(Refusal::NotFound)
    );
    assert_eq!(
        refusal(&state, create("text/plain").only_on(token)),
        Outcome::Refused(Refusal::IncarnationMismatch { current: None })
    );
    source.row.as_mut().expect("there").refs = 1;
    assert_eq!(
        refusal(&source, append("a").only_on(other)),
        Outcome::Refused(Refusal::Gone)
    );
}

#[test]
fn a_restore_invalidates_the_token() {
    let mut state = TestStream::stream("text/plain");
    let before = state.token();
    state.restores = 1;
    let after = state.token();
    check_outcomes(
        &mut state,
        &[
            (append("a").only_on(before), "refused: other incarnation"),
            (append("a").only_on(after), "appended 1"),
        ],
    );
}

#[test]
fn only_a_numeric_offset_can_be_qualified() {
    let (lowest, highest) = ("4503599627370496", "9007199254740991");
    for token in [lowest, highest] {
        let parsed = Offset::parse_qualified(&format!("00000000000000000007~{token}"));
        assert_eq!(
            parsed,
            Ok((ReadPosition::At(Offset(7)), Some(token.parse().expect("in range"))))
        );
    }
    assert_eq!(Offset::parse_qualified("now"), Ok((ReadPosition::Now, None)));
    for bad in [
        "",
        "4503599627370495",
        "9007199254740992",
        "+503599627370496",
        "04503599627370496",
    ] {
        assert_eq!(Offset::parse_qualified(&format!("7~{bad}")), Err(BadOffset), "{bad}");
    }
    for bad in ["", "-1", "now", "07", "7~4503599627370496"] {
        assert_eq!(
            Offset::parse_qualified(&format!("{bad}~{lowest}")),
            Err(BadOffset),
            "{bad}"
        );
    }
}

proptest! {
    #[test]
    fn tokens_have_sixteen_digits_and_read_back(name in "[a-z]{1,9}", index: u64, created_ms: u64, restores: u64) {
        let row = StreamRow::new(index, String::new(), created_ms);
        let token = IncarnationToken::of(&StreamName::from_parts("b", &name), &row, restores);
        prop_assert!((1 << 52..1 << 53).contains(&u64::from(token)));
        prop_assert_eq!(token.to_string().parse(), Ok(token));
        prop_assert_eq!(IncarnationToken::from_bytes(token.to_bytes()), Some(token));
    }

    #[test]
    fn only_canonical_tokens_are_accepted(text in "[0-9]{16}|[0-9+ ~]{14,18}|\\PC{0,16}", first in 0..0x30_u8, rest: [u8; 6]) {
        if let Ok(token) = text.parse::<IncarnationToken>() {
            prop_assert_eq!(token.to_string(), text);
        }
        let mut bytes = [first; 7];
        bytes[1..].copy_from_slice(&rest);
        let read = IncarnationToken::from_bytes(bytes).map(IncarnationToken::to_bytes);
        prop_assert_eq!(read, (0x10..0x20).contains(&first).then_some(bytes));
    }
}
